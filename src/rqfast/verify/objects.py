"""Compare the tables, indexes, views and triggers of a queue with those of its stored version."""

from __future__ import annotations

from ..maintenance.schema_admin import AdminConnection, missing_objects, read_objects
from ..sql import Statements
from ..sql.definitions import Definition, definitions
from ..sql.migrations import missing_columns
from ..sql.objects import LEGACY_TABLES, Version
from .checks import BACKUP
from .report import Finding


async def check_objects(
    database: AdminConnection, statements: Statements, queue: str, version: Version
) -> tuple[list[Finding], list[Definition]]:
    """Return the problems, and the objects that a repair must recreate."""
    existing = await read_objects(database, statements)
    damaged = await missing_objects(database, statements, version, existing)
    damaged += _changed(statements, version, existing, database.rqlite is None)
    findings: list[Finding] = []
    to_recreate: list[Definition] = []
    for one in sorted(damaged, key=lambda one: one.declared.kind != "table"):
        text = f"{one.declared.kind} {one.name} {'was changed' if one.name in existing else 'is missing'}"
        if one.declared.kind == "table":
            findings.append(Finding(queue, "tables", one.name, 1, f"{text}; {BACKUP}", False))
        elif one.declared.changed > version:
            findings.append(Finding(queue, "objects", one.name, 1, f"{text}; run `rqfast schema upgrade` first", False))
        else:
            findings.append(Finding(queue, "objects", one.name, 1, text, True))
            to_recreate.append(one)
    if all(one.declared.kind != "table" for one in damaged):
        columns = [row[0] for row in await database.read([statements.opening["columns"]])]
        for column in missing_columns(columns, version):
            findings.append(Finding(queue, "tables", column, 1, f"column {column} is missing; {BACKUP}", False))
    return findings, to_recreate


def _changed(statements: Statements, version: Version, existing: dict[str, str], in_file: bool) -> list[Definition]:
    """Return the objects that have a wrong text. Texts that a later version has replaced are not known."""
    here = definitions(statements, version, existing, in_file=in_file)
    # A file can be a copy of a server's database, and the other way round. So the triggers of both are valid.
    elsewhere = definitions(statements, version, existing, in_file=not in_file)
    return [
        one
        for one, other in zip(here, elsewhere, strict=True)
        if one.declared.name not in LEGACY_TABLES
        and one.declared.changed <= version
        and existing.get(one.name) not in (None, one.text, other.text)
    ]
