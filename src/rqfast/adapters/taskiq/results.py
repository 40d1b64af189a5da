"""The result backend."""

from __future__ import annotations

import os
import time
from datetime import timedelta
from functools import cached_property
from typing import Any, Unpack

from pydantic import ConfigDict, TypeAdapter
from taskiq import (
    AsyncResultBackend,
    TaskiqResult,
)
from taskiq.abc.serializer import TaskiqSerializer
from taskiq.depends.progress_tracker import TaskProgress
from taskiq.serializers import JSONSerializer

from ...arguments import validation
from ...messages import Duration
from ...sql.task_results import RESULT, RESULTS_TABLE_EXISTS, save_result
from ...transport.aio import AsyncTransport
from ...transport.connect import connect_async
from ...transport.types import ConnectOptions
from ...transport.user_sql import Database
from ..results import prepare_table, result_text, unsavable
from ..values import refuse_losses
from .messages import to_bytes, to_json

# The models of taskiq would turn NaN and infinity into None.
_WITH_NAN: TypeAdapter[Any] = TypeAdapter(Any, config=ConfigDict(ser_json_inf_nan="constants"))


class RqfastResults(AsyncResultBackend[Any]):
    """Keeps the results of tasks in a table of the database, where any process can read them.

    Args:
        url: where the table is. See `connect`.
        keep: how long results are kept, in seconds or as a timedelta. Saving a result deletes some whose time is over.
        serializer: converts results to bytes and back. Defaults to JSON.
        **options: the options of `connect`.

    Raises:
        ConfigError: the URL is missing or invalid.

    Example:
        >>> broker = RqfastBroker("queue.db").with_result_backend(RqfastResults("queue.db", keep=3600))
        >>> task = await add.kiq(2, 3)
        >>> (await task.wait_result(timeout=60)).return_value
        5
    """

    def __init__(
        self,
        url: str | os.PathLike[str] | None = None,
        *,
        keep: Duration = timedelta(days=7),
        serializer: TaskiqSerializer | None = None,
        **options: Unpack[ConnectOptions],
    ) -> None:
        self._connection = connect_async(url, **options)
        self._keep = validation.seconds(keep, "keep", positive=True)
        self._serializer = serializer or JSONSerializer()
        self._has_table = self._is_prepared = False

    @cached_property
    def _queue(self) -> AsyncTransport[Any]:
        return self._connection.make()

    async def startup(self) -> None:
        """Create the table. Saving also does, because `run_receiver_task` does not call this."""
        if not self._is_prepared:
            await prepare_table(Database(self._queue))
            self._is_prepared = True

    async def shutdown(self) -> None:
        """Close the connection."""
        self._has_table = self._is_prepared = False
        if "_queue" in vars(self):
            await vars(self).pop("_queue").close()

    async def set_result(self, task_id: str, result: TaskiqResult[Any]) -> None:
        """Save the result of a task.

        Raises:
            TypeError, ValueError: the result cannot be converted, or is too large. This error is saved instead.
        """
        try:
            text = self._to_text(result, "return_value")
        except Exception as error:
            refusal = unsavable(error)
            await self._save(task_id, self._to_text(failure(refusal), "return_value"))
            raise refusal from error
        await self._save(task_id, text)

    async def is_result_ready(self, task_id: str) -> bool:
        """Return whether the task has ended."""
        return await self._load(task_id) is not None

    async def get_result(self, task_id: str, with_logs: bool = False) -> TaskiqResult[Any]:
        """Return the result of a task.

        Raises:
            LookupError: the task has not ended, or its result was removed.
        """
        found = await self._load(task_id)
        if found is None:
            raise LookupError(f"there is no result of task {task_id}; it has not ended, or ended too long ago")
        return TaskiqResult[Any].model_validate(found)

    async def set_progress(self, task_id: str, progress: TaskProgress[Any]) -> None:
        """Save what a task reports about its progress."""
        await self._save(f"{task_id}/progress", self._to_text(progress, "meta"))

    async def get_progress(self, task_id: str) -> TaskProgress[Any] | None:
        """Return what a task has reported last, or None."""
        found = await self._load(f"{task_id}/progress")
        return None if found is None else TaskProgress[Any].model_validate(found)

    def _to_text(self, model: TaskiqResult[Any] | TaskProgress[Any], field: str) -> str:
        """Encode a model. `field` has the value of the task."""
        value = getattr(model, field)
        data = self._serializer.dumpb(
            {**model.model_dump(mode="json", exclude={field}), field: _WITH_NAN.dump_python(value, mode="json")}
        )
        text = result_text(to_json(data))
        refuse_losses(value, self._serializer.loadb(data)[field], field)
        return text

    async def _save(self, name: str, text: str) -> None:
        await self.startup()
        await self._queue.worker_api.run(save_result(name, text, time.time(), self._keep))

    async def _load(self, name: str) -> Any:
        database = Database(self._queue)
        self._has_table = self._has_table or bool((await database.query(RESULTS_TABLE_EXISTS))[0][0])
        rows = await database.query(RESULT, name) if self._has_table else []
        return self._serializer.loadb(to_bytes(rows[0][0])) if rows else None


def failure(error: Exception) -> TaskiqResult[Any]:
    return TaskiqResult(is_err=True, return_value=None, execution_time=0, error=error)
