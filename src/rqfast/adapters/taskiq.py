"""A broker, a result backend and a schedule source for taskiq.

>>> broker = RqfastBroker("queue.db").with_result_backend(RqfastResults("queue.db"))
"""

from __future__ import annotations

import asyncio
import logging
import math
import os
import threading
import time
import weakref
from base64 import b64decode, b64encode
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from functools import cached_property, partial
from typing import Any, Unpack

try:
    from taskiq import (
        AckableMessage,
        AsyncBroker,
        AsyncResultBackend,
        BrokerMessage,
        ScheduledTask,
        ScheduleSource,
        TaskiqEvents,
        TaskiqMessage,
        TaskiqMiddleware,
        TaskiqResult,
    )
    from taskiq.abc.serializer import TaskiqSerializer
    from taskiq.depends.progress_tracker import TaskProgress
    from taskiq.labels import prepare_label
    from taskiq.schedule_sources import LabelScheduleSource
    from taskiq.serializers import JSONSerializer
except ModuleNotFoundError as _error:
    if (_error.name or "").partition(".")[0] != "taskiq":
        raise
    raise ModuleNotFoundError(
        "rqfast.adapters.taskiq needs taskiq: pip install '.[taskiq]' in rqfast's clone", name=_error.name
    ) from None

from .. import validation
from .._core import Lease
from ..errors import OutcomeUnknown, RqfastError, Unavailable
from ..messages import Duration
from ..redaction import redact_options, redact_url
from ..schedules import Rule
from ..sql.task_results import RESULT, RESULTS_TABLE, RESULTS_TABLE_EXISTS, save_result
from ..transport.aio import AsyncTransport
from ..transport.connect import connect, connect_async
from ..transport.sync import Transport
from ..transport.types import ConnectOptions
from ..transport.user_sql import Database
from ..worker.outages import OutageLog
from ..worker.schedules import Schedule, store_schedules

__all__ = ["RqfastBroker", "RqfastResults", "RqfastSchedules"]

log: logging.Logger = logging.getLogger("rqfast.taskiq")

# Leases are checked this often during their length, and extended when half of it is over.
CHECKS_PER_LEASE = 10
# How long a worker sleeps after a failed claim, in seconds. The claim itself has already retried.
RETRY_DELAY = 1.0
# How long a stopping worker waits for its thread, in seconds.
STOP_TIMEOUT = 2.0
# The owner of the schedules that tasks declare with a label.
DECLARED = "taskiq"


class RqfastBroker(AsyncBroker):
    """Sends the tasks of taskiq through a queue.

    Tasks run in parallel, except those with the same label `group`. These run one at a time, in the order in which they
    were sent. The labels `priority`, `delay` and `expires` are those of `Transport.publish`, with times in seconds.

    Args:
        url: where the queue is. See `connect`.
        visibility: how long the message of a dead worker waits until another one gets it. Running tasks keep theirs.
        min_priority: workers take only groups with this priority or a higher one, 0 to 4.
        **options: the options of `connect`, such as `queue`.

    Raises:
        ConfigError: the URL is missing or invalid.

    Example:
        >>> broker = RqfastBroker("queue.db")
        >>> @broker.task(group="crm")
        ... async def sync(customer: int) -> None: ...
        >>> await sync.kiq(7)
        >>> await sync.kicker().with_labels(group="customer-7", delay=60).kiq(7)
    """

    def __init__(
        self,
        url: str | os.PathLike[str] | None = None,
        *,
        visibility: Duration = 30.0,
        min_priority: int = 0,
        **options: Unpack[ConnectOptions],
    ) -> None:
        super().__init__()
        self._visibility = validation.seconds(visibility, "visibility", positive=True)
        self._min_priority = validation.priority(min_priority, "min_priority")
        url, options = redact_url(url), redact_options({"lost": "warn", **options})
        self._connection = connect_async(url, decode=_to_bytes, **options)
        self._connect = partial(connect, url, **options)
        # The id of the task of each received message. A retry has the same id, and may arrive before the ack.
        self._leases: dict[Lease[bytes], str] = {}
        self._not_started: dict[Lease[bytes], str] = {}
        # What a worker does first. `run_receiver_task` sends no event WORKER_STARTUP.
        self._before_listening: list[Callable[[], Awaitable[None]]] = []
        self._started_as_worker = False
        self._stopping = threading.Event()
        self._extending: threading.Thread | None = None
        self.add_middlewares(_TaskEnds())

    @cached_property
    def queue(self) -> AsyncTransport[bytes]:
        """The queue. It opens at the first call."""
        return self._connection.make()

    async def startup(self) -> None:
        """Open the queue. taskiq's worker and scheduler call this. Other programs should, too."""
        await self.queue.worker_api.opened()
        self._started_as_worker = self.is_worker_process
        await super().startup()

    async def shutdown(self) -> None:
        """Return the messages that were not acknowledged, and close the queue."""
        await super().shutdown()
        self._stopping.set()
        if self._extending is not None:
            await asyncio.to_thread(self._extending.join, STOP_TIMEOUT)
            self._extending = None
        if "queue" in vars(self):
            async with vars(self).pop("queue") as queue:
                await queue.nack_many(list(self._leases), count=False)
                self._leases.clear()
                self._not_started.clear()

    async def kick(self, message: BrokerMessage) -> None:
        """Publish the message of a task."""
        await self._publish(message)

    async def _publish(self, message: BrokerMessage) -> int:
        labels = message.labels
        return await self.queue.publish(
            _group(message.task_name, message.task_id, labels),
            _to_json(message.message),
            int(labels.get("priority", 0)),
            delay=float(labels.get("delay", 0)),
            expires=float(labels["expires"]) if "expires" in labels else None,
            key=labels.get("schedule_id", message.task_id),
        )

    async def listen(self) -> AsyncGenerator[bytes | AckableMessage, None]:
        """Claim messages and yield them, as long as the worker runs."""
        if not self._started_as_worker:
            await self._prepare_worker()
        if self._extending is None:
            self._stopping.clear()
            self._extending = threading.Thread(target=self._extend_leases, name="rqfast: leases", daemon=True)
            self._extending.start()
        outage = OutageLog("taskiq")
        while True:
            try:
                lease = await self.queue.claim(None, self._visibility, self._min_priority, wait=None)
                message = None if lease is None else await self._receive(lease)
            except (Unavailable, OutcomeUnknown) as error:
                outage.log_failure(error)
                await asyncio.sleep(RETRY_DELAY)
                continue
            outage.log_recovery()
            if message is not None:
                yield message

    async def _prepare_worker(self) -> None:
        try:
            for prepare in self._before_listening:
                await prepare()
        except Exception:
            await asyncio.sleep(RETRY_DELAY)  # taskiq logs the error, and listens again at once.
            raise

    async def _receive(self, lease: Lease[bytes]) -> AckableMessage | None:
        """Return a claimed message as taskiq needs it, or None if this worker cannot run its task.

        taskiq itself would log that and acknowledge the message.
        """
        try:
            data = lease.event
            message = self.formatter.loads(data)
            if not message.task_id:
                # It is the run of a schedule. Each attempt gets the same id.
                message.task_id = "{schedule}@{run_at}".format_map(lease.headers)
                data = self.formatter.dumps(message).message
        except Exception as error:
            await self._refuse(lease, f"taskiq cannot read the message: {error}")
            return None
        if self.find_task(message.task_name) is None:
            reason = f"this worker has no task {message.task_name!r}"
            await self.result_backend.set_result(message.task_id, _failure(LookupError(reason)))
            await self._refuse(lease, reason)
            return None
        self._leases[lease] = self._not_started[lease] = message.task_id
        ack = partial(self._ack, lease)
        # A cancelled receiver discards what it has prefetched, and does not tell the broker.
        weakref.finalize(ack, self._discard, lease)
        return AckableMessage(data=data, ack=ack)

    async def _refuse(self, lease: Lease[bytes], reason: str) -> None:
        log.warning("message %d of %r becomes a dead letter: %s", lease.seq, lease.group_id, reason)
        await self.queue.dead_letter(lease, validation.shortened_reason(reason))

    async def _ack(self, lease: Lease[bytes]) -> None:
        # Another worker may have the message if the lease was lost, or if this worker has returned it.
        if self._forget(lease):
            await self.queue.ack(lease)

    def _discard(self, lease: Lease[bytes]) -> None:
        """Let the lease of a message end that will never start. `shutdown` still returns it at once."""
        if self._not_started.pop(lease, None) and lease in self._leases:
            self._leases[lease] = ""

    def _forget(self, lease: Lease[bytes], _: object = None) -> bool:
        """Do not extend a lease any more. Return False if it is unknown."""
        return self._leases.pop(lease, None) is not None

    def _extend_leases(self) -> None:
        """Extend leases in a thread of its own, so that a task that blocks the event loop keeps its message."""
        queue: Transport[Any] | None = None
        with ExitStack() as stack:
            while not self._stopping.wait(self._visibility / CHECKS_PER_LEASE):
                leases = [(lease, task) for lease, task in self._leases.copy().items() if task]
                due = {lease: task for lease, task in leases if lease.remaining() <= self._visibility / 2}
                if not due:
                    continue
                try:
                    queue = queue or stack.enter_context(self._connect())
                    lost = queue.extend_many(due, self._visibility)
                except RqfastError as error:
                    log.warning("could not extend %d leases, retrying: %s", len(due), error)
                    continue
                for lease in lost:
                    # If it is unknown, the task has ended in the meantime.
                    if self._forget(lease):
                        log.warning("another worker has taken the message of task %s, which still runs", due[lease])


class _TaskEnds(TaskiqMiddleware):
    """Stops the extension of a lease when its task ends without an acknowledgement. The message is delivered again."""

    broker: RqfastBroker

    def pre_execute(self, message: TaskiqMessage) -> TaskiqMessage:
        waiting, running = self.broker._not_started, asyncio.current_task()
        lease = next((lease for lease, task in waiting.copy().items() if task == message.task_id), None)
        if lease is not None and running is not None:
            waiting.pop(lease, None)
            running.add_done_callback(partial(self.broker._forget, lease))
        return message


class RqfastResults(AsyncResultBackend[Any]):
    """Keeps the results of tasks in a table of the database, where any process can read them.

    Args:
        url: where the table is. See `connect`.
        keep: how long results are kept, in seconds or as a timedelta. Saving a result deletes old ones.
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
        self._has_table = False

    @cached_property
    def _queue(self) -> AsyncTransport[Any]:
        return self._connection.make()

    async def startup(self) -> None:
        """Create the table. Saving also does, because `run_receiver_task` does not call this."""
        if not self._has_table:
            await Database(self._queue).execute(RESULTS_TABLE)
            self._has_table = True

    async def shutdown(self) -> None:
        """Close the connection."""
        self._has_table = False
        if "_queue" in vars(self):
            await vars(self).pop("_queue").close()

    async def set_result(self, task_id: str, result: TaskiqResult[Any]) -> None:
        """Save the result of a task.

        Raises:
            TypeError, ValueError: the result cannot be converted, or is too large. This error is saved instead.
        """
        try:
            await self._save(task_id, result)
        except (TypeError, ValueError) as error:
            await self._save(task_id, _failure(ValueError(f"the result cannot be saved: {error}")))
            raise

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
        await self._save(f"{task_id}/progress", progress)

    async def get_progress(self, task_id: str) -> TaskProgress[Any] | None:
        """Return what a task has reported last, or None."""
        found = await self._load(f"{task_id}/progress")
        return None if found is None else TaskProgress[Any].model_validate(found)

    async def _save(self, name: str, value: TaskiqResult[Any] | TaskProgress[Any]) -> None:
        text = _to_json(self._serializer.dumpb(value.model_dump(mode="json"))).decode()
        await self.startup()
        await self._queue.worker_api.run(save_result(name, text, time.time(), self._keep))

    async def _load(self, name: str) -> Any:
        database = Database(self._queue)
        self._has_table = self._has_table or bool((await database.query(RESULTS_TABLE_EXISTS))[0][0])
        rows = await database.query(RESULT, name) if self._has_table else []
        return self._serializer.loadb(_to_bytes(rows[0][0])) if rows else None


class RqfastSchedules(ScheduleSource):
    """Lets the queue start tasks at certain times, each run exactly once.

    There is no scheduler process. Workers store the schedules that tasks declare with the label `schedule`, and publish
    the runs. `taskiq scheduler` may run, but it has nothing to do.

    Args:
        broker: the broker of the tasks.

    Example:
        >>> schedules = RqfastSchedules(broker)
        >>> @broker.task(schedule=[{"cron": "0 2 * * *", "cron_offset": "Europe/Madrid"}])
        ... async def nightly_report() -> None: ...
        >>> await sync.schedule_by_interval(schedules, timedelta(minutes=5), 7)
    """

    def __init__(self, broker: RqfastBroker) -> None:
        self._broker = broker
        broker.add_event_handler(TaskiqEvents.WORKER_STARTUP, lambda _: self.startup())
        broker._before_listening.append(self.startup)

    async def startup(self) -> None:
        """Store the schedules that tasks declare."""
        for name, task in self._broker.get_all_tasks().items():
            for number, schedule in enumerate(task.labels.get("schedule", ())):
                # taskiq would choose another id in each process.
                schedule.setdefault("schedule_id", f"{name}/{number}")
        labels = LabelScheduleSource(self._broker)
        await labels.startup()
        declared = []
        for one in await labels.get_schedules():
            if one.time is None or one.cron or one.interval:
                declared.append(self._schedule(one, DECLARED))
            elif _seconds_until(one.time):
                await self.add_schedule(one)
            else:
                log.info("schedule %r is not stored again, because its time has passed", one.schedule_id)
        await store_schedules(self._broker.queue, DECLARED, declared)

    async def get_schedules(self) -> list[ScheduledTask]:
        """Return nothing, because `taskiq scheduler` would send each run again. `rqfast schedules list` shows them."""
        return []

    async def add_schedule(self, schedule: ScheduledTask) -> None:
        """Store a schedule. The methods `schedule_by_cron`, `schedule_by_interval` and `schedule_by_time` call this."""
        queue, name, newest = self._broker.queue, schedule.schedule_id, math.inf
        if schedule.time is None:
            await queue.worker_api.schedule(*self._schedule(schedule))
        else:
            message = self._message(schedule, schedule.task_id or name)
            message.labels = {**message.labels, "delay": _seconds_until(schedule.time)}
            newest = await self._broker._publish(message)
            await queue.unschedule(name)
        # Delete only now, so that a crash loses nothing. Of two calls at once, the later one stays.
        for old in await queue.find(name):
            if old.seq < newest and old.state not in ("dead", "deleted", "done") and not self._is_retry(old.event):
                await queue.delete(old.seq)

    def _is_retry(self, data: bytes) -> bool:
        return not self._broker.formatter.loads(data).labels.keys().isdisjoint(("_retries", "X-Taskiq-requeue"))

    async def delete_schedule(self, schedule_id: str) -> None:
        """Remove a schedule. Runs that have started continue."""
        await self._broker.queue.unschedule(schedule_id)
        await self._broker.queue.cancel(schedule_id)

    def _schedule(self, task: ScheduledTask, worker: str | None = None) -> Schedule:
        """Return a schedule of the queue.

        Raises:
            ValueError: the queue has no such schedules.
        """
        when = timedelta(seconds=task.interval) if isinstance(task.interval, int) else task.interval
        zone = _zone(task.cron_offset, task.schedule_id) if task.cron else None
        rule = Rule.of(task.cron or when, zone, worker=worker)
        group = _group(task.task_name, task.schedule_id.removeprefix(f"{task.task_name}/"), task.labels)
        message = self._message(task, task.task_id or "")
        return Schedule(task.schedule_id, rule, group, _to_json(message.message))

    def _message(self, task: ScheduledTask, task_id: str) -> BrokerMessage:
        """Return the message of a scheduled task. If `task_id` is empty, each run gets its own id."""
        labels = {name: prepare_label(value) for name, value in task.labels.items()}
        labels["schedule_id"] = prepare_label(task.schedule_id)
        message = TaskiqMessage(
            task_id=task_id,
            task_name=task.task_name,
            labels={name: text for name, (text, _) in labels.items()},
            labels_types={name: kind for name, (_, kind) in labels.items()},
            args=task.args,
            kwargs=task.kwargs,
        )
        return self._broker.formatter.dumps(message)


def _group(task: str, own: str, labels: dict[str, Any]) -> str:
    """Return the group that the label names, or one that no other message has. Its prefix can have a limit."""
    group = labels.get("group")
    return f"{task}/{own}" if group in (None, "") else str(group)


def _seconds_until(moment: datetime) -> float:
    """Return 0 for a time that has passed. As in taskiq, a time without a zone is in UTC."""
    return max(0.0, (moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp() - time.time())


def _zone(offset: str | timedelta | None, schedule: str) -> str | None:
    if not isinstance(offset, timedelta):
        return offset
    hours, rest = divmod(offset, timedelta(hours=1))
    if rest or not -12 <= hours <= 14:
        raise ValueError(f"schedule {schedule!r}: cron_offset must be -12 to 14 whole hours, or the name of a zone")
    return f"Etc/GMT{-hours:+d}"  # These names have the opposite sign.


def _failure(error: Exception) -> TaskiqResult[Any]:
    return TaskiqResult(is_err=True, return_value=None, execution_time=0, error=error)


def _to_json(message: bytes) -> bytes:
    """Return JSON text. taskiq's JSON objects stay as they are, and other formats become a string."""
    return message if message.startswith(b"{") else b'"%s"' % b64encode(message)


def _to_bytes(text: str) -> bytes:
    return text.encode() if text.startswith("{") else b64decode(text[1:-1])
