"""Records, and the rules that all formats share."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from ....arguments.validation import MAX_EVENT
from ....errors import RqfastError
from ....tables.paths import ABSENT

# A whole message also has a group, headers and other options.
MAX_RECORD = MAX_EVENT + (128 << 10)
LONG_LINE_START = 1000
TOO_LARGE = f"a record must have at most {MAX_EVENT >> 20} MiB, the size of a message"
WRONG_ENCODING = "the text is not in UTF-8, or is damaged; name its encoding, as in --encoding cp1252"
AS_IS = "pass --as-is if it is right"

# The number for --skip and --resume, the JSON text, the line where the record begins, and what else its reader knows.
# That is the cause if the record is invalid, or the values of its ids if the file has types, or None.
Record = tuple[int, bytes, int, str | tuple[Any, ...] | None]
# The number up to which the input was read, and the records since the last chunk.
Chunk = tuple[int, list[Record]]


class InvalidRecord(RqfastError):
    """A place in the input that cannot be read."""

    def __init__(self, line: int, cause: str) -> None:
        super().__init__(f"line {line}: {cause}")


class LongLine(bytes):
    """The start of a line that is too large for a record."""


def split_lines(blocks: Iterable[bytes]) -> Iterator[list[bytes]]:
    """Yield the complete lines of each block, with their line ends. A `LongLine` comes in a list of its own."""
    rest, is_long = bytearray(), False
    for block in blocks:
        lines = block.splitlines(keepends=True)
        tail = lines.pop() if lines and not block.endswith((b"\n", b"\r")) else b""
        if not is_long and len(rest) + len(lines[0] if lines else tail) > MAX_RECORD:
            yield [LongLine(rest[:LONG_LINE_START])]
            is_long = True
        if is_long and not lines:
            rest.clear()
            continue
        if lines:
            lines[:1] = [] if is_long else [bytes(rest + lines[0])]
            rest, is_long = bytearray(), False
        if lines:
            yield lines
        rest += tail
    # `copy` of Windows ends a file with Ctrl-Z.
    if rest.strip(b" \t\x1a"):
        yield [bytes(rest.removesuffix(b"\x1a"))]


def spellings(name: str, names: Iterable[str]) -> list[str]:
    """Return the names that differ from `name` at most in letter case and surrounding spaces."""
    wanted = name.strip().casefold()
    return [one for one in names if one.strip().casefold() == wanted]


class SpelledFields:
    """Reads fields in any letter case. It remembers each spelling, because most records have the same."""

    def __init__(self) -> None:
        self._spelled: dict[str, str] = {}

    def read(self, value: Any, name: str) -> Any:
        """Return a field of an object, or `ABSENT`. Raise `ValueError` if the name fits several."""
        if type(value) is not dict:
            return ABSENT
        if name in value:
            return value[name]
        if self._spelled.get(name) not in value:
            found = spellings(name, value)
            if len(found) > 1:
                raise ValueError(f"the field {name!r} can be {' or '.join(found)}; pass its exact name")
            if not found:
                return ABSENT
            self._spelled[name] = found[0]
        return value[self._spelled[name]]


def is_damaged(text: bytes) -> bool:
    """Return True if the text is not valid UTF-8."""
    return text.decode(errors="ignore").encode() != text
