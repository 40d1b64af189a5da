"""`rqfast pause`: stop claims from a group or a whole queue."""

from __future__ import annotations

from .common.console import print_result
from .common.database import name_of, open_queue
from .common.options import GroupOrAll, Json, Queue, Url
from .common.text import describe_target, suggest_command


def pause(group: GroupOrAll = None, url: Url = None, queue: Queue = None, json: Json = False) -> None:
    """Stop all workers from claiming messages of a group or the whole queue, until `rqfast resume`.

    Running messages are finished, and new ones can be published. A group can be paused before it has messages.
    """
    with open_queue(url, queue) as transport:
        queue = name_of(transport)
        transport.pause(group)
        is_empty = group is not None and not json and not transport.peek(group, 1)
    note = " (it has no messages)" if is_empty else ""
    text = f"Paused {describe_target(group, queue)}{note}. To resume: {suggest_command(queue, 'resume', group=group)}"
    print_result(json, {"paused": group, "queue": queue or ""}, text)
