"""Runs tasks in a `Worker`.

`rqfast work rqfast.adapters.django.worker:default` runs the tasks of the backend "default". `manage.py rqfast_worker`
does the same.
"""

from __future__ import annotations

import json
import time
from traceback import format_exception
from typing import Any

import django
from django.apps import apps
from django.db import close_old_connections
from django.tasks import TaskContext, TaskResultStatus, task_backends
from django.tasks.signals import task_finished, task_started
from django.utils.json import normalize_json

from ...errors import ConfigError
from ...sql.names import queue_of
from ...sql.task_results import RESULTS_TABLE, save_result
from ...texts.text import describe_exception
from ...transport.user_sql import Database
from ...worker.context import Context
from ...worker.outcomes import Ack, Dead, Outcome, Retry, RetryAfter
from ...worker.subscription import Subscription
from ...worker.worker import Worker
from .backend import RqfastBackend
from .priorities import band_of
from .record import find_task, result_of, worker_ids


def __getattr__(alias: str) -> Worker:
    """Return the worker of a backend in the setting `TASKS`, by its alias."""
    if alias.startswith("__"):
        raise AttributeError(alias)
    if not apps.ready:
        django.setup()
    backend = task_backends[alias] if alias in task_backends.settings else None
    if not isinstance(backend, RqfastBackend):
        raise ConfigError(
            f"the setting TASKS must have {alias!r} with the BACKEND rqfast.adapters.django.RqfastBackend"
        )
    return TaskRunner(backend).worker


class TaskRunner:
    """Runs the tasks of one backend.

    Attributes:
        worker: claims the tasks. It has places of its own for tasks with a positive priority, so that these never wait
            for the others.
    """

    def __init__(self, backend: RqfastBackend) -> None:
        self._backend = backend
        options = {"create": True, **backend.connect_options, **backend.worker_options}
        # The backend creates its queue, also one that `prefix` names. A worker with that option would not.
        options["queue"] = queue_of(options.get("queue"), options.pop("prefix", None))
        self.worker = Worker(options.pop("url"), name="django", **options)
        self.worker.on_startup(_create_table)
        for name, band in (("tasks", 0), ("urgent tasks", band_of(1))):
            tasks = Subscription(
                None, self.run, name=name, min_priority=band, max_attempts=backend.max_attempts, dead_letter=True
            )
            tasks.highest_first = True
            self.worker.add(tasks)

    def run(self, event: dict[str, Any], ctx: Context) -> Outcome:
        """Run a task in this thread."""
        close_old_connections()
        try:
            return self._run(event, ctx)
        finally:
            close_old_connections()

    def _run(self, event: dict[str, Any], ctx: Context) -> Outcome:
        record = {
            **event,
            "status": TaskResultStatus.RUNNING,
            "started_at": time.time(),
            "worker_ids": worker_ids(ctx.attempt, self.worker.worker_id),
        }
        task = None
        try:
            task = find_task(record, self._backend.alias)
            result = result_of(record, task)
            task_started.send_robust(type(self._backend), task_result=result)
            context = [TaskContext(task_result=result)] if task.takes_context else []
            value = normalize_json(task.call(*context, *result.args, **result.kwargs))
        except (Retry, RetryAfter) as outcome:
            return outcome
        except BaseException as error:
            kind = type(error)
            failure = {
                "exception_class_path": f"{kind.__module__}.{kind.__qualname__}",
                "traceback": "".join(format_exception(error)),
            }
            dead = Dead("the task failed", with_statements=self._finish(record, task, errors=[failure]))
            dead.error = describe_exception(error)
            return dead
        return Ack(with_statements=self._finish(record, task, return_value=value))

    def _finish(self, record: dict[str, Any], task: Any, **changes: Any) -> list[list[Any]]:
        """Report the end of a task, and return the statements that save its result."""
        now = time.time()
        status = TaskResultStatus.FAILED if "errors" in changes else TaskResultStatus.SUCCESSFUL
        record = {**record, "status": status, "finished_at": now, **changes}
        if task is not None:
            task_finished.send_robust(type(self._backend), task_result=result_of(record, task))
        return save_result(record["id"], json.dumps(record), now, self._backend.keep_results)


async def _create_table(database: Database) -> None:
    await database.execute(RESULTS_TABLE)
