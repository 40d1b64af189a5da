"""`rqfast replay`: return handled messages from the history to the queue."""

from __future__ import annotations

from typing import Annotated

import typer

from ..text import count, describe_queue, escape_control_characters, timestamp
from ..transport.operator_api import OperatorApi
from ..transport.replay import Replay
from .common.console import print_result
from .common.database import name_of, open_queue
from .common.exit_codes import InvalidUsage
from .common.options import GroupOrAll, Json, Prefix, Queue, Url, Yes
from .common.progress import progress_of
from .common.text import confirm_or_exit, describe_target
from .common.times import FORMS, check_order, parse_time


def replay(
    group: GroupOrAll = None,
    *,
    prefix: Prefix = None,
    since: Annotated[str, typer.Option(help=f"The start of the period, {FORMS}.", metavar="TIME")],
    until: Annotated[str, typer.Option(help="The end of the period.", metavar="TIME")],
    url: Url = None,
    queue: Queue = None,
    yes: Yes = False,
    json: Json = False,
) -> None:
    """Return the messages that were handled in a period from the history to the queue. Asks for confirmation.

    They come in their old order, before the waiting messages of their group. If you repeat the command with the same
    times, it returns no message twice.
    """
    if group is not None and prefix is not None:
        raise InvalidUsage("pass either GROUP or --prefix, not both")
    if prefix == "":  # probably an unset variable of the shell
        raise InvalidUsage("--prefix is empty; omit it to replay all groups")
    start, end = parse_time(since, "--since"), parse_time(until, "--until")
    check_order(start, end)
    period = f"handled from {timestamp(start.timestamp())} to {timestamp(end.timestamp())} UTC"
    with open_queue(url, queue) as transport:
        queue = name_of(transport)
        target = describe_target(group, queue)
        if prefix:
            target = f"the groups with the prefix {escape_control_characters(prefix)} in {describe_queue(queue)}"
        call = Replay(transport._admin, group, prefix, start, end)
        transport._read(call.check())
        total = transport._read(call.count())
        if total and confirm_or_exit(lambda: f"Replay {count(total, 'message')} of {target}, {period}?", yes):
            where = "left; repeat the command now, or newer messages are handled before them"
            with progress_of(transport, "Replaying", "message", lambda: transport._read(call.count()), where, total):
                transport._replay(call)
        hint = "" if total else _hint(OperatorApi(transport), group, prefix)
    text = f"Moved {count(call.moved, 'message')} back to the queue, {period}."
    if not total:
        text = f"Nothing to replay. The history of {target} has no message left that was {period}.{hint}"
    print_result(json, {"replayed": call.moved, "queue": queue or ""}, text)


def _hint(api: OperatorApi, group: str | None, prefix: str | None) -> str:
    """Name the usual mistakes that select no message."""
    if (group or prefix or "").endswith("*"):
        return " A * is no wildcard. Use --prefix without it."
    if group and group[-1] in "/:-_." and api.history(None, group, None, None, 1):
        return " For all groups that begin with this name, use --prefix."
    return ""
