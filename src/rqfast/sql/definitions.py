"""Gives the objects of objects.py their real names and SQL in one queue, to compare, recreate or drop them."""

import re
from collections import ChainMap
from collections.abc import Collection
from typing import NamedTuple

import orjson

from .objects import NUMBER, OBJECTS, REQUIRED, QueueObject, numbered
from .statements import Statements


class Definition(NamedTuple):
    """An object of one queue, with its name and its text as SQLite stores them."""

    declared: QueueObject
    name: str
    text: str

    @property
    def drop(self) -> str:
        """The statement that drops it if it exists."""
        return f"DROP {self.declared.kind.upper()} IF EXISTS {self.name}"


def definitions(statements: Statements, existing: Collection[str] = ()) -> list[Definition]:
    """Return the objects that a queue may have. Of numbered objects, return those in `existing`."""
    texts = ChainMap(statements.schema, statements.operate, statements.queue)
    found: list[Definition] = []
    for one in OBJECTS.values():
        name, text = statements.names[one.name], texts[one.statement].replace(" IF NOT EXISTS", "", 1)
        if not one.is_numbered:
            found.append(Definition(one, name, text))
        elif existing:
            pattern = re.compile(name.replace(NUMBER, "(0|[1-9][0-9]*)"))
            numbers = sorted(int(match[1]) for match in map(pattern.fullmatch, existing) if match)
            found += [Definition(one, numbered(name, number), numbered(text, number)) for number in numbers]
    return found


def required_names(statements: Statements) -> list[str]:
    """Return the names of the objects that every queue has."""
    return [statements.names[one.name] for one in REQUIRED]


def all_names(statements: Statements) -> str:
    """Return the names of all objects as a JSON list, for the fragment `of_queue`."""
    return orjson.dumps([statements.names[name] for name in OBJECTS]).decode()
