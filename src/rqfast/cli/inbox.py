"""`rqfast inbox`: check a table of the user that workers read."""

from __future__ import annotations

import asyncio
from typing import Annotated

import typer

from ..errors import ConfigError, SchemaError
from ..inbox.inspect import inspect_table
from ..inbox.statements import RequiredIndex
from ..inbox.table import Address, Inbox, as_address
from ..maintenance.schema_admin import with_read_access
from .common.console import Column, json_line, print_table, print_text
from .common.database import resolve_database
from .common.exit_codes import FAILED, InvalidUsage
from .common.loading import load_object
from .common.options import Json, Url

inbox = typer.Typer(name="inbox", help="Check your own table that workers use as a queue.", no_args_is_help=True)


@inbox.callback()
def _commands() -> None:
    """Make `check` a subcommand. Typer would otherwise drop its name, because it is the only one."""


@inbox.command()
def check(
    where: Annotated[
        str,
        typer.Argument(
            metavar="MODULE:NAME", help="An Inbox, its address or its row class, such as shop.jobs:changes."
        ),
    ],
    url: Url = None,
    table: Annotated[str | None, typer.Option(help="Name of the table, if NAME is a class.")] = None,
    json: Json = False,
) -> None:
    """Show how an Inbox uses the columns of its table, and print the statements that create missing indexes."""
    address = load(where, table)
    database = resolve_database(url)
    missing: dict[str, RequiredIndex] = {}
    optional: dict[str, str] = {}
    error = None
    try:
        info = asyncio.run(with_read_access(database, lambda read: inspect_table(address, read)))
        missing, optional = info.missing, info.optional
    except SchemaError as schema_error:
        error = str(schema_error)
    if json:
        creates = {kind: index.create for kind, index in missing.items()}
        roles = dict(address.inbox.roles)
        json_line({"table": address.inbox.table, "roles": roles, "missing": creates, "error": error})
    else:
        _show(address.inbox, missing, optional, error)
    if missing or error:
        raise typer.Exit(FAILED)


def _show(box: Inbox, missing: dict[str, RequiredIndex], optional: dict[str, str], error: str | None) -> None:
    print_table((Column("role"), Column("column"), Column("", narrow="fold")), _rows(box))
    if error is not None:
        print_text(f"Error: {error}")
    for kind, index in missing.items():
        purpose = "claim rows" if kind == "claim" else "find leases"
        print_text(f"Missing index to {purpose}. Create it with:\n{index.create};")
        if kind == "claim" and box.roles["id"] not in index.columns:
            print_text(f"(You can add {box.roles['id']} as the last column. SQLite does so by itself.)")
    if not missing and error is None:
        for kind, create in optional.items():
            purpose = "wait for a later time" if kind == "due" else "have this prefix"
            print_text(f"If thousands of rows can {purpose}, this index keeps claims fast: {create};")
        print_text("The table is complete.")


def _rows(box: Inbox) -> list[tuple[str, str, str]]:
    """Return each role with its column and notes, then the columns without a role."""
    order = (
        "one row at a time, in order" if box.fifo else "one row at a time" if box.exclusive else "rows run in parallel"
    )
    rows = []
    for role, column in box.roles.items():
        notes = [order] if role == "group" else []
        notes += ["generated"] if column in box.generated else []
        notes += ["ISO 8601 text"] if column in box.iso_text else []
        rows.append((role, column, ", ".join(notes)))
    others = [column for column in box.attributes.values() if column not in box.roles.values()]
    return rows + [("", column, "generated" if column in box.generated else "") for column in others]


def load(where: str, table: str | None) -> Address:
    """Return the address that MODULE:NAME names.

    Raises:
        ConfigError: It does not exist or is something else.
        InvalidUsage: It has another table than `table`.
    """
    module, value = load_object(where, "shop.jobs:changes")
    if isinstance(value, Inbox | Address):
        address = as_address(value)
        if table is not None and table.lower() != address.inbox.table.lower():
            raise InvalidUsage(
                f"{where} has the table {address.inbox.table!r}; omit --table, or pass the row class instead"
            )
        return address
    if not isinstance(value, type):
        raise ConfigError(f"{where} must be an Inbox, an address of it, or its class, got {type(value).__name__}")
    if table is not None:
        return as_address(Inbox(value, table))
    for other in vars(module).values():
        if isinstance(other, Inbox | Address) and as_address(other).inbox.row_class is value:
            return as_address(other)
    raise ConfigError(f"{where} is a class without an Inbox in its module; use --table to name its table")
