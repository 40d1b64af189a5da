"""`rqfast pause`: stop claims from a group, a subscription or a whole queue."""

from __future__ import annotations

from ..transport.operating.subscriptions import read_subscriptions
from .common.console import print_result
from .common.database import name_of, open_queue
from .common.options import GroupOrAll, Json, Queue, SubscriptionName, Url
from .common.pauses import change_subscription, suggest_subscription
from .common.text import describe_target, suggest_command


def pause(
    group: GroupOrAll = None,
    url: Url = None,
    queue: Queue = None,
    json: Json = False,
    *,
    subscription: SubscriptionName = None,
) -> None:
    """Stop all workers from claiming messages of a group, a subscription or the whole queue, until `rqfast resume`.

    Running messages are finished, and new ones can be published. A group can be paused before it has messages.
    """
    if subscription is not None:
        change_subscription(subscription, group, url, queue, json, pause=True)
        return
    with open_queue(url, queue) as transport:
        queue = name_of(transport)
        transport.pause(group)
        is_empty = group is not None and not json and not transport.peek(group, 1)
        namesakes = [one.name for one in read_subscriptions(transport) if one.is_called(group)] if is_empty else []
    note = " (it has no messages)" if is_empty else ""
    text = f"Paused {describe_target(group, queue)}{note}. To resume: {suggest_command(queue, 'resume', group=group)}"
    if namesakes:
        command = suggest_subscription(queue, "pause", namesakes[0])
        text += f"\nTo pause the whole subscription: {command}"
    print_result(json, {"paused": group, "queue": queue or ""}, text)
