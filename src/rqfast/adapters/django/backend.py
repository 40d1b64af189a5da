"""The backend: publishes tasks and reads their results."""

import json
import os
import re
import threading
import time
import uuid
import zlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Any

from django.core import checks
from django.db import connections
from django.db.backends.signals import connection_created
from django.tasks import Task, TaskResult, TaskResultStatus, task_backends
from django.tasks.backends.base import BaseTaskBackend
from django.tasks.exceptions import TaskResultDoesNotExist
from django.tasks.signals import task_enqueued

from ..._core import unpack_event
from ...arguments import validation
from ...arguments.database_url import URL_VARIABLE, parse_database_url, sqlite_path
from ...errors import InvalidMessage
from ...messages import NOT_TRIED_AGAIN, FoundMessage
from ...sql.names import queue_of, table_names
from ...sql.task_results import KEEP_RESULTS, RESULT, RESULTS_TABLE_EXISTS, waiting_task
from ...texts.redaction import redact_options, redact_url
from ...transport.connect import connect
from ...transport.sync import Transport
from ...transport.user_sql import Database
from ..timed_tasks import RUN_AFTER, follow_earlier_tasks
from ..values import refuse_losses
from .priorities import LAST_RANK, band_of, rank_of
from .record import find_task, result_of, worker_ids

# These options belong to the worker. The others are those of `connect`.
WORKER_OPTIONS = ("concurrency", "grace", "visibility")
MAX_ATTEMPTS = 10

# Each open queue with its options. These may not hash, as a list of hooks.
_open: list[tuple[dict[str, Any], Transport[Any]]] = []
# Per process, because a thread of the parent may have held its lock at a fork.
_locks: dict[int, threading.Lock] = {}


@dataclass(frozen=True, slots=True, kw_only=True)
class RqfastTask(Task):
    """A task that can have a group. `@task` creates one if its backend is an `RqfastBackend`.

    Attributes:
        group: tasks of the same group run one after the other, in the order in which they were enqueued. It is a name,
            or a function that takes the arguments of the task and returns the name. By default, each run of a task has
            a group of its own, so that all can run at once.
    """

    group: str | Callable[..., str] | None = None

    def using(self, *, group: str | Callable[..., str] | None = None, **changes: Any) -> RqfastTask:
        """Return a copy of the task with another group, or with other values of Django's own attributes.

        Example:
            >>> ship.using(group="customer-7", priority=10).enqueue(order=1)
        """
        changed: RqfastTask = Task.using(self, **changes)
        return changed if group is None else replace(changed, group=group)


class RqfastBackend(BaseTaskBackend):
    """Runs Django's tasks on a queue. The setting `TASKS` selects it.

    `OPTIONS` can have

    - `url`: the database, as in `connect`. By default RQFAST_URL.
    - `concurrency`, `visibility` and `grace`, as in `Worker`
    - `max_attempts`: how many attempts a task has, if it asks for retries, or if its workers die or do not know it.
      By default 10.
    - `keep_results`: how long results are kept, in seconds. By default a week.
    - the other options of `connect`, such as `queue`

    Example:
        >>> TASKS = {"default": {"BACKEND": "rqfast.adapters.django.RqfastBackend", "OPTIONS": {"url": "queue.db"}}}
    """

    task_class = RqfastTask
    supports_defer = True
    supports_async_task = True
    supports_get_result = True
    supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        options = redact_options({"url": None, **self.options})
        options["url"] = redact_url(options["url"])
        self.keep_results = validation.option_seconds(options.pop("keep_results", KEEP_RESULTS), "keep_results")
        self.max_attempts = options.pop("max_attempts", MAX_ATTEMPTS)
        self.worker_options: dict[str, Any] = {name: options.pop(name) for name in WORKER_OPTIONS if name in options}
        self._given: dict[str, Any] = options

    @cached_property
    def connect_options(self) -> dict[str, Any]:
        """The options of `connect`. An alias that would share the queue of another one gets its own."""
        if self._first_in_queue() is self:
            return self._given
        name = "_".join(filter(None, (self._given.get("queue"), self.alias)))
        if not re.fullmatch("[a-z][a-z0-9_]{0,23}", name):
            name = f"tasks_{zlib.crc32(name.encode()):08x}"
        return {**self._given, "queue": name, "prefix": None}

    def _first_in_queue(self) -> RqfastBackend:
        """Of the backends whose settings name the same queue, return "default", else the first."""
        for alias in sorted(task_backends.settings, key=lambda alias: alias != "default"):
            if alias == self.alias:
                break
            other = task_backends[alias]
            if isinstance(other, RqfastBackend) and other._place() == self._place():
                return other
        return self

    def _place(self) -> tuple[object, ...]:
        return self._file() or self._url(), self._given.get("queue"), self._given.get("prefix")

    def _url(self) -> Any:
        return self._given["url"] or os.environ.get(URL_VARIABLE)

    def _file(self) -> Path | None:
        url = self._url()
        # Commands such as `migrate` also run where the queue has no URL.
        return None if not url or parse_database_url(url).is_rqlite else Path(sqlite_path(url)).resolve()

    @property
    def transport(self) -> Transport[Any]:
        """The open queue. Django makes a backend for each thread, and all of them share it."""
        wanted = self.connect_options
        with _locks.setdefault(os.getpid(), threading.Lock()):
            if all(options != wanted for options, _ in _open):
                _open.append((wanted, connect(**wanted)))
            return next(queue for options, queue in _open if options == wanted)

    def check(self, **_: Any) -> list[checks.CheckMessage]:
        """Warn of settings with which transactions fail. `manage.py check` calls this."""
        return [
            checks.Warning(
                f"The tasks of {self.alias!r} are in the file of the database {one.alias!r}. While a worker runs, "
                "transactions that read and then write fail with 'database is locked'.",
                hint=f'Add "transaction_mode": "IMMEDIATE" to the OPTIONS of DATABASES["{one.alias}"].',
                id="rqfast.W001",
            )
            for one in connections.all()
            if self.is_in(one)
            and str(one.settings_dict["OPTIONS"].get("transaction_mode")).upper() not in ("IMMEDIATE", "EXCLUSIVE")
        ]

    def enqueue(self, task: Task, args: Sequence[Any], kwargs: dict[str, Any]) -> TaskResult:
        """Publish a task. `Task.enqueue` calls this.

        If the queue is in Django's own SQLite database, the task is part of the open transaction.

        Raises:
            InvalidTask, TypeError, ValueError: the task or an argument is wrong. Nothing was published.
            Unavailable: the queue did not answer. Nothing was published.
        """
        self.validate_task(task)
        task_id = uuid.uuid4().hex
        run_after = None if task.run_after is None else task.run_after.timestamp()
        record = {
            "id": task_id,
            "task": task.module_path,
            "args": args,
            "kwargs": kwargs,
            "queue_name": task.queue_name,
            "priority": task.priority,
            "enqueued_at": time.time(),
            "run_after": run_after,
        }
        result = result_of(record, task)
        event = _to_json(record, result)
        group = getattr(task, "group", None)
        if callable(group):
            group = group(*args, **kwargs)
        self._publish(record, event, group)
        task_enqueued.send(type(self), task_result=result)
        return result

    def _publish(self, record: dict[str, Any], event: bytes, group: str | None) -> None:
        task_id, priority, run_after = record["id"], record["priority"], record["run_after"]
        group_id = f"{record['queue_name']}/{task_id if group is None else group}"
        transport = self.transport
        headers, statements = None, []
        if group is not None and run_after is not None:
            headers = {RUN_AFTER: run_after}
            statements = [follow_earlier_tasks(self._queue(), group_id, task_id, LAST_RANK)]
        # Another connection would wait for the end of this transaction in vain.
        connection = self._transaction()
        delay = 0.0 if run_after is None else max(0.0, run_after - time.time())
        transport.publish(
            group_id,
            event,
            band_of(priority),
            rank=rank_of(priority, delay),
            delay=delay,
            headers=headers,
            key=task_id,
            with_statements=statements if connection is None else (),
            connection=connection,
        )
        if connection is not None:
            for sql, *parameters in statements:
                connection.execute(sql, parameters)

    def _queue(self) -> str | None:
        return queue_of(self.connect_options.get("queue"), self.connect_options.get("prefix"))

    def is_in(self, connection: Any) -> bool:
        """Return whether the queue is in the SQLite file of one of Django's connections."""
        return connection.vendor == "sqlite" and Path(connection.settings_dict["NAME"]).resolve() == self._file()

    def _transaction(self) -> Any:
        """Return the sqlite3 connection of this thread that has an open transaction in the queue's file, or None."""
        for one in connections.all(initialized_only=True):
            if one.connection is not None and not one.get_autocommit() and self.is_in(one):
                return one.connection
        return None

    def get_result(self, result_id: str) -> TaskResult:
        """Return the state of a task, and what it has returned. `Task.get_result` calls this.

        Raises:
            TaskResultDoesNotExist: no task has this id, or its result is no longer kept.
            ImportError: the task is not in this program.
        """
        try:
            found = self.transport.find(result_id, limit=1)
        except InvalidMessage:
            raise TaskResultDoesNotExist(result_id) from None
        if found and found[0].state not in ("dead", "deleted", "done"):
            return self._result(_waiting(found[0]))
        # The result was committed when the task left the queue, so it must be read after that.
        database = Database(self.transport)
        if database.query(RESULTS_TABLE_EXISTS)[0][0]:
            for (saved,) in database.query(RESULT, result_id):
                return self._result(json.loads(saved))
        if found and found[0].state == "dead":
            return self._result(_given_up(found[0]))
        if (connection := self._transaction()) is not None:
            names = table_names(self._queue())
            query = waiting_task(names["messages"], names["places"])
            for (event,) in connection.execute(query, [result_id]).fetchall():
                return self._result(json.loads(unpack_event(event)))
        raise TaskResultDoesNotExist(result_id)

    def _result(self, record: dict[str, Any]) -> TaskResult:
        return result_of(record, find_task(record, self.alias))


def open_queue(connection: Any, **_: Any) -> None:
    """Open the queue in Django's own file before a transaction begins there. Opening it writes."""
    for alias in task_backends.settings:
        backend = task_backends[alias]
        if isinstance(backend, RqfastBackend) and backend.is_in(connection):
            backend.transport  # noqa: B018


connection_created.connect(open_queue)


def _to_json(record: dict[str, Any], result: TaskResult) -> bytes:
    """Encode as Django documents it, with the module json. So a key that is a number becomes text."""
    arguments = {"args": result.args, "kwargs": result.kwargs}
    text = json.dumps(record | arguments, ensure_ascii=False, separators=(",", ":"))
    stored = json.loads(text, parse_constant=lambda _: None)
    for name in arguments:
        refuse_losses(record[name], stored[name], name)
    try:
        return text.encode()
    except UnicodeEncodeError:
        raise ValueError(f"an argument of {record['task']} has a lone surrogate; pass only valid Unicode") from None


def _waiting(message: FoundMessage[Any]) -> dict[str, Any]:
    """Return the record of a task that is still in the queue."""
    running = message.state == "running"
    return {
        **message.event,
        "status": TaskResultStatus.RUNNING if running else TaskResultStatus.READY,
        "worker_ids": worker_ids(message.attempts, message.worker_id),
    }


def _given_up(message: FoundMessage[Any]) -> dict[str, Any]:
    """Return the record of a task that became a dead letter without a result, for example because it has expired."""
    reason = ": ".join(filter(None, (message.reason, message.error)))
    # Django counts how often the task was started, and the queue how often it was claimed.
    starts = message.attempts - 1 if reason.endswith(NOT_TRIED_AGAIN) else message.attempts
    return {
        **message.event,
        "status": TaskResultStatus.FAILED,
        "finished_at": message.done_at,
        "worker_ids": worker_ids(starts),
        "errors": [{"exception_class_path": "rqfast.Dead", "traceback": reason}],
    }
