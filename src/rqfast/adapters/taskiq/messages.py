"""Converts taskiq's messages and their labels to the messages of the queue."""

from __future__ import annotations

from base64 import b64decode, b64encode
from typing import Any

from taskiq import (
    AsyncBroker,
    BrokerMessage,
    SmartRetryMiddleware,
)

from ...arguments import validation
from ...messages import Message


def for_queue(broker: AsyncBroker, message: BrokerMessage) -> Message:
    """Return the message of a task with the options that its labels ask for."""
    labels = message.labels
    return Message(
        group_of(message.task_name, message.task_id, labels),
        to_json(message.message),
        priority_of(labels),
        delay=delay_of(broker, message),
        expires=expires_of(labels),
        key=labels.get("schedule_id", message.task_id),
    )


def label_of(labels: dict[str, Any], name: str) -> str | None:
    """Return the text of a label, or None if it is not set. taskiq sends the value None as "None"."""
    text = str(labels.get(name))
    return None if text in ("None", "") else text


def priority_of(labels: dict[str, Any]) -> int:
    return validation.priority(int(label_of(labels, "priority") or 0))


def delay_of(broker: AsyncBroker, message: BrokerMessage) -> float:
    """Return how long a message waits. For `SmartRetryMiddleware`, the label `delay` is the time between attempts."""
    delay = validation.seconds(float(label_of(message.labels, "delay") or 0), "delay")
    middlewares = [one for one in broker.middlewares if isinstance(one, SmartRetryMiddleware)]
    if not delay or not middlewares or is_retry(message.labels):
        return delay
    task = broker.formatter.loads(message.message)
    task.parse_labels()
    return 0.0 if any(one.is_retry_on_error(task) for one in middlewares) else delay


def is_retry(labels: dict[str, Any]) -> bool:
    """Return whether a middleware or `Context.requeue` has sent a task again."""
    return "_retries" in labels or "X-Taskiq-requeue" in labels


def expires_of(labels: dict[str, Any]) -> float | None:
    text = label_of(labels, "expires")
    return None if text is None else validation.seconds(float(text), "expires", positive=True)


def group_of(task: str, own: str, labels: dict[str, Any]) -> str:
    """Return the group that the label names, or one that no other message has. Its prefix can have a limit."""
    return label_of(labels, "group") or f"{task}/{own}"


def to_json(message: bytes) -> bytes:
    """Return JSON text. taskiq's JSON objects stay as they are, and other formats become a string."""
    return message if message.startswith(b"{") else b'"%s"' % b64encode(message)


def to_bytes(text: str) -> bytes:
    return text.encode() if text.startswith("{") else b64decode(text[1:-1])
