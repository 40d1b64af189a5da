"""`rqfast imports`: list or forget the positions of `publish_many(resume=)`."""

from dataclasses import asdict
from typing import Annotated

import typer

from ..texts.text import brief, describe_queue
from .common.console import Column, print_list, print_result
from .common.database import name_of, open_queue, open_to_read
from .common.exit_codes import CommandError
from .common.options import Json, Queue, Url
from .common.text import suggest_command

COLUMNS = (
    Column("name", lambda one: one.name, narrow="fold"),
    Column("stored rows", lambda one: f"{one.stored:,}", right=True),
    Column("last used (UTC)", lambda one: brief(one.used_at)),
)

imports = typer.Typer(
    name="imports", help="List or forget the positions of publish_many(resume=).", no_args_is_help=True
)


@imports.command("list")
def list_imports(url: Url = None, queue: Queue = None, json: Json = False) -> None:
    """List the imports whose position the queue keeps, and how many rows each has stored."""
    with open_to_read(url, queue) as transport:
        found = transport.imports()
    print_list(json, found, asdict, COLUMNS, empty="No imports.", limit=len(found) + 1)


@imports.command("forget")
def forget_import(
    name: Annotated[str, typer.Argument(help="The value of resume=.", metavar="NAME", show_default=False)],
    url: Url = None,
    queue: Queue = None,
    json: Json = False,
) -> None:
    """Forget how far an import has come. Its next run publishes all rows again. Its messages stay.

    To repeat an import of rqfast publish --resume FILE, delete its file instead.
    """
    with open_queue(url, queue) as transport:
        queue = name_of(transport)
        if not transport.forget_import(name):
            command = suggest_command(queue, "imports", "list")
            raise CommandError(f"{describe_queue(queue)} has no import {name!r}. To list them: {command}")
    print_result(json, {"import": name, "queue": queue or ""}, f"Forgot import {name}.")
