"""`rqfast groups`: list the groups of a queue and what blocks them."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import asdict
from typing import Annotated, Any, Literal, TypeAlias

import typer

from ..messages import GroupInfo
from ..old_forms import current_state
from ..text import age, brief
from ..transport.admin import STATES
from ..transport.sync import Transport
from .common.console import Column, print_list
from .common.database import open_queue
from .common.options import Json, Limit, Queue, Url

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
PAGE = 10_000


Order: TypeAlias = Literal["oldest", "depth", "attempts"]


def _check_state(state: str | None) -> str | None:
    if state is not None and current_state(state) not in STATES:
        raise typer.BadParameter(f"{state!r} is not one of {', '.join(map(repr, STATES))}")
    return state


def groups(
    url: Url = None,
    queue: Queue = None,
    state: Annotated[
        str | None,
        typer.Option(help="Only groups in this state.", metavar=f"<{'|'.join(STATES)}>", callback=_check_state),
    ] = None,
    order: Annotated[
        Order, typer.Option(help="Sort by the age, the number of messages, or the number of attempts.")
    ] = "oldest",
    limit: Limit = 100,
    json: Json = False,
) -> None:
    """List the groups of a queue, with their state and what blocks them.

    Age, attempts and first id are those of the first message in the group. The priority is a filter for claims, and
    orders the groups that wait for a limit. To see the order of the messages within a group, use `rqfast peek`.
    """
    with open_queue(url, queue) as transport:
        found = transport.groups(state=state, order=order, limit=limit)
    empty = "No groups." if state is None else f"No {state} groups."
    print_list(json, found, asdict, COLUMNS, empty=empty, limit=limit)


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


def all_groups(transport: Transport[Any], state: str | None) -> Iterator[GroupInfo]:
    """Yield the groups in this state. None means all groups."""
    page = transport.groups(state=state, order="name", limit=PAGE)
    while page:
        yield from page
        page = transport.groups(state=state, order="name", limit=PAGE, after=page[-1]) if len(page) == PAGE else []
