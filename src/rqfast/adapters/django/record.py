"""Converts what the database stores about a task to Django's classes.

A record is a dict of JSON values. `RqfastBackend.enqueue` publishes the first fields, and the worker adds the others.
"""

from datetime import UTC, datetime
from typing import Any

from django.conf import settings
from django.tasks import Task, TaskResult, TaskResultStatus
from django.tasks.base import TaskError
from django.utils import timezone
from django.utils.module_loading import import_string


def find_task(record: dict[str, Any], backend: str) -> Task:
    """Return the task of a record.

    Raises:
        ImportError: it does not exist in this program.
    """
    path = record["task"]
    try:
        found = import_string(path)
    except ImportError as error:
        raise ImportError(f"there is no task {path}; does this process run older or newer code?") from error
    if not isinstance(found, Task):
        raise ImportError(f"{path} is not a task; does it have the decorator @task?")
    return found.using(
        backend=backend,
        queue_name=record["queue_name"],
        priority=record["priority"],
        run_after=_time(record.get("run_after")),
    )


def result_of(record: dict[str, Any], task: Task) -> TaskResult:
    """Convert a record to a `TaskResult`."""
    result = TaskResult(
        task=task,
        id=record["id"],
        status=TaskResultStatus(record.get("status", TaskResultStatus.READY)),
        enqueued_at=_time(record.get("enqueued_at")),
        started_at=_time(record.get("started_at")),
        last_attempted_at=_time(record.get("started_at")),
        finished_at=_time(record.get("finished_at")),
        args=record["args"],
        kwargs=record["kwargs"],
        backend=task.backend,
        errors=[TaskError(**error) for error in record.get("errors", ())],
        worker_ids=record.get("worker_ids", []),
    )
    # Django has no other way to set it.
    object.__setattr__(result, "_return_value", record.get("return_value"))
    return result


def worker_ids(attempts: int, last: str | None = None) -> list[str]:
    """Return one name for each attempt. Only the last one is known."""
    return [*[""] * (attempts - 1), last or ""] if attempts else []


def _time(seconds: float | None) -> datetime | None:
    """Convert seconds since 1970 to a time as Django's settings want it."""
    if seconds is None:
        return None
    moment = datetime.fromtimestamp(seconds, UTC)
    return moment if settings.USE_TZ else timezone.make_naive(moment)
