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
from ...sql.task_results import save_result
from ...texts.text import describe_exception
from ...worker.context import Context
from ...worker.outcomes import Ack, Dead, Outcome, Retry, RetryAfter
from ...worker.subscription import Subscription
from ...worker.worker import Worker
from ..results import prepare_table, result_text, unsavable
from ..values import refuse_losses
from .backend import RqfastBackend
from .priorities import band_of
from .record import find_task, result_of, worker_ids

# A longer traceback loses its middle, so that the result can be saved.
MAX_TRACEBACK = 1 << 20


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
        backends = [backend, *task_backends.all()]
        self._longest_keep = max(one.keep_results for one in backends if isinstance(one, RqfastBackend))
        options = {"create": True, **backend.connect_options, **backend.worker_options}
        # The backend creates its queue, also one that `prefix` names. A worker with that option would not.
        options["queue"] = queue_of(options.get("queue"), options.pop("prefix", None))
        self.worker = Worker(options.pop("url"), name="django", **options)
        self.worker.on_startup(prepare_table)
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
        try:
            task = find_task(record, self._backend.alias)
        except Exception as error:
            limit = self._backend.max_attempts
            if limit is None or ctx.attempt < limit:
                raise  # A worker with newer code may have the task. The subscription retries it with back-off.
            return self._fail(record, None, error)
        try:
            result = result_of(record, task)
            task_started.send_robust(type(self._backend), task_result=result)
            context = [TaskContext(task_result=result)] if task.takes_context else []
            value = task.call(*context, *result.args, **result.kwargs)
        except (Retry, RetryAfter) as outcome:
            return outcome
        except BaseException as error:
            return self._fail(record, task, error)
        return self._succeed(record, task, value)

    def _succeed(self, record: dict[str, Any], task: Any, value: Any) -> Outcome:
        try:
            done = _finished(record, TaskResultStatus.SUCCESSFUL, return_value=normalize_json(value))
            text = _to_text(done)
            refuse_losses(value, json.loads(text)["return_value"], "return_value")
        except Exception as error:
            # A retry would only run the task again.
            return self._fail(record, task, unsavable(error))
        self._report(done, task)
        return Ack(with_statements=self._save(done, text))

    def _fail(self, record: dict[str, Any], task: Any, error: BaseException) -> Dead:
        kind, traceback = type(error), "".join(format_exception(error))
        if len(traceback) > MAX_TRACEBACK:
            traceback = f"{traceback[: MAX_TRACEBACK // 2]}\n..\n{traceback[-MAX_TRACEBACK // 2 :]}"
        failure = {"exception_class_path": f"{kind.__module__}.{kind.__qualname__}", "traceback": traceback}
        failed = _finished(record, TaskResultStatus.FAILED, errors=[failure])
        self._report(failed, task)
        try:
            statements = self._save(failed, _to_text(failed))
        except ValueError:
            statements = []  # The arguments leave no room. `get_result` reads the dead letter instead.
        dead = Dead("the task failed", with_statements=statements)
        dead.error = describe_exception(error)
        return dead

    def _report(self, record: dict[str, Any], task: Any) -> None:
        if task is not None:
            task_finished.send_robust(type(self._backend), task_result=result_of(record, task))

    def _save(self, record: dict[str, Any], text: str) -> list[list[Any]]:
        return save_result(record["id"], text, record["finished_at"], self._backend.keep_results, self._longest_keep)


def _finished(record: dict[str, Any], status: TaskResultStatus, **fields: Any) -> dict[str, Any]:
    return {**record, "status": status, "finished_at": time.time(), **fields}


def _to_text(record: dict[str, Any]) -> str:
    """Encode a record. The module json also keeps NaN and infinity, and reads the escape of a lone surrogate."""
    text = json.dumps(record, ensure_ascii=False, separators=(",", ":"))
    return result_text(text.encode(errors="backslashreplace"))
