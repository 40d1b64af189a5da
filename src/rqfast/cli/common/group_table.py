"""The table of groups in `rqfast groups` and `rqfast top`."""

from __future__ import annotations

from ...messages import GroupInfo
from ...texts.text import age, brief
from .console import Column

COLUMNS = (
    Column("group", lambda group: group.group_id, narrow="middle"),
    Column("state", lambda group: describe_state(group)),
    Column("depth", lambda group: f"{group.depth:,}", right=True),
    Column("age", lambda group: "" if group.oldest_age is None else age(group.oldest_age), right=True),
    Column("attempts", lambda group: str(group.head_attempts), right=True),
    Column("first id", lambda group: "" if group.head_seq is None else str(group.head_seq), right=True),
    Column("priority", lambda group: str(group.priority), right=True, narrow="drop"),
    Column("blocked (UTC)", lambda group: blocked_by(group), narrow="fold"),
)


def describe_state(group: GroupInfo) -> str:
    """Return the state. A message of a paused group may still be running."""
    if group.sleeping:
        return "paused, sleeping" if group.state == "paused" else "sleeping"
    return "paused, running" if group.state == "paused" and group.worker_id else group.state


def blocked_by(group: GroupInfo) -> str:
    """Describe until when a group is blocked and by which worker, or by which limit. Return "" if it is not blocked."""
    if group.state == "paused" and not group.worker_id:
        return "until resumed"
    if group.limited_by is not None:
        return f"by the limit {group.limited_by}*"
    if group.until is None:
        return ""
    return f"until {brief(group.until)} by {group.worker_id}" if group.worker_id else f"until {brief(group.until)}"
