"""Reads the columns and indexes of a user table, and checks them against its Inbox."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from ..backends.base import ReadFunction
from ..errors import SchemaError, StatementError
from ..sql import Statements
from .statements import (
    TABLE_COLUMNS,
    TABLE_INDEXES,
    InboxStatements,
    Indexes,
    TableInfo,
    find_index,
    find_same_index,
    optional_indexes,
    required_indexes,
)
from .table import Address, Inbox

log: logging.Logger = logging.getLogger("rqfast")


async def inspect_table(address: Address, read: ReadFunction) -> TableInfo:
    """Read the columns and indexes of a table.

    Raises:
        SchemaError: the table or a column is missing.
    """
    table = address.inbox.table
    columns, indexes = await read(["table_columns", "table_indexes"], [[TABLE_COLUMNS, table], [TABLE_INDEXES, table]])
    names = check_columns(address.inbox, columns)
    required = required_indexes(address, _id_is_rowid(address.inbox, columns))
    found = {kind: find_index(one, indexes) for kind, one in required.items()}
    missing = {kind: one for kind, one in required.items() if found[kind] is None}
    optional = optional_indexes(address)
    found |= {kind: find_same_index(create, indexes) for kind, create in optional.items()}
    optional = {kind: create for kind, create in optional.items() if found[kind] is None}
    not_null = frozenset(name for name, row in zip(names, columns, strict=True) if row[4])
    defaults = dict(zip(names, (row[5] for row in columns), strict=True))
    first_attempt = _number(defaults.get(address.inbox.roles.get("attempt", "")))
    return TableInfo(names, Indexes(**found), missing, not_null, first_attempt, optional)


def _number(default: str | None) -> int:
    try:
        return int((default or "").strip("()' "))
    except ValueError:
        return 0


def check_columns(inbox: Inbox, rows: Sequence[Sequence[Any]]) -> list[str]:
    """Return the columns of the table. Declared columns have the spelling of the Inbox."""
    if not rows:
        raise SchemaError(
            f"there is no table {inbox.table} in this database; create it first, for example in an on_startup hook"
        )
    # SQLite ignores the case of names.
    declared = {column.lower(): column for column in inbox.attributes.values()}
    declared |= {column.lower(): column for column in inbox.roles.values()}
    existing = {str(row[0]).lower() for row in rows}
    for key, column in declared.items():
        if key not in existing:
            role = next((f" (role {role})" for role, name in inbox.roles.items() if name == column), "")
            raise SchemaError(
                f"table {inbox.table} has no column {column}{role}; it has {', '.join(str(row[0]) for row in rows)}"
            )
    return [declared.get(str(row[0]).lower(), str(row[0])) for row in rows]


def _id_is_rowid(inbox: Inbox, rows: Sequence[Sequence[Any]]) -> bool:
    keys = [row for row in rows if row[2]]
    return (
        len(keys) == 1 and str(keys[0][0]).lower() == inbox.roles["id"].lower() and str(keys[0][1]).upper() == "INTEGER"
    )


async def prepare_statements(
    address: Address, dead_letter: str | Inbox | None, statements: Statements, read: ReadFunction
) -> InboxStatements:
    """Check a table, and return the statements for a subscription on it.

    Raises:
        SchemaError: a table or a column is missing, or the database refuses a statement.
    """
    inbox = address.inbox
    info = await inspect_table(address, read)
    for kind, index in info.missing.items():
        log.warning(
            "table %s has no index for its %s, so each claim reads the whole table; create it with: %s",
            inbox.table, "claims" if kind == "claim" else "leases", index.create,
        )  # fmt: skip
    dead_columns: dict[str, bool] = {}
    if isinstance(dead_letter, Inbox):
        rows = (await read(["table_columns"], [[TABLE_COLUMNS, dead_letter.table]]))[0]
        check_columns(dead_letter, rows)
        dead_columns = {str(row[0]).lower(): bool(row[6]) for row in rows}
    generated = frozenset(column for column, is_generated in dead_columns.items() if is_generated)
    prepared = InboxStatements(address, statements, info, dead_letter, generated)
    try:
        await _check_statements_compile(prepared, inbox.table, read)
    except SchemaError:
        if info.indexes == Indexes():
            raise
        # SQLite cannot use one of the indexes for these statements.
        prepared = InboxStatements(address, statements, replace(info, indexes=Indexes()), dead_letter, generated)
        await _check_statements_compile(prepared, inbox.table, read)
    if isinstance(dead_letter, Inbox):
        for column in prepared.moved_columns(dead_letter):
            if column.lower() not in dead_columns:
                raise SchemaError(
                    f"table {dead_letter.table} must have the column {column}, because it gets the dead letters of "
                    f"table {inbox.table}"
                )
    return prepared


async def _check_statements_compile(statements: InboxStatements, table: str, read: ReadFunction) -> None:
    """Check that the database accepts the read statements of a claim. They find and change nothing.

    Write statements are not checked, because rqlite cannot explain them.
    """
    look = [statements.upward.look, None, None, "[]", 0, "[]"]
    for name, statement in (("inbox_look", look), ("inbox_again", [statements.again, "", ""])):
        try:
            await read([name], [statement])
        except (StatementError, SchemaError) as error:
            raise SchemaError(f"the database refuses the statement {name} for table {table}: {error}") from error
