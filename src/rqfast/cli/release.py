"""`rqfast release`: unblock a group that is running or retrying."""

from __future__ import annotations

from typing import Annotated

import typer

from ..transport.operating.operator_api import OperatorApi
from .common.console import print_result
from .common.database import name_of, open_queue
from .common.exit_codes import CommandError
from .common.options import Group, Json, Queue, Url
from .common.text import describe_target, suggest_command


def release(
    group: Group,
    url: Url = None,
    queue: Queue = None,
    pause: Annotated[bool, typer.Option("--pause", help="Pause the group first, so that no worker claims it.")] = False,
    json: Json = False,
) -> None:
    """Unblock a group. This ends the lease of its worker, the delay before a retry, or the sleep of a handler.

    Use it if a handler hangs. Its result is then refused. The number of attempts does not change. Any worker can claim
    the message at once, also the same one. To prevent this, use --pause.
    """
    with open_queue(url, queue) as transport:
        queue = name_of(transport)
        info = OperatorApi(transport).group(group)
        if pause:
            transport.pause(group)
        released = transport.release(group)
    target = describe_target(group, queue)
    if json or released:
        values = {"released": released, "group_id": group, "queue": queue or ""}
        then = "Its first message can be claimed now."
        if pause:
            then = f"It is paused. To resume: {suggest_command(queue, 'resume', group=group)}"
        if info is not None and info.sleeping:
            then = f"This ended its sleep. {then}"
        print_result(json, values, f"Released {target}. {then}")
    if not released:
        change = "it is only paused" if pause else "nothing was changed"
        raise CommandError(f"{target} is neither running nor retrying, {change}")
