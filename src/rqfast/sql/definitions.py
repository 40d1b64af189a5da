"""Gives the objects of objects.py their real names and SQL in one queue, to compare, recreate or drop them."""

from __future__ import annotations

import re
from collections import ChainMap
from collections.abc import Collection
from typing import NamedTuple

import orjson

from .loader import FILES
from .names import quote
from .objects import ADDED_COLUMNS, CURRENT, NUMBER, OBJECTS, QueueObject, Version, numbered, version_of
from .statements import Statements

# SQLite adds a column after the others, and before the constraints of the table.
_END_OF_COLUMNS = re.compile(r", ?(PRIMARY KEY|UNIQUE|CHECK) ?\(|\)[^)]*$")


class Definition(NamedTuple):
    """An object of one queue, with its name and its text as SQLite stores them."""

    declared: QueueObject
    name: str
    text: str

    @property
    def drop(self) -> str:
        """The statement that drops it if it exists."""
        return f"DROP {self.declared.kind.upper()} IF EXISTS {quote(self.name)}"


def definitions(
    statements: Statements, version: Version = CURRENT, existing: Collection[str] = (), *, in_file: bool = False
) -> list[Definition]:
    """Return the objects that a queue of `version` may have. Of numbered objects, return those in `existing`."""
    compat = statements.file_compat if in_file else statements.compat
    texts = ChainMap(statements.schema, compat, statements.operate, statements.queue)
    found: list[Definition] = []
    for one in OBJECTS.values():
        if one.since > version or one.statement not in texts:
            continue
        name, text = statements.names[one.name], texts[one.statement].replace(" IF NOT EXISTS", "", 1)
        for column in ADDED_COLUMNS:
            if column.table == one.name and column.since <= version:
                text = with_column(text, texts[column.statement])
        if not one.is_numbered:
            found.append(Definition(one, name, text))
        elif existing:
            pattern = re.compile(name.replace(NUMBER, "(0|[1-9][0-9]*)"))
            numbers = sorted(int(match[1]) for match in map(pattern.fullmatch, existing) if match)
            found += [Definition(one, numbered(name, number), numbered(text, number)) for number in numbers]
    return found


def with_column(table: str, alter: str) -> str:
    """Return the text that SQLite stores for a table after the statement `alter` has added a column."""
    column = alter.partition(" ADD COLUMN ")[2]
    return _END_OF_COLUMNS.sub(lambda end: f", {column}{end[0]}", table, count=1)


def all_names(statements: Statements) -> str:
    """Return the names of all objects as a JSON list, for the fragment `of_queue`."""
    return orjson.dumps([statements.names[name] for name in OBJECTS]).decode()


def is_lost_query(statements: Statements, definition: Definition) -> list[object]:
    """Return a query that is true if an optional object is needed and missing at the same moment."""
    needed = definition.declared.needed_if.format_map({name: quote(real) for name, real in statements.names.items()})
    return [f"{statements.opening['object_missing']} AND ({needed})", definition.name]


def verify_statement(statements: Statements, name: str, version: Version) -> str:
    """Return a statement of verify.sql in the form that fits tables of `version`, or "" if there is none."""
    blocks = FILES.blocks("verify.sql")
    while name in blocks and version_of(blocks[name]) > version:
        name += "_before"
    return statements.verify.get(name, "")
