"""Compare the tables, indexes, views and triggers of a queue with those of the .sql files."""

from ..maintenance.schema_admin import AdminConnection
from ..sql import Statements
from ..sql.catalog import missing_objects, read_objects
from ..sql.definitions import Definition, definitions
from .checks import BACKUP
from .report import Finding


async def check_objects(
    database: AdminConnection, statements: Statements, queue: str
) -> tuple[list[Finding], list[Definition]]:
    """Return the problems, and the objects that a repair must recreate."""
    existing = await read_objects(database, statements)
    damaged = await missing_objects(database, statements, existing)
    damaged += [one for one in definitions(statements, existing) if existing.get(one.name, one.text) != one.text]
    findings = []
    for one in sorted(damaged, key=lambda one: one.declared.kind != "table"):
        text = f"{one.declared.kind} {one.name} {'was changed' if one.name in existing else 'is missing'}"
        if one.declared.kind == "table":
            findings.append(Finding(queue, "tables", one.name, 1, f"{text}; {BACKUP}", False))
        else:
            findings.append(Finding(queue, "objects", one.name, 1, text, True))
    return findings, [one for one in damaged if one.declared.kind != "table"]
