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
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterator
from contextlib import ExitStack
from contextvars import ContextVar
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import cached_property, partial
from typing import Any, Unpack

from ..texts.extras import how_to_install

try:
    from taskiq import (
        AckableMessage,
        AsyncBroker,
        AsyncResultBackend,
        AsyncTaskiqDecoratedTask,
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
    from taskiq.kicker import AsyncKicker
    from taskiq.labels import prepare_label
    from taskiq.serializers import JSONSerializer
except ModuleNotFoundError as _error:
    if (_error.name or "").partition(".")[0] != "taskiq":
        raise
    raise ModuleNotFoundError(
        f"rqfast.adapters.taskiq needs taskiq; {how_to_install('taskiq')}", name=_error.name
    ) from None

from .._core import Lease
from ..arguments import validation
from ..arguments.schedules import Rule
from ..errors import OutcomeUnknown, RqfastError, Unavailable, ZstdMissing
from ..messages import Duration, Message
from ..sql.task_results import RESULT, RESULTS_TABLE, RESULTS_TABLE_EXISTS, save_result
from ..texts.redaction import redact_options, redact_url
from ..transport.aio import AsyncTransport
from ..transport.connect import connect, connect_async
from ..transport.sync import Transport
from ..transport.types import ConnectOptions
from ..transport.user_sql import Database
from ..worker.lifecycle.schedules import Schedule, store_schedules
from ..worker.outages import OutageLog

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

# taskiq turns labels into text before it calls a schedule source. This has the task id and the original labels of the
# kicker that is scheduling, or else of the running task, which a middleware may schedule again.
_original_labels: ContextVar[tuple[str | None, dict[str, Any]]] = ContextVar("rqfast.taskiq.labels")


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
        self.decorator_class = _Task
        self.add_middlewares(_TaskEnds(), _KeepLabels())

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
            # Tasks may fill the loop's default executor, so do not join the thread there.
            end = time.monotonic() + STOP_TIMEOUT
            while self._extending.is_alive() and time.monotonic() < end:  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            self._extending = None
        if "queue" in vars(self):
            async with vars(self).pop("queue") as queue:
                await queue.nack_many(list(self._leases), count=False)
                self._leases.clear()
                self._not_started.clear()

    async def kick(self, message: BrokerMessage) -> None:
        """Publish the message of a task."""
        if raw := {name: value for name, value in message.labels.items() if isinstance(value, bytes)}:
            # `Context.requeue` does not encode these again, but the next worker decodes them.
            task = self.formatter.loads(message.message)
            task.labels |= {name: prepare_label(value)[0] for name, value in raw.items()}
            message = self.formatter.dumps(task)
        await self._publish(_for_queue(message))

    async def _publish(self, message: Message) -> int:
        return await self.queue.publish(
            message.group_id,
            message.event,
            message.priority,
            delay=message.delay,
            expires=message.expires,
            key=message.key,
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
        """Return a claimed message as taskiq needs it, or None if this worker cannot run its task now.

        taskiq itself would log a task that it cannot run, and acknowledge the message.
        """
        try:
            data = lease.event
            message = self.formatter.loads(data)
            if not message.task_id:
                # It is the run of a schedule. Each attempt gets the same id.
                message.task_id = "{schedule}@{run_at}".format_map(lease.headers)
                data = self.formatter.dumps(message).message
            delayed = self._delayed_run(lease, message)
        except ZstdMissing as error:
            log.error("message %d of %r waits for another worker: %s", lease.seq, lease.group_id, error)
            await self.queue.nack(lease, self._visibility, count=False)
            return None
        except Exception as error:
            await self._refuse(lease, f"taskiq cannot read the message: {error}")
            return None
        if delayed is not None:
            mark = self.queue.worker_api.mark_as_moved(lease, "deleted", lease.group_id, "its task has a delay", None)
            await self.queue.ack(lease, publish=[delayed], with_statements=[mark])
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

    def _delayed_run(self, lease: Lease[bytes], message: TaskiqMessage) -> Message | None:
        """Return the message that replaces the run of a schedule if its label `delay` has not passed yet.

        The queue publishes runs without a delay, because it finds missed ones by their due time.
        """
        if "run_at" not in lease.headers or lease.published_at is None or not (delay := _delay(message.labels)):
            return None
        left = lease.published_at + delay - self.queue.worker_api.now()
        if left <= 0:
            return None
        return replace(_for_queue(self.formatter.dumps(message)), group_id=lease.group_id, delay=left)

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


class _KeepLabels(TaskiqMiddleware):
    """Keeps the types of labels for a retry that goes through a schedule source."""

    def pre_execute(self, message: TaskiqMessage) -> TaskiqMessage:
        _original_labels.set((message.task_id, message.labels))
        return message


class _Kicker(AsyncKicker[..., Any]):
    """A kicker that keeps the types of its labels when it schedules a task."""

    async def schedule_by_cron(self, /, *args: Any, **kwargs: Any) -> Any:
        return await self._with_original_labels(super().schedule_by_cron(*args, **kwargs))

    async def schedule_by_interval(self, /, *args: Any, **kwargs: Any) -> Any:
        return await self._with_original_labels(super().schedule_by_interval(*args, **kwargs))

    async def schedule_by_time(self, /, *args: Any, **kwargs: Any) -> Any:
        return await self._with_original_labels(super().schedule_by_time(*args, **kwargs))

    async def _with_original_labels(self, scheduling: Awaitable[Any]) -> Any:
        token = _original_labels.set((self.custom_task_id, self.labels))
        try:
            return await scheduling
        finally:
            _original_labels.reset(token)


class _Task(AsyncTaskiqDecoratedTask[Any, Any]):
    """A task whose kicker is a `_Kicker`."""

    def kicker(self) -> _Kicker:
        return _Kicker(self.task_name, self.broker, dict(self.labels), self.return_type)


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
        declared = []
        for one in self._declared():
            if one.time is None or one.cron or one.interval:
                declared.append(self._schedule(one, DECLARED))
            elif _seconds_until(one.time):
                await self.add_schedule(one)
            else:
                log.info("schedule %r is not stored again, because its time has passed", one.schedule_id)
        await store_schedules(self._broker.queue, DECLARED, declared)

    def _declared(self) -> Iterator[ScheduledTask]:
        """Yield the entries of the label `schedule`.

        taskiq's `LabelScheduleSource` would choose other ids in each process, and would overwrite the labels of an
        entry with those of its task.
        """
        for name, task in self._broker.get_all_tasks().items():
            for number, entry in enumerate(task.labels.get("schedule", ())):
                if task.broker is not self._broker:
                    log.warning("a schedule of task %r is not stored, because the task has another broker", name)
                elif entry.keys() & {"cron", "interval", "time"}:
                    defaults = {"schedule_id": f"{name}/{number}", "labels": {}, "args": [], "kwargs": {}}
                    yield ScheduledTask(**{**defaults, **entry, "task_name": name, "task_id": None})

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
            # SmartRetryMiddleware has already added the label `delay` to the time of a retry.
            delay = _seconds_until(schedule.time) + (0 if "_retries" in message.labels else _delay(message.labels))
            newest = await self._broker._publish(replace(_for_queue(message), delay=delay))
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
            ValueError: the queue has no such schedules, or a label is invalid.
        """
        when = timedelta(seconds=task.interval) if isinstance(task.interval, int) else task.interval
        zone = _zone(task.cron_offset, task.schedule_id) if task.cron else None
        rule = Rule.of(task.cron or when, zone, worker=worker)
        message = self._message(task, task.task_id or "")
        group = _group(task.task_name, task.schedule_id.removeprefix(f"{task.task_name}/"), message.labels)
        delay, expires = _delay(message.labels), _expires(message.labels)
        # A run is due after its delay, but the queue counts from the time of the schedule.
        rule = replace(rule, priority=_priority(message.labels), expires=None if expires is None else delay + expires)
        return Schedule(task.schedule_id, rule, group, _to_json(message.message))

    def _message(self, task: ScheduledTask, task_id: str) -> BrokerMessage:
        """Return the message of a scheduled task. If `task_id` is empty, each run gets its own id."""
        labels = {name: prepare_label(value) for name, value in self._labels(task).items()}
        message = TaskiqMessage(
            task_id=task_id,
            task_name=task.task_name,
            labels={name: text for name, (text, _) in labels.items()},
            labels_types={name: kind for name, (_, kind) in labels.items()},
            args=task.args,
            kwargs=task.kwargs,
        )
        return self._broker.formatter.dumps(message)

    def _labels(self, schedule: ScheduledTask) -> dict[str, Any]:
        """Return the labels of a schedule with their original types, and the other labels that its task declares."""
        task = self._broker.find_task(schedule.task_name)
        declared = {} if task is None else task.labels
        task_id, sent = _original_labels.get((None, {}))
        originals = {**declared, **sent} if task_id == schedule.task_id else declared
        labels = {**declared, **schedule.labels, "schedule_id": schedule.schedule_id}
        for name, original in originals.items():
            if labels.get(name) == prepare_label(original)[0]:
                labels[name] = original
        # taskiq reads these two only from the task itself.
        return {name: value for name, value in labels.items() if name not in ("schedule", "types_of_exceptions")}


def _for_queue(message: BrokerMessage) -> Message:
    """Return the message of a task with the options that its labels ask for."""
    labels = message.labels
    return Message(
        _group(message.task_name, message.task_id, labels),
        _to_json(message.message),
        _priority(labels),
        delay=_delay(labels),
        expires=_expires(labels),
        key=labels.get("schedule_id", message.task_id),
    )


def _label(labels: dict[str, Any], name: str) -> str | None:
    """Return the text of a label, or None if it is not set. taskiq sends the value None as "None"."""
    text = str(labels.get(name))
    return None if text in ("None", "") else text


def _priority(labels: dict[str, Any]) -> int:
    return validation.priority(int(_label(labels, "priority") or 0))


def _delay(labels: dict[str, Any]) -> float:
    return validation.seconds(float(_label(labels, "delay") or 0), "delay")


def _expires(labels: dict[str, Any]) -> float | None:
    text = _label(labels, "expires")
    return None if text is None else validation.seconds(float(text), "expires", positive=True)


def _group(task: str, own: str, labels: dict[str, Any]) -> str:
    """Return the group that the label names, or one that no other message has. Its prefix can have a limit."""
    return _label(labels, "group") or f"{task}/{own}"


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
