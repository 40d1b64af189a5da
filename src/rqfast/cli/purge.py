"""`rqfast purge`: delete all messages of a group or a whole queue."""

from __future__ import annotations

from typing import Annotated, Any

import typer

from ..texts.text import count
from ..transport.operating.operator_api import OperatorApi
from ..transport.sync import Transport
from .common.console import print_result
from .common.database import name_of, open_queue
from .common.exit_codes import InvalidUsage
from .common.options import Json, Queue, Url, Yes
from .common.progress import progress_of
from .common.text import all_of, confirm_or_exit, describe_target


def purge(
    group: Annotated[
        str | None,
        typer.Argument(help="Group name. Use --all for the whole queue.", metavar="GROUP", show_default=False),
    ] = None,
    everything: Annotated[bool, typer.Option("--all", help="Delete the messages of all groups.")] = False,
    url: Url = None,
    queue: Queue = None,
    history: Annotated[
        bool,
        typer.Option("--history", help="Also delete the history of the group, for example if a customer demands it."),
    ] = False,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Delete all messages of a group or the whole queue permanently. Asks for confirmation.

    Running messages and dead letters are kept, and so are messages that are published in the meantime.
    """
    if everything == (group is not None):
        raise InvalidUsage("pass either GROUP or --all")
    if history and group is None:
        raise InvalidUsage("--history needs GROUP; `rqfast history --keep off` deletes the whole history")
    with open_queue(url, queue) as transport:
        queue = name_of(transport)
        up_to = OperatorApi(transport).last_seq()
        confirmed = confirm_or_exit(lambda: _question(transport, group, queue, history, up_to), yes)
        with progress_of(transport, "Deleting", "message", lambda: transport.stats().messages, "still in the queue"):
            deleted = transport.purge(group, everything=group is None, history=history, up_to=up_to) if confirmed else 0
    print_result(json, {"purged": deleted, "queue": queue or ""}, f"Deleted {count(deleted, 'message')}.")


def _question(transport: Transport[Any], group: str | None, queue: str | None, history: bool, up_to: int) -> str:
    if group is None:
        stats = transport.stats()
        number, is_running = stats.messages, stats.running > 0
    else:
        api = OperatorApi(transport)
        info, number = api.group(group), api.count_messages([group], up_to)
        is_running = info is not None and info.worker_id is not None
    if history:
        return f"Permanently delete {all_of(number, 'message')} and the history of {describe_target(group, queue)}?"
    if not number:
        return ""
    exception = " Running messages are kept." if is_running else ""
    return f"Permanently delete {all_of(number, 'message')} of {describe_target(group, queue)}?{exception}"
