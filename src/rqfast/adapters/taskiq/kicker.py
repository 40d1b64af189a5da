"""Keeps what taskiq would lose before a task reaches the broker or a schedule source."""

from __future__ import annotations

import copy
import uuid
from collections.abc import Awaitable
from contextvars import ContextVar
from typing import Any

from taskiq import (
    AsyncTaskiqDecoratedTask,
    TaskiqMessage,
    TaskiqMiddleware,
)
from taskiq.abc.broker import default_id_generator
from taskiq.kicker import AsyncKicker

from ..values import refuse_losses

# taskiq turns labels into text before it calls a schedule source. This has the task id and the original labels of the
# kicker that is scheduling, or else of the running task, which a middleware may schedule again.
original_labels: ContextVar[tuple[str | None, dict[str, Any]]] = ContextVar("rqfast.taskiq.labels")


class KeepLabels(TaskiqMiddleware):
    """Keeps the types of labels for a retry that goes through a schedule source."""

    def pre_execute(self, message: TaskiqMessage) -> TaskiqMessage:
        original_labels.set((message.task_id, message.labels))
        return message


class _Kicker(AsyncKicker[..., Any]):
    """A kicker that checks its arguments, and keeps the types of its labels when it schedules a task."""

    async def schedule_by_cron(self, /, *args: Any, **kwargs: Any) -> Any:
        return await self._with_original_labels(AsyncKicker.schedule_by_cron(self._with_id(), *args, **kwargs))

    async def schedule_by_interval(self, /, *args: Any, **kwargs: Any) -> Any:
        return await self._with_original_labels(AsyncKicker.schedule_by_interval(self._with_id(), *args, **kwargs))

    async def schedule_by_time(self, /, *args: Any, **kwargs: Any) -> Any:
        return await self._with_original_labels(super().schedule_by_time(*args, **kwargs))

    def _prepare_message(self, /, *args: Any, **kwargs: Any) -> TaskiqMessage:
        """Check the models among the arguments. The formatter only sees what this makes of them."""
        message = super()._prepare_message(*args, **kwargs)
        refuse_losses(args, message.args, "args")
        refuse_losses(kwargs, message.kwargs, "kwargs")
        return message

    def _with_id(self) -> AsyncKicker[..., Any]:
        """Schedules that are due together run in the order of their ids. So choose rising ones, not random ones."""
        if self.custom_schedule_id is not None or self.broker.id_generator is not default_id_generator:
            return self
        return copy.copy(self).with_schedule_id(uuid.uuid7().hex)

    async def _with_original_labels(self, scheduling: Awaitable[Any]) -> Any:
        token = original_labels.set((self.custom_task_id, self.labels))
        try:
            return await scheduling
        finally:
            original_labels.reset(token)


class DecoratedTask(AsyncTaskiqDecoratedTask[Any, Any]):
    """A task whose kicker is a `_Kicker`."""

    def kicker(self) -> _Kicker:
        return _Kicker(self.task_name, self.broker, dict(self.labels), self.return_type)
