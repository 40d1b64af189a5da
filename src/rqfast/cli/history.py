"""`rqfast history`: show handled messages, and set how long they are kept."""

from datetime import timedelta
from typing import Annotated

import typer

from ..texts.text import age, brief, describe_queue
from ..texts.units import parse_duration
from ..transport.operating.operator_api import OperatorApi
from .common.console import Column, print_result
from .common.database import name_of, open_queue, open_to_read
from .common.exit_codes import InvalidUsage
from .common.messages import describe_state, print_messages
from .common.options import DefaultLimit, GroupOrAll, Json, Limit, Payload, Prefix, Queue, Url, Yes
from .common.text import confirm_or_exit
from .common.times import FORMS, check_order, parse_time

COLUMNS = (
    Column("id", lambda message: str(message.seq), right=True),
    Column("group", lambda message: message.group_id, narrow="fold"),
    Column("state", describe_state),
    Column("attempts", lambda message: str(message.attempts), right=True),
    Column("ended (UTC)", lambda message: brief(message.done_at)),
    Column(
        "duration",
        lambda message: "" if message.claimed_at is None else age(message.done_at - message.claimed_at),
        right=True,
        narrow="drop",
    ),
    Column("worker", lambda message: message.worker_id or "", narrow="cut"),
    Column("payload", lambda message: message.raw, narrow="fold"),
)


def history(
    group: GroupOrAll = None,
    url: Url = None,
    queue: Queue = None,
    keep: Annotated[
        str | None,
        typer.Option(
            help="Keep handled messages for this time, such as 7d or 12h. With off, delete them all.", metavar="TIME"
        ),
    ] = None,
    limit: Limit = 100,
    payload: Payload = False,
    yes: Yes = False,
    json: Json = False,
    *,
    prefix: Prefix = None,
    since: Annotated[
        str | None,
        typer.Option(help=f"Only messages that ended since this time, {FORMS}. 2h is two hours ago.", metavar="TIME"),
    ] = None,
    until: Annotated[str | None, typer.Option(help="Only messages that ended by this time.", metavar="TIME")] = None,
) -> None:
    """Show the messages that were handled or deleted, the newest first.

    The history is off until you turn it on with --keep, once for each queue. It makes claims and acks slower.
    """
    if keep is not None:
        rows = None if isinstance(limit, DefaultLimit) else limit
        selection = {"GROUP": group, "--prefix": prefix, "--since": since, "--until": until, "--limit": rows}
        for name, value in selection.items():
            if value is not None:
                raise InvalidUsage(f"--keep applies to the whole queue; omit {name}")
        _set(url, queue, keep, yes, json)
        return
    if group is not None and prefix is not None:
        raise InvalidUsage("pass either GROUP or --prefix, not both")
    start = None if since is None else parse_time(since, "--since", may_be_relative=True)
    end = None if until is None else parse_time(until, "--until", may_be_relative=True)
    check_order(start, end)
    with open_to_read(url, queue) as transport:
        messages = OperatorApi(transport).history(group, prefix, start, end, limit)
        is_off = not messages and transport.stats().history_seconds is None
    empty = "The history is off. Turn it on with `rqfast history --keep 7d`." if is_off else "No handled messages."
    more = ("state", "worker_id", "claimed_at", "done_at", "reason", "moved_to")
    print_messages(json, payload, messages, COLUMNS, more=more, empty=empty, limit=limit)


def _set(url: str | None, queue: str | None, keep: str, yes: bool, json: bool) -> None:
    time = _duration(keep)
    with open_queue(url, queue) as transport:
        queue = name_of(transport)
        if time is None and transport.stats().history_seconds is not None:
            confirm_or_exit(lambda: f"Permanently delete the history of {describe_queue(queue)}?", yes)
        transport.keep_history(time)
    text = "The history is off." if time is None else f"Handled messages are kept for {age(time.total_seconds())}."
    print_result(json, {"history_seconds": time and time.total_seconds(), "queue": queue or ""}, text)


def _duration(text: str) -> timedelta | None:
    """Return a time such as 7d, or None for "off"."""
    if text == "off":
        return None
    try:
        time = timedelta(seconds=parse_duration(text))
    except ValueError:
        time = None
    except OverflowError:
        raise InvalidUsage(f"--keep is too long: {text}") from None
    # A bare 7 probably means days. As seconds, it would delete the history.
    if not time or not text.rstrip()[-1].isalpha():
        raise InvalidUsage(f"--keep must be a time such as 1w, 7d, 12h, 30m or 90s, or off, got {text}")
    return time
