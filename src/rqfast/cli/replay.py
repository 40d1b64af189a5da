"""`rqfast replay`: return handled messages from the history to the queue."""

from __future__ import annotations

import logging
from difflib import get_close_matches
from typing import Annotated, Any

import typer

from ..arguments.group_filter import GroupFilter
from ..texts.text import count, describe_queue, escape_control_characters, timestamp
from ..transport.operating.operator_api import OperatorApi
from ..transport.operating.replay import Replay
from ..transport.operating.subscriptions import read_subscriptions
from ..transport.sync import Transport
from .common.console import print_result
from .common.database import name_of, open_queue
from .common.exit_codes import InvalidUsage
from .common.options import GroupOrAll, Json, Prefix, Queue, Url, Yes
from .common.progress import progress_of
from .common.text import confirm_or_exit, describe_target, suggest_command
from .common.times import FORMS, check_order, parse_time

log: logging.Logger = logging.getLogger("rqfast")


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
    subscription: Annotated[
        str | None, typer.Option(help="Only the groups that this subscription serves.", metavar="NAME")
    ] = None,
) -> None:
    """Return the messages that were handled in a period from the history to the queue. Asks for confirmation.

    They come in their old order, before the waiting messages of their group. If you repeat the command with the same
    times, it returns no message twice. Messages of Drop() return too. Dead letters and expired messages stay out.
    """
    if group is not None and prefix is not None:
        raise InvalidUsage("pass either GROUP or --prefix, not both")
    if subscription is not None and (group is not None or prefix is not None):
        raise InvalidUsage(f"pass either {'--prefix' if group is None else 'GROUP'} or --subscription, not both")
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
        if subscription is None:
            call = Replay.of(transport._admin, group, prefix, start, end)
        else:
            groups, min_priority, served = _served_by(transport, subscription)
            target = escape_control_characters(f"subscription {subscription} ({served}) in {describe_queue(queue)}")
            call = Replay(transport._admin, groups, start, end, min_priority)
        transport._read(call.check())
        total = transport._read(call.count())
        without = f", without {count(call.expired, 'expired message')}" if call.expired else ""
        if total and confirm_or_exit(lambda: f"Replay {count(total, 'message')} of {target}, {period}{without}?", yes):
            where = "left; repeat the command now, or newer messages are handled before them"
            with progress_of(transport, "Replaying", "message", lambda: transport._read(call.count()), where, total):
                transport._replay(call)
        hint = "" if total else _hint(OperatorApi(transport), group, prefix)
    text = f"Moved {count(call.moved, 'message')} back to the queue, {period}."
    if call.expired:
        text = f"{text if total else 'Nothing to replay.'} Left out {count(call.expired, 'expired message')}."
    elif not total:
        text = f"Nothing to replay. The history of {target} has no unreplayed message that was {period}.{hint}"
    print_result(json, {"replayed": call.moved, "queue": queue or "", "expired": call.expired}, text)


def _served_by(transport: Transport[Any], name: str) -> tuple[list[GroupFilter], int, str]:
    """Return the groups of a subscription, their lowest priority, and a description of both."""
    queue = name_of(transport)
    known = {one.name: one for one in read_subscriptions(transport) if one.selections}
    if name not in known:
        similar = get_close_matches(name, known, 1)
        hint = f"Did you mean {similar[0]!r}?" if similar else f"To list: {suggest_command(queue, 'subscriptions')}"
        raise InvalidUsage(f"no worker of {describe_queue(queue)} has reported the subscription {name!r}. {hint}")
    wanted = known.pop(name)
    served = "; ".join(one.text for one in wanted.selections)
    groups = [one.groups for one in wanted.selections if one.groups]
    priorities = {one.min_priority for one in wanted.selections}
    if len(groups) < len(wanted.selections) or len(priorities) > 1:
        raise InvalidUsage(
            f"cannot tell which messages of the queue belong to subscription {name!r} ({served}); "
            "pass GROUP or --prefix instead"
        )
    for other in filter(wanted.overlaps, known.values()):
        log.warning("subscription %r shares some of these groups; its messages in them are replayed too", other.name)
    return groups, priorities.pop(), served


def _hint(api: OperatorApi, group: str | None, prefix: str | None) -> str:
    """Name the usual mistakes that select no message."""
    if (group or prefix or "").endswith("*"):
        return " A * is no wildcard. Use --prefix without it."
    if group and group[-1] in "/:-_." and api.history(None, group, None, None, 1):
        return " For all groups that begin with this name, use --prefix."
    return ""
