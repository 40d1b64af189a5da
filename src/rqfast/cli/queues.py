"""`rqfast queues`: list the queues of a database, or drop one."""

import asyncio
from dataclasses import asdict
from typing import Annotated, Literal

import typer

from ..maintenance.schema_admin import drop_queue, list_queues
from ..messages import Stats
from ..texts.text import count, describe_queue
from .common.console import Column, print_list, print_result
from .common.database import open_to_read, resolve_database
from .common.exit_codes import InvalidUsage
from .common.options import Json, Url, Yes
from .common.text import confirm_or_exit

COUNTS = ("messages", "groups", "ready", "running", "retrying", "dead")


def queues(
    action: Annotated[Literal["drop"] | None, typer.Argument(metavar="drop", help="Remove a queue.")] = None,
    name: Annotated[str | None, typer.Argument(metavar="NAME", help="The queue to remove.")] = None,
    url: Url = None,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """List the queues of a database with the number of their messages.

    "rqfast queues drop NAME" removes a queue and all its messages permanently. It asks for confirmation. Stop the
    workers of the queue first.
    """
    if action is None:
        _list(url, json)
    elif name is None:
        raise InvalidUsage("pass the name of the queue: rqfast queues drop NAME")
    else:
        with open_to_read(url, name) as transport:
            confirm_or_exit(lambda: _question(name, transport.stats()), yes)
        asyncio.run(drop_queue(resolve_database(url), name))
        print_result(json, {"dropped": name}, f"Dropped {describe_queue(name)}.")


def _question(name: str, stats: Stats) -> str:
    content = f"{count(stats.messages, 'message')} and {count(stats.dead, 'dead letter')}"
    is_used = f" A worker is handling {count(stats.running, 'message')}." if stats.running else ""
    return f"Permanently drop {describe_queue(name)} with {content}?{is_used}"


def _list(url: str | None, json: bool) -> None:
    found: dict[str, Stats] = {}
    for name in asyncio.run(list_queues(resolve_database(url))):
        with open_to_read(url, name) as transport:
            found[name] = transport.stats()

    def count_column(state: str) -> Column:
        return Column(state, lambda name: f"{getattr(found[name], state):,}", right=True)

    columns = (
        Column("queue", lambda name: name or "(default)"),
        *map(count_column, COUNTS),
        Column("", lambda name: "paused" if found[name].queue_paused else "", narrow="fold"),
    )
    empty = "This database has no queues."
    print_list(json, list(found), lambda name: {"queue": name} | asdict(found[name]), columns, empty=empty)
