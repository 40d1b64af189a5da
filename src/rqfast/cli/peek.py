"""`rqfast peek`: show the first messages of a group."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from ..messages import StoredMessage
from ..text import brief, escape_control_characters
from .common.console import Column, print_list
from .common.database import open_queue
from .common.options import Group, Json, Limit, Payload, Queue, Url

COLUMNS = (
    Column("id", lambda message: str(message.seq), right=True),
    Column("attempts", lambda message: str(message.attempts), right=True),
    Column("rank", lambda message: str(message.rank), right=True),
    Column("published (UTC)", lambda message: brief(message.published_at)),
    Column("due (UTC)", lambda message: brief(message.due_at), narrow="drop"),
    Column("bytes", lambda message: f"{len(message.raw.encode()):,}", right=True, narrow="drop"),
    Column("payload", lambda message: message.raw, narrow="fold"),
)

# Only shown if a message has some.
STEPS = Column("finished steps", lambda message: ", ".join(message.steps), narrow="fold")


def peek(
    group: Group,
    url: Url = None,
    queue: Queue = None,
    limit: Limit = 10,
    payload: Payload = False,
    json: Json = False,
) -> None:
    """Show the first messages of a group in the order in which workers get them. This does not claim them.

    Messages with a smaller rank go first. Messages of equal rank are in the order of their due times. The priority of
    the group does not change this order.
    """
    with open_queue(url, queue) as transport:
        messages = transport.peek(group, limit)
    empty = f"Group {escape_control_characters(group)} has no messages."
    print_messages(json, payload, messages, COLUMNS, empty=empty, limit=limit)


def print_messages(
    json: bool,
    payload: bool,
    messages: Sequence[StoredMessage[Any]],
    columns: Sequence[Column],
    *,
    more: Sequence[str] = (),
    empty: str,
    limit: int,
) -> None:
    """Print messages like `print_list`. The last column is the payload, which is hidden without `payload`.

    Args:
        more: The attributes that the JSON also has.
    """

    def as_fields(message: StoredMessage[Any]) -> dict[str, Any]:
        return fields(message, payload) | {name: getattr(message, name) for name in more}

    if any(message.steps for message in messages):
        columns = [*columns[:-1], STEPS, columns[-1]]
    print_list(json, messages, as_fields, columns if payload else columns[:-1], empty=empty, limit=limit)


def fields(message: StoredMessage[Any], payload: bool) -> dict[str, Any]:
    """Return a message for JSON. The payload stays a text, so that not even the digits of a number change."""
    names = (
        "seq", "group_id", "priority", "attempts", "rank", "published_at", "due_at", "expires_at", "headers", "key",
        "error",
    )  # fmt: skip
    values: dict[str, Any] = {name: getattr(message, name) for name in names}
    values["bytes"] = len(message.raw.encode())
    values["steps"] = {
        step.name: {"done_at": step.done_at} | ({"result": step.result} if payload else {})
        for step in message.steps.values()
    }
    return values | {"raw": message.raw} if payload else values
