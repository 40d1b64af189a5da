"""Wraps the user's query, so that rqlite returns each value as SQLite has it.

rqlite and its driver convert values by the declared type of their column. They parse DATE, DATETIME and TIMESTAMP, turn
BOOLEAN into true or false, and take most blobs for text (rqlite v10.2.7, db/db.go, `normalizeRowParameters`, and
go-sqlite3 v1.48.0, `SQLiteRows.nextSyncLocked`). Their JSON has no infinity, no invalid UTF-8, and no difference
between 1.0 and 1.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

from .user_statements import outer_words

_ROWS = "rqfast_rows"
_WRONG_WIDTH = re.compile(rf"table {_ROWS} has (\d+) values for")
# A finite float stays a number, because SQLite's text for it can lose digits. Null stays null. Any other value becomes
# a letter and a text.
_ENCODED = (
    "CASE typeof({name}) WHEN 'text' THEN {text} WHEN 'integer' THEN 'i'||{name} WHEN 'blob' THEN 'b'||hex({name})"
    " ELSE iif(abs({name})=9e999,'r'||{name},{name}) END"
)
_DECODERS: dict[str, Callable[[str], Any]] = {
    "i": int,
    "r": float,
    "t": str,
    "h": lambda digits: bytes.fromhex(digits).decode(),
    "b": bytes.fromhex,
}


def is_select(query: str) -> bool:
    """Return whether a checked statement can be wrapped. EXPLAIN cannot."""
    return query[:6].lower().startswith(("select", "values", "with"))


def encoded_query(query: str, width: int, hex_texts: bool) -> str:
    """Return a query for the encoded rows of `query`. It fails before it reads a row unless these have `width` columns.

    The OFFSET keeps SQLite from merging the two queries, which would compute each value several times.

    Args:
        hex_texts: send each text as hex digits. That doubles its size, but shows whether it is UTF-8.
    """
    columns = [f"c{at}" for at in range(width)]
    text = "'h'||hex({})" if hex_texts else "'t'||{}"
    names, values = ",".join(columns), ",".join(_ENCODED.format(name=one, text=text.format(one)) for one in columns)
    query = _without_affinity(query, width)
    return f"WITH {_ROWS}({names}) AS ({query}) SELECT {values} FROM (SELECT * FROM {_ROWS} LIMIT -1 OFFSET 0)"


def _without_affinity(query: str, width: int) -> str:
    """Add an empty part with text to a compound query.

    In a subquery, a REAL column of one part would otherwise turn the integers of the other parts into floats.
    """
    for at, word in outer_words(query):
        if word in ("union", "except", "intersect"):
            texts = ",".join(["''"] * width)
            return f"{query[:at]} UNION ALL SELECT {texts} WHERE 0 {query[at:]}"
    return query


def right_width(error: str) -> int | None:
    """Return the number of columns that SQLite names in its error for a wrong `width`, or None for another error."""
    found = _WRONG_WIDTH.search(error)
    return int(found[1]) if found else None


def may_have_lost_bytes(rows: list[list[Any]]) -> bool:
    """Return whether a text has the character with which rqlite replaces bytes that are not UTF-8."""
    return any(type(value) is str and "\ufffd" in value for row in rows for value in row)


def decoded(value: str | float | None) -> Any:
    """Return a value of `encoded_query` as sqlite3 would. Raise `UnicodeDecodeError` for a text that is not UTF-8."""
    if isinstance(value, str):
        return _DECODERS[value[0]](value[1:])
    return value if value is None else float(value)
