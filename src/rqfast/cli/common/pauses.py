"""Change pauses, and name the paused subscriptions."""

from __future__ import annotations

from collections.abc import Sequence
from difflib import get_close_matches
from typing import Any

from ...messages import GroupInfo
from ...texts.text import describe_queue, escape_control_characters
from ...transport.operating.operator_api import OperatorApi
from ...transport.operating.subscriptions import KnownSubscription, read_subscriptions, set_paused
from ...transport.sync import Transport
from .console import print_result
from .database import name_of, open_queue
from .exit_codes import InvalidUsage
from .text import suggest_command


def resume_target(transport: Transport[Any], group: str | None, target: str) -> str:
    """Resume a group, or the whole queue if `group` is None. Return the result for people, who know it as `target`."""
    if group is None:
        was_paused, notes = transport.stats().queue_paused, describe_pauses(transport)
    else:
        api = OperatorApi(transport)
        info = api.group(group)
        was_paused = info is not None and (bool(api.paused_among([group])) or api.settings().is_paused)
        notes = describe_pauses(transport, [info] if info else [], meant=group)
    transport.resume(group)
    if was_paused:
        return "\n".join([f"Resumed {target}.", *notes])
    if notes:
        return "\n".join([f"{target[0].upper()}{target[1:]} itself was not paused.", *notes])
    return f"Nothing to do: {target} was not paused."


def describe_pauses(
    transport: Transport[Any], groups: Sequence[GroupInfo] | None = None, meant: str | None = None
) -> list[str]:
    """Return a line for each paused subscription, or only for those that may serve one of `groups`.

    `meant` is what the user gave as a group. It may be the name or the prefix of a subscription.
    """

    def is_relevant(one: KnownSubscription) -> bool:
        if groups is None or not one.selections or one.is_called(meant) or any(map(one.matches, groups)):
            return True
        return meant is not None and any(not part.groups for part in one.selections)

    return [
        f"Subscription {escape_control_characters(one.name)} "
        f"({'; '.join(part.text for part in one.selections) or 'not seen in this queue'}) is paused. "
        f"To resume: {_resume_command(transport, one.name)}"
        for one in read_subscriptions(transport, all_pauses=groups is None)
        if one.paused and is_relevant(one)
    ]


def _resume_command(transport: Transport[Any], name: str) -> str:
    return suggest_subscription(name_of(transport), "resume", name)


def suggest_subscription(queue: str | None, command: str, name: str) -> str:
    """Return a command for a subscription. The name comes last, so that no mark of direction follows it."""
    return suggest_command(None, command, *(["--queue", queue] if queue else []), "--subscription", name)


def _describe_rival(queue: str | None, rival: KnownSubscription) -> str:
    if rival.workers:
        return f"Subscription {rival.name!r} still serves some of its groups."
    return (
        f"Some of its groups still count as ready for subscription {rival.name!r}, which has no live worker. "
        f"To pause that too: {suggest_subscription(queue, 'pause', rival.name)}"
    )


def change_subscription(
    name: str, group: str | None, url: str | None, queue: str | None, json: bool, *, pause: bool
) -> None:
    """Pause or resume a subscription, and print the result."""
    if group is not None:
        raise InvalidUsage("pass either a group or --subscription, not both")
    shown = escape_control_characters(name)
    with open_queue(url, queue) as transport:
        queue = name_of(transport)
        known = {one.name: one for one in read_subscriptions(transport) if one.selections}
        scope = " in all queues of the database" if len(transport.queues()) > 1 else ""
        has_changed = set_paused(transport, name, pause)
        if pause:
            lines = [f"Paused subscription {shown}{scope}. To resume: {_resume_command(transport, name)}"]
        elif has_changed:
            lines = [f"Resumed subscription {shown}{scope}."]
        else:
            lines = [f"Subscription {shown} was not paused.", *describe_pauses(transport)]
        if not pause and OperatorApi(transport).settings().is_paused:
            lines.append(f"The whole queue is still paused. To resume it: {suggest_command(queue, 'resume')}")
    if name not in known:
        similar = get_close_matches(name, known, 1)
        hint = f"Did you mean {similar[0]!r}?" if similar else f"To list: {suggest_command(queue, 'subscriptions')}"
        lines.append(f"No worker of {describe_queue(queue)} has reported this name. {hint}")
    elif not pause and not known[name].workers:
        lines.append("It has no live worker, so start one.")
    elif pause:
        rivals = [one for one in known.values() if one.name != name and not one.paused and one.overlaps(known[name])]
        lines += [_describe_rival(queue, one) for one in rivals]
    values = {"subscription": name, "paused": pause, "known": name in known, "queue": queue or ""}
    print_result(json, values, "\n".join(lines))
