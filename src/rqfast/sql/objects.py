"""Lists the tables, indexes, views and triggers of a queue, as the .sql files declare them.

Each `CREATE .. {name}` is an object. Every queue has those of schema.sql and schema_views.sql. The others are
optional, and the call that needs one creates it. The top of schema.sql explains the headers.
"""

import re
from typing import NamedTuple

from .loader import FILES

_CREATE = re.compile(r"CREATE (?:UNIQUE )?(TABLE|INDEX|VIEW|TRIGGER) (?:IF NOT EXISTS )?\{(\w+)\}")

# The version of the tables that the .sql files describe.
SCHEMA_VERSION = 5
# Stands for the number in the name and the SQL of an object that exists once for each number.
NUMBER = "#"


class QueueObject(NamedTuple):
    """A table, index, view or trigger.

    Attributes:
        name: its name in the .sql files.
        statement: the name of the statement that creates it.
        is_optional: a sound queue may lack it.
        needed_if: an SQL condition under which an optional object must exist, or "".
        is_numbered: it exists once for each number that some call has asked for.
    """

    name: str
    kind: str
    statement: str
    is_optional: bool
    needed_if: str
    is_numbered: bool


OBJECTS = {
    match[2]: QueueObject(
        name=match[2],
        kind=match[1].lower(),
        statement=block.name,
        is_optional=source != "schema",
        needed_if=FILES.expand(block, block.headers.get("needed if", "")),
        is_numbered="for each" in block.headers,
    )
    for source in ("schema", "operate/", "queue/")
    for block in FILES.blocks(source).values()
    if (match := _CREATE.match(block.text))
}
# The objects that every queue has.
REQUIRED = tuple(one for one in OBJECTS.values() if not one.is_optional)


def numbered(text: str, number: int) -> str:
    """Return a name or a statement for the object that has this number."""
    return text.replace(NUMBER, f"{number:d}")
