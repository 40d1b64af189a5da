"""Lists the tables, columns, indexes, views and triggers of a queue, as the .sql files declare them.

Each `CREATE .. {name}` is an object. Every queue has those of schema.sql. The others are optional, and the
call that needs one creates it. The top of schema.sql explains the headers.
"""

from __future__ import annotations

import re
from functools import cache
from typing import NamedTuple

from .loader import FILES, Block

_CREATE = re.compile(r"CREATE (?:UNIQUE )?(TABLE|INDEX|VIEW|TRIGGER) (?:IF NOT EXISTS )?\{(\w+)\}")
_ADD_COLUMN = re.compile(r"ALTER TABLE \{(\w+)\} ADD COLUMN (\w+)")

# Stands for the number in the name and the SQL of an object that exists once for each number.
NUMBER = "#"
# Legacy clients may have created these tables, with another text.
LEGACY_TABLES = ("messages", "groups")


class Version(NamedTuple):
    """A version of the tables. A client refuses a higher `number` than its own, but accepts a higher `revision`."""

    number: int
    revision: int = 0

    def __str__(self) -> str:
        return f"{self.number}.{self.revision}" if self.revision else str(self.number)


class QueueObject(NamedTuple):
    """A table, index, view or trigger.

    Attributes:
        name: its name in the .sql files.
        statement: the name of the statement that creates it.
        since: the version that added it.
        changed: the version from which it has today's text.
        needed_if: an SQL condition under which an optional object must exist, or "".
        comes_with: an upgrade creates this optional object if that one exists. By default, it is the object itself.
        is_numbered: it exists once for each number that some call has asked for.
    """

    name: str
    kind: str
    file: str
    statement: str
    since: Version
    changed: Version
    needed_if: str
    comes_with: str
    is_numbered: bool

    @property
    def is_optional(self) -> bool:
        """Whether a sound queue may lack it."""
        return self.file != "schema.sql"


class AddedColumn(NamedTuple):
    """A column that a statement of schema.sql adds to a table."""

    table: str
    name: str
    statement: str
    since: Version


def version_of(block: Block, header: str = "since") -> Version:
    """Return the version in a header. `changed` defaults to `since`, and `since` to the first version."""
    text = block.headers.get(header) or block.headers.get("since", "1")
    if not re.fullmatch(r"\d+(\.\d+)?", text):
        raise block.error(f"{header} must be a version such as 4 or 4.1, got {text}")
    return Version(*map(int, text.split(".")))


def _read_objects() -> dict[str, QueueObject]:
    objects: dict[str, QueueObject] = {}
    for source in ("schema.sql", "compat.sql", "operate/", "queue/"):
        for block in FILES.blocks(source).values():
            match = _CREATE.match(block.text)
            if match and match[2] not in objects:
                objects[match[2]] = QueueObject(
                    name=match[2],
                    kind=match[1].lower(),
                    file=block.file,
                    statement=block.name,
                    since=version_of(block),
                    changed=version_of(block, "changed"),
                    needed_if=FILES.expand(block, block.headers.get("needed if", "")),
                    comes_with=block.headers.get("comes with", match[2]),
                    is_numbered="for each" in block.headers,
                )
    return objects


OBJECTS = _read_objects()
LEGACY_TRIGGERS = tuple(one.name for one in OBJECTS.values() if one.file == "compat.sql")
ADDED_COLUMNS = tuple(
    AddedColumn(match[1], match[2], block.name, version_of(block))
    for block in FILES.blocks("schema.sql").values()
    if (match := _ADD_COLUMN.match(block.text))
)
# An upgrade runs a statement of schema.sql if the tables are older than this.
SCHEMA_STEPS = {name: version_of(block, "changed") for name, block in FILES.blocks("schema.sql").items()}
CURRENT = max(*SCHEMA_STEPS.values(), *(one.changed for one in OBJECTS.values()))


@cache
def required(version: Version = CURRENT) -> tuple[QueueObject, ...]:
    """Return the objects that every queue of a version has."""
    return tuple(one for one in OBJECTS.values() if not one.is_optional and one.since <= version)


def legacy_table_columns(version: Version) -> set[str]:
    """Return the columns that the two tables of `LEGACY_TABLES` have in a version."""
    texts = FILES.templates("schema.sql")
    first = {name for table in LEGACY_TABLES for name in re.findall(r"[(,] ?(\w+)", texts[table])}
    return first | {one.name for one in ADDED_COLUMNS if one.table in LEGACY_TABLES and one.since <= version}


def numbered(text: str, number: int) -> str:
    """Return a name or a statement for the object that has this number."""
    return text.replace(NUMBER, f"{number:d}")
