"""`rqfast resume`: end the pause of a group, a subscription or a whole queue."""

from __future__ import annotations

from ..texts.text import count
from .common.console import print_result
from .common.database import name_of, open_queue
from .common.options import GroupOrAll, Json, Queue, SubscriptionName, Url
from .common.pauses import change_subscription, resume_target
from .common.text import describe_target, suggest_command


def resume(
    group: GroupOrAll = None,
    url: Url = None,
    queue: Queue = None,
    json: Json = False,
    *,
    subscription: SubscriptionName = None,
) -> None:
    """Let workers claim messages of a group, a subscription or the whole queue again.

    Groups and subscriptions that were paused by name stay paused when the whole queue is resumed.
    """
    if subscription is not None:
        change_subscription(subscription, group, url, queue, json, pause=False)
        return
    with open_queue(url, queue) as transport:
        queue = name_of(transport)
        text = resume_target(transport, group, describe_target(group, queue))
        stats = transport.stats()
    if group is not None and stats.queue_paused:
        text += f"\nThe whole queue is still paused. To resume it: {suggest_command(queue, 'resume')}"
    elif group is None and (still_paused := stats.paused):
        command = suggest_command(queue, "groups", "--state", "paused")
        text += f"\n{count(still_paused, 'group is', 'groups are')} still paused. To list: {command}"
    print_result(json, {"resumed": group, "queue": queue or ""}, text)
