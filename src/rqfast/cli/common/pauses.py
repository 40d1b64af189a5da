"""End a pause for `rqfast resume` and `rqfast top`."""

from __future__ import annotations

from typing import Any

from ...transport.operator_api import OperatorApi
from ...transport.sync import Transport


def resume_target(transport: Transport[Any], group: str | None, target: str) -> str:
    """Resume a group, or the whole queue if `group` is None. Return the result for people, who know it as `target`."""
    if group is None:
        was_paused = transport.stats().queue_paused
    else:
        was_paused = (info := OperatorApi(transport).group(group)) is not None and info.state == "paused"
    transport.resume(group)
    return f"Resumed {target}." if was_paused else f"Nothing to do: {target} was not paused."
