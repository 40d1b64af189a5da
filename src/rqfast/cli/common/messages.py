"""Print stored messages as a table or as JSON."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from ...messages import FoundMessage, StoredMessage
from .console import Column, print_list

# Only shown if a message has some.
STEPS = Column("finished steps", lambda message: ", ".join(message.steps), narrow="fold")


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
    """Return a message for JSON. The payload stays a text, so that not even the digits of a number change.

    Without `payload`, it has neither the values of headers nor the results of steps. They can be secret too.
    """
    names = ("seq", "group_id", "priority", "attempts", "rank", "published_at", "due_at", "expires_at", "key", "error")
    values: dict[str, Any] = {name: getattr(message, name) for name in names}
    values["header_names"] = list(message.headers)
    values["bytes"] = len(message.raw.encode())
    values["steps"] = {
        step.name: {"done_at": step.done_at} | ({"result": step.result} if payload else {})
        for step in message.steps.values()
    }
    return values | {"headers": message.headers, "raw": message.raw} if payload else values


def describe_state(message: FoundMessage[Any]) -> str:
    """Return the state of a message for a table."""
    if message.moved_to is not None:
        return f"{message.state}, moved to {message.moved_to}"
    if message.sleeping:
        return "sleeping"
    return message.state if message.limited_by is None else f"{message.state} by the limit {message.limited_by}*"
