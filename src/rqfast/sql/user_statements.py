"""Checks the user's SQL statements before they are sent. They commit with a publish or an ack."""

from __future__ import annotations

import math
import re
import sqlite3
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import lru_cache
from typing import Any

from .._core import MAX_EVENT_SIZE
from ..errors import InvalidMessage
from .determinism import DeterminismChecker

# The name that the statement has in errors, and [sql, *parameters].
NamedStatement = tuple[str, list[Any]]

INT64 = 1 << 63
# Programs send the same few statements again and again, so parse each once. Longer ones are not kept.
MAX_CACHED = 4096

# Blanks and comments, strings and quoted names, placeholders, words, and single characters. SQLite treats a
# byte order mark before a word as a blank.
_TOKEN = re.compile(
    r"""(?P<skip>[ \t\n\f\r\ufeff]+|--[^\n]*(?:\n|$)|/\*.*?(?:\*/|$))
    |(?P<text>'(?:[^']|'')*'|"(?:[^"]|"")*"|`(?:[^`]|``)*`|\[[^\]]*(?:\]|$))
    |(?P<place>\?\d*|[:@$][A-Za-z_]\w*)
    |(?P<word>(?:[A-Za-z_]|[^\x00-\x7f])(?:[\w$]|[^\x00-\x7f])*)
    |(?P<end>;)
    |(?P<other>\d[\w.]*|.)""",
    re.VERBOSE | re.DOTALL,
)

# They begin or end a transaction, change the connection, or may survive a rollback on a server.
_REFUSED = {
    "begin", "commit", "end", "rollback", "savepoint", "release", "attach", "detach", "pragma", "vacuum",
}  # fmt: skip

_EXPLAIN = {"explain", "query", "plan"}
_TEMPORARY = ": temporary tables are not allowed, because they exist on one connection only"

# rqlite treats a text parameter of this form as a blob.
_BLOB_LIKE = re.compile(r"\s*[xX]'(?:[0-9a-fA-F]{2})*'\s*")

_BLOBS = (bytes, bytearray, memoryview)

_TRIGGER = re.compile(r"create\s+trigger\b", re.IGNORECASE)


def check_statements(
    statements: Any, argument: str = "with_statements", *, written: bool = True, triggers: bool = False
) -> list[list[Any]]:
    """Return `statements` as a list of [sql, *parameters], or refuse them.

    Args:
        written: every node runs them, so they must do the same on each.
        triggers: allow statements that create one.

    Raises:
        TypeError, InvalidMessage: a statement is invalid.
    """
    if isinstance(statements, str | bytes) or not isinstance(statements, Iterable):
        raise TypeError(f"{argument} must be a list of [sql, *parameters], got {type(statements).__name__}")
    made = []
    room = MAX_EVENT_SIZE
    for position, one in enumerate(statements):
        name = f"{argument}[{position}]"
        if isinstance(one, str) or not isinstance(one, Sequence) or not one:
            raise TypeError(f"{name} must be a list [sql, *parameters], got {type(one).__name__}")
        if not isinstance(one[0], str):
            raise TypeError(f"{name}[0] must be the SQL as a str, got {type(one[0]).__name__}")
        room = _room_after(one, room, argument)
        made.append(_statement(one, name, position, written))
        if not triggers and _TRIGGER.match(made[-1][0]):
            raise InvalidMessage(
                f"{name}: CREATE TRIGGER is not allowed here; create the trigger beforehand", name, position
            )
    return made


def _room_after(values: Iterable[Any], room: int, argument: str) -> int:
    """Return the bytes that are left after these texts and blobs. Refuse them before a large one is copied."""
    for value in values:
        if isinstance(value, str):
            room -= len(value) if value.isascii() or len(value) > room else len(value.encode(errors="replace"))
        elif isinstance(value, _BLOBS):
            room -= memoryview(value).nbytes
        if room < 0:
            got = f"{MAX_EVENT_SIZE - room:,} or more"
            raise InvalidMessage(f"{argument} must have at most {MAX_EVENT_SIZE:,} bytes together, got {got}", argument)
    return room


def name_statements(
    statements: Iterable[list[Any]], prepare: Callable[[list[Any]], list[Any]], argument: str = "with_statements"
) -> list[NamedStatement]:
    """Return checked statements as the database takes them, each with its name. `prepare` is that of the backend."""
    return [(f"{argument}[{position}]", prepare(one)) for position, one in enumerate(statements)]


def split_script(script: Any) -> list[str]:
    """Split a script into its statements. Comments and empty statements are left out.

    Raises:
        TypeError: not a string.
        InvalidMessage: it is too large.
    """
    if not isinstance(script, str):
        raise TypeError(f"SQL must be a str, got {type(script).__name__}")
    _room_after([script], MAX_EVENT_SIZE, "sql")
    found: list[str] = []
    kept: list[str] = []
    for token in _TOKEN.finditer(script):
        if token.lastgroup == "end" and _is_complete(kept):
            found.append("".join(kept))
            kept = []
        else:
            kept.append(" " if token.lastgroup == "skip" else token.group())
    found.append("".join(kept))
    return [text for one in found if (text := one.strip())]


def outer_words(text: str) -> Iterator[tuple[int, str]]:
    """Yield the position and the lower case of each word of a statement that is outside all brackets."""
    depth = 0
    for token in _TOKEN.finditer(text):
        found = token.group()
        depth += (found == "(") - (found == ")")
        if token.lastgroup == "word" and not depth:
            yield token.start(), found.lower()


def _is_complete(kept: list[str]) -> bool:
    """Return True if a semicolon ends the statement. One in the body of a trigger does not."""
    return sqlite3.complete_statement("".join(kept) + ";")


@lru_cache(maxsize=512)
def check_for_hub(text: str) -> None:
    """Refuse a statement that could outlast its transaction. The clients of a hub share its connection.

    This accepts the queue's own statements too.

    Raises:
        ValueError: the statement is refused.
    """
    _scan(text)


def _statement(statement: Any, name: str, position: int, written: bool) -> list[Any]:
    text, parameters = statement[0], statement[1:]
    try:
        text, places, determinism = (_parse if len(text) <= MAX_CACHED else _parse.__wrapped__)(text)
    except _Refused as refused:
        raise InvalidMessage(f"{name}{refused}", name, position) from None
    if len(parameters) != places:
        raise InvalidMessage(f"{name} has {places} placeholders and {len(parameters)} parameters", name, position)
    checked = [_parameter(value, name, position) for value in parameters]
    if written and (fault := determinism.fault_with(checked)):
        raise InvalidMessage(f"{name}: {fault}", name, position)
    return [text, *checked]


class _Refused(ValueError):
    """A statement is not allowed. The text follows the name of the argument."""


@lru_cache(maxsize=512)
def _parse(text: str) -> tuple[str, int, DeterminismChecker]:
    """Return the text without comments and the final semicolon, the number of placeholders, and the checker."""
    determinism = DeterminismChecker()
    kept, words, places = _scan(text, determinism.token)
    if "returning" in words:
        # On rqlite, it may fail without a rollback of the others.
        raise _Refused(": RETURNING is not allowed, because its rows are not returned")
    if any(place != "?" for place in places):
        raise _Refused(": placeholders must be written as ?")
    return "".join(kept).strip(), len(places), determinism


def _scan(
    text: str, visit: Callable[[str | None, str], None] = lambda kind, found: None
) -> tuple[list[str], list[str], list[str]]:
    """Return the tokens, words and placeholders of a statement. Refuse one that could outlast its transaction.

    Args:
        visit: is called with the kind and the text of each token.
    """
    _check_characters(text)
    kept: list[str] = []
    words: list[str] = []
    places: list[str] = []
    last = ""
    # Where the last semicolon in the body of a trigger is. What is before it has been checked.
    body = 0
    ended = False
    for token in _TOKEN.finditer(text):
        kind, found = token.lastgroup, token.group()
        if kind == "skip":
            kept.append(" ")
            continue
        if kind == "end":
            if ended or _is_complete(["CREATE TRIGGER t", *kept[body:]] if body else kept):
                ended = True
                continue
            body = len(kept)
        if ended:
            _check_words(words)
            raise _Refused(" is more than one statement")
        if found == "." and last == "temp" and words[:1] == ["create"]:
            raise _Refused(_TEMPORARY)
        last = (found[1:-1] if kind == "text" else found).lower()
        kept.append(found)
        visit(kind, found)
        if kind == "word":
            words.append(found.lower())
        elif kind == "place":
            places.append(found)
    _check_words(words)
    return kept, words, places


def _check_characters(text: str) -> None:
    try:
        text.encode()
    except UnicodeEncodeError:
        raise _Refused(" contains a lone surrogate") from None
    if "\0" in text:
        raise _Refused(" contains a NUL character")


def _check_words(words: list[str]) -> None:
    if not words:
        raise _Refused(" contains no SQL statement")
    # SQLite runs some PRAGMAs even if they are only explained.
    first = next((word for word in words if word not in _EXPLAIN), "")
    if first in _REFUSED:
        raise _Refused(f": {first.upper()} cannot be part of a transaction of the queue")
    if words[0] == "create" and words[1:2] in (["temp"], ["temporary"]):
        raise _Refused(_TEMPORARY)


def _parameter(value: Any, name: str, position: int) -> Any:
    if value is None or isinstance(value, bool):
        return value if value is None else int(value)
    if isinstance(value, int):
        if not -INT64 <= value < INT64:
            raise InvalidMessage(f"{name}: a parameter does not fit in 64 bits", name, position)
        return int(value)
    if isinstance(value, float):
        if not math.isfinite(value):
            raise InvalidMessage(f"{name}: a database cannot store the number {value}", name, position)
        return float(value)
    if isinstance(value, str):
        try:
            value.encode()
        except UnicodeEncodeError:
            raise InvalidMessage(f"{name}: a parameter contains a lone surrogate", name, position) from None
        # For a text enum, str(value) would be its name.
        return str.__str__(value)
    if isinstance(value, _BLOBS):
        return bytes(value)
    raise TypeError(f"{name}: a parameter must be str, int, float, bool, bytes or None, got {type(value).__name__}")


def to_rqlite(statement: list[Any]) -> list[Any]:
    """Convert a checked statement for rqlite. Bytes become numbers. Text that looks like a blob stays text."""
    text, parameters = statement[0], list(statement[1:])
    doubtful = {at for at, value in enumerate(parameters) if isinstance(value, str) and _BLOB_LIKE.fullmatch(value)}
    if doubtful:
        text = _with_casts(text, doubtful)
    values = [
        list(value.encode() if at in doubtful else value) if at in doubtful or isinstance(value, bytes) else value
        for at, value in enumerate(parameters)
    ]
    return [text, *values]


def _with_casts(text: str, places: set[int]) -> str:
    """Put CAST(.. AS TEXT) around the placeholders of these parameters. rqfast's own statements number them."""
    made, count = [], 0
    for token in _TOKEN.finditer(text):
        found = token.group()
        if token.lastgroup == "place":
            position = int(found[1:]) - 1 if found[1:].isdigit() else count
            # The plus removes the affinity of the cast, which a parameter does not have.
            found = f"+CAST({found} AS TEXT)" if position in places else found
            count += 1
        made.append(found)
    return "".join(made)


def for_sqlite(statement: list[Any]) -> list[Any]:
    """Return the statement. SQLite needs no changes."""
    return statement
