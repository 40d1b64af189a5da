"""Reads which queues and objects a database has, through any connection."""

from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from .definitions import Definition, all_names, definitions
from .statements import Statements

type Rows = list[list[Any]]
type Statement = Sequence[Any]


@dataclass(frozen=True)
class Tables:
    """A connection that reads with one statement, and writes with one transaction."""

    read: Callable[[Statement], Awaitable[Rows]]
    write: Callable[[Sequence[Statement]], Awaitable[None]]


async def read_versions(database: Tables) -> dict[str, int]:
    """Return the versions of the queues by their names. "" is the default queue."""
    opening = Statements(None).opening
    if not (await database.read([opening["registry_there"]]))[0][0]:
        return {}
    return {row[0]: row[1] for row in await database.read([opening["registry_read"]])}


async def read_objects(database: Tables, statements: Statements) -> dict[str, str]:
    """Return the SQL text of a queue's tables, indexes, views and triggers, by their names."""
    return {row[0]: row[1] for row in await database.read([statements.opening["definitions"], all_names(statements)])}


async def missing_objects(database: Tables, statements: Statements, existing: Mapping[str, str]) -> list[Definition]:
    """Return the objects that a queue needs now, and that are not in `existing`."""
    known = definitions(statements)
    absent = [one for one in known if one.name not in existing]
    missing = [one for one in absent if not one.declared.is_optional]
    # The conditions need sound tables.
    if all(existing.get(one.name) == one.text for one in known if one.declared.kind == "table"):
        for one in absent:
            # Check both in one query, because another process may create or drop the object in between.
            is_lost = f"{statements.opening['object_missing']} AND ({one.declared.needed_if})"
            if one.declared.needed_if and (await database.read([is_lost.format_map(statements.names), one.name]))[0][0]:
                missing.append(one)
    return missing
