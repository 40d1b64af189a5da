"""Reads the .sql files, and makes their statements short. docs/internals/sql.md has the rules."""

import re
from collections.abc import Mapping
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from .._core import CONSTANTS, ROWS
from ..texts.extras import missing_data

# The .sql files in each folder. With this list, an installation that lacks one can say which.
_FILE_NAMES = {
    "": "backup common harel opening schema schema_views space user_table verify",
    "migrations/": "moving to_5",
    "operate/": (
        "blockers calls dead_letters find groups history imports limits pause paused_groups prune ready "
        "remove replay schedules states stats steps subscriptions suspects tasks timers workers"
    ),
    "queue/": (
        "ahead asks claim dedup expiry if_waiting lanes large limits lines lone outcome polls "
        "prefixes publish runs settle single stored"
    ),
}
NEEDED_FILES: list[str] = [f"{folder}{name}.sql" for folder, names in _FILE_NAMES.items() for name in names.split()]

_HEADING = re.compile(r"^-- (name|fragment|row|operation): (\w+)$", re.MULTILINE)
_HEADER = re.compile(r"-- ([a-z]+(?: [a-z]+)?): (.+)")
_FILE_PARAMETERS = re.compile(r"^-- parameters: (.+)$", re.MULTILINE)
# The next patterns also match quoted text, so that nothing in it is replaced.
_QUOTED = r"""'[^']*'|"[^"]*\""""
_COMMENT = re.compile(rf"({_QUOTED})|--.*")
_PARAMETER = re.compile(rf"{_QUOTED}|:\w+")
_WORD = re.compile(rf"({_QUOTED}|\{{[\w.]+|:?\w+)")
_BRACE = re.compile(r"[{}]")


class Block(NamedTuple):
    """The part of a file from one heading to the next. `text` is its SQL in one line, without comments."""

    file: str
    kind: str
    name: str
    headers: dict[str, str]
    text: str

    def error(self, problem: str) -> ValueError:
        """Return an error that names this block."""
        return ValueError(f"{self.file}, {self.name}: {problem}")


def _items(text: str) -> list[str]:
    return text.replace(",", " ").split()


def _one_line(body: str) -> str:
    # Splitting keeps the quoted text and drops the comments. It is much faster than `sub`.
    lines = "".join(filter(None, _COMMENT.split(body))).splitlines()
    text = "\n".join(filter(None, map(str.strip, lines)))
    return text.replace("(\n", "(").replace("\n)", ")").replace("\n,", ",").replace("\n", " ")


def _parse(file: str, text: str) -> list[Block]:
    top, *parts = _HEADING.split(text)
    shared = _FILE_PARAMETERS.search(top)
    blocks = []
    for kind, name, body in zip(parts[::3], parts[1::3], parts[2::3], strict=True):
        headers: dict[str, str] = {}
        for line in body.splitlines()[1:]:
            if not (header := _HEADER.fullmatch(line)):
                break
            headers[header[1]] = f"{headers.get(header[1], '')} {header[2]}".strip()
        if shared and kind == "name":
            headers.setdefault("parameters", shared[1])
        block = Block(file, kind, name, headers, _one_line(body))
        blocks += [_view_of(block), block] if "arguments" in headers else [block]
    return blocks


def _view_of(trigger: Block) -> Block:
    """Return the empty view through which a procedure is called. The trigger NAME_do has the view NAME."""
    name, columns = trigger.name.removesuffix("_do"), _items(trigger.headers["arguments"])
    create = "CREATE VIEW IF NOT EXISTS" if " IF NOT EXISTS " in trigger.text else "CREATE VIEW"
    text = f"{create} {{{name}}}({','.join(columns)}) AS SELECT {','.join('0' * len(columns))} WHERE 0"
    return trigger._replace(name=name, headers={}, text=text)


def _shorten(block: Block) -> str:
    """Return the text of a block with the letters of its header `short`."""
    if "short" not in block.headers:
        return block.text
    pieces = _WORD.split(block.text)
    words = set(pieces[1::2])
    letters: dict[str, str] = {}
    for item in _items(block.headers["short"]):
        word, _, letter = item.partition("=")
        if word not in words or not letter:
            raise block.error(f"short must be word=letter, with a word of the SQL, got {item}")
        if letter in words or letter in letters.values():
            raise block.error(f"{letter} is already in use, so {word} needs another letter")
        letters[word] = letter
    return "".join([letters.get(piece, piece) for piece in pieces])


def _number_parameters(block: Block, text: str) -> str:
    names = _items(block.headers.get("parameters", ""))

    def number(match: re.Match[str]) -> str:
        if match[0][1:] in names:
            return f"?{names.index(match[0][1:]) + 1}"
        # A fragment leaves the others to the statement that includes it.
        if match[0].startswith(":") and block.kind == "name":
            raise block.error(f"{match[0]} must be listed in the header `parameters`")
        return match[0]

    return _PARAMETER.sub(number, text) if ":" in text else text


def _closing_brace(block: Block, text: str, start: int) -> int:
    depth = 0
    for brace in _BRACE.finditer(text, start):
        depth += 1 if brace[0] == "{" else -1
        if depth == 0:
            return brace.start()
    raise block.error(f"the brace at {text[start : start + 30]!r} is not closed")


class SqlFiles:
    """The blocks of .sql files, which are given as texts by their paths.

    A `source` stands for the files whose paths begin with it.

    Attributes:
        operations: the statements of each operating call, in the order in which they run.
    """

    def __init__(self, texts: Mapping[str, str]) -> None:
        self._files = {file: _parse(file, texts[file]) for file in sorted(texts)}
        self._fragments = self.blocks("", "fragment")
        self._templates: dict[str, dict[str, str]] = {}
        self.operations: dict[str, tuple[str, ...]] = self._lists("operation")
        # What replaces each name in braces. Fragments are added when they are first used.
        self._values = {name: str(value) for name, value in CONSTANTS.items()}
        for row, fields in (self._lists("row") | ROWS).items():
            self._values |= {f"{row}.{field}": str(position) for position, field in enumerate(fields)}

    def blocks(self, source: str, kind: str = "name") -> dict[str, Block]:
        """Return the statements of a source, or its blocks of another kind, in their order there."""
        found: dict[str, Block] = {}
        for block in chain.from_iterable(blocks for file, blocks in self._files.items() if file.startswith(source)):
            if block.kind == kind:
                if block.name in found:
                    raise block.error(f"{found[block.name].file} already has this name")
                found[block.name] = block
        return found

    def templates(self, source: str) -> dict[str, str]:
        """Return the statements of a source as they are sent, but with the names of tables still in braces."""
        if source not in self._templates:
            self._templates[source] = {name: self._render(block) for name, block in self.blocks(source).items()}
        return self._templates[source]

    def expand(self, block: Block, text: str) -> str:
        """Replace the fragments, constants and fields in `text`, which is a part of `block`."""
        done: list[str] = []
        at = 0
        while (start := text.find("{", at)) >= 0:
            end = _closing_brace(block, text, start)
            name, _, argument = text[start + 1 : end].partition("(")
            done.append(text[at:start])
            if name in self._fragments and name not in self._values:
                self._values[name] = self._render(self._fragments[name])
            if name in self._values:
                done.append(self._values[name].replace("{x}", argument and self.expand(block, argument[:-1])))
            elif argument or "." in name or name.isupper():
                raise block.error(f"there is no fragment, constant or field {name}")
            else:
                done.append(text[start : end + 1])
            at = end + 1
        return "".join(done) + text[at:]

    def _render(self, block: Block) -> str:
        text = self.expand(block, _shorten(block))
        if "given" not in block.headers:
            return _number_parameters(block, text)
        # A procedure finds its parameters in the inserted row, and the values of some fragments too.
        for name in _items(block.headers["given"]):
            text = text.replace(self.expand(block, f"{{{name}}}"), f":{name}")
        return _PARAMETER.sub(lambda match: f"NEW.{match[0][1:]}" if match[0][0] == ":" else match[0], text)

    def _lists(self, kind: str) -> dict[str, tuple[str, ...]]:
        return {name: tuple(_items(block.text)) for name, block in self.blocks("", kind).items()}


def read_files() -> dict[str, str]:
    """Return the text of each .sql file of this package, by its path."""
    top = Path(__file__).parent
    texts = {file.relative_to(top).as_posix(): file.read_text(encoding="utf-8") for file in top.rglob("*.sql")}
    if missing := [f"sql/{path}" for path in NEEDED_FILES if path not in texts]:
        raise ImportError(missing_data(missing), name="rqfast.sql")
    return texts


# Read at import, so that a process without free file descriptors can still open a queue or report why not.
FILES = SqlFiles(read_files())
