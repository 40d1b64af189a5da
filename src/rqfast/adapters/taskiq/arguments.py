"""Refuses the arguments that taskiq would damage when it encodes a task."""

from __future__ import annotations

from contextvars import ContextVar
from typing import Any, NamedTuple

from taskiq import BrokerMessage, TaskiqMessage, TaskiqMiddleware
from taskiq.formatters.proxy_formatter import ProxyFormatter

from ..values import refuse_losses


class _Running(NamedTuple):
    """The message of the running task, and its arguments from before taskiq converted them to the declared types."""

    message: TaskiqMessage
    received: dict[str, Any]


_running: ContextVar[_Running | None] = ContextVar("rqfast.taskiq.running", default=None)


class KeepArguments(TaskiqMiddleware):
    """Remembers the arguments of a task as they have arrived, for its retry."""

    def pre_execute(self, message: TaskiqMessage) -> TaskiqMessage:
        _running.set(_Running(message, {"args": list(message.args), "kwargs": dict(message.kwargs)}))
        return message


class CheckingFormatter(ProxyFormatter):
    """taskiq's default formatter, with a check of the arguments."""

    def dumps(self, message: TaskiqMessage) -> BrokerMessage:
        """Encode a message.

        Raises:
            ValueError: an argument would not arrive as it is.
        """
        running = _running.get()
        if running and (running.message.task_id, running.message.task_name) == (message.task_id, message.task_name):
            data = _dump_retry(message, running)
        else:
            data = _checked_dump(message)
        encoded = self.broker.serializer.dumpb(data)
        return BrokerMessage(
            task_id=message.task_id, task_name=message.task_name, message=encoded, labels=message.labels
        )


def _dump_retry(message: TaskiqMessage, running: _Running) -> dict[str, Any]:
    """Dump a retry. It has the converted arguments, such as a SecretStr that has arrived as a text."""
    try:
        _checked_dump(running.message)  # The kicker of the retry has already masked the secrets in models.
        return _checked_dump(message)
    except ValueError:
        return _checked_dump(message.model_copy(update=running.received))


def _checked_dump(message: TaskiqMessage) -> dict[str, Any]:
    data = message.model_dump(mode="json")
    refuse_losses(message.args, data["args"], "args")
    refuse_losses(message.kwargs, data["kwargs"], "kwargs")
    return data
