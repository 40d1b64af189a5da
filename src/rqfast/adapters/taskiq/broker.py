"""The broker, which publishes tasks and passes them to workers."""

from __future__ import annotations

import asyncio
import logging
import math
import os
import threading
import time
import weakref
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import ExitStack, suppress
from dataclasses import replace
from datetime import datetime
from functools import cached_property, partial
from typing import Any, Unpack

from taskiq import (
    AckableMessage,
    AsyncBroker,
    BrokerMessage,
    TaskiqMessage,
    TaskiqMiddleware,
)
from taskiq.labels import prepare_label

from ..._core import Lease
from ...arguments import validation
from ...errors import LeaseLost, OutcomeUnknown, RqfastError, Unavailable, ZstdMissing
from ...messages import Duration, Message
from ...texts.redaction import redact_options, redact_url
from ...transport.aio import AsyncTransport
from ...transport.connect import connect, connect_async
from ...transport.sync import Transport
from ...transport.types import ConnectOptions
from ...transport.user_sql import Database
from ...worker.backoff import DEFAULT_BACKOFF
from ...worker.outages import OutageLog
from ..timed_tasks import RUN_AFTER, follow_earlier_tasks
from .arguments import CheckingFormatter, KeepArguments
from .kicker import DecoratedTask, KeepLabels
from .messages import for_queue, to_bytes
from .results import failure

log: logging.Logger = logging.getLogger("rqfast.taskiq")

# Leases are checked this often during their length, and extended when half of it is over.
CHECKS_PER_LEASE = 10
# How long a worker sleeps after a failed claim, in seconds. The claim itself has already retried.
RETRY_DELAY = 1.0
# How long a stopping worker waits for its thread, in seconds.
STOP_TIMEOUT = 2.0
# After this many attempts, a task that the workers do not know becomes a dead letter.
MAX_ATTEMPTS = 10


class RqfastBroker(AsyncBroker):
    """Sends the tasks of taskiq through a queue.

    Tasks run in parallel, except those with the same label `group`. These run one at a time, in the order in which they
    were sent. The labels `priority`, `delay` and `expires` are those of `Transport.publish`, with times in seconds.
    For a task that `SmartRetryMiddleware` retries, `delay` is only the time between its attempts.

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
        self._connection = connect_async(url, decode=to_bytes, **options)
        self._connect = partial(connect, url, **options)
        # The id of the task of each received message. A retry has the same id, and may arrive before the ack.
        self._leases: dict[Lease[bytes], str] = {}
        self._not_started: dict[Lease[bytes], str] = {}
        # What a worker does first. `run_receiver_task` sends no event WORKER_STARTUP.
        self._before_listening: list[Callable[[], Awaitable[None]]] = []
        self._started_as_worker = False
        self._stopping = threading.Event()
        self._extending: threading.Thread | None = None
        self.decorator_class = DecoratedTask
        self.formatter = CheckingFormatter(self)
        self.add_middlewares(_TaskEnds(), KeepLabels(), KeepArguments())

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
        if raw := {name: value for name, value in message.labels.items() if _needs_text(value)}:
            # `Context.requeue` does not encode these again, but the next worker decodes them.
            task = self.formatter.loads(message.message)
            task.labels |= {name: prepare_label(value)[0] for name, value in raw.items()}
            message = self.formatter.dumps(task)
        await self._publish(for_queue(self, message))

    async def _publish(self, message: Message) -> int:
        return await self.queue.publish(
            message.group_id,
            message.event,
            message.priority,
            delay=message.delay,
            expires=message.expires,
            key=message.key,
            headers=message.headers,
            with_statements=self._keep_order(message),
        )

    def _keep_order(self, message: Message) -> list[list[Any]]:
        """Return the statements that keep a task from passing those of its group that have the same time."""
        if message.key is None or RUN_AFTER not in (message.headers or ()):
            return []
        return [follow_earlier_tasks(self.queue.worker_api.queue, message.group_id, message.key)]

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
        except ImportError as error:
            await self._leave_to_others(lease, f"this worker lacks a module that the message needs: {error}")
            return None
        except Exception as error:
            await self._refuse(lease, f"taskiq cannot read the message: {error}")
            return None
        if delayed is not None and await self._postpone(lease, delayed):
            return None
        if self.find_task(message.task_name) is None:
            await self._leave_to_others(lease, f"this worker has no task {message.task_name!r}", message.task_id)
            return None
        self._leases[lease] = self._not_started[lease] = message.task_id
        ack = partial(self._ack, lease)
        # A cancelled receiver discards what it has prefetched, and does not tell the broker.
        weakref.finalize(ack, self._discard, lease)
        return AckableMessage(data=data, ack=ack)

    def _delayed_run(self, lease: Lease[bytes], message: TaskiqMessage) -> Message | None:
        """Return the message that can replace the run of a schedule if its task has the label `delay`.

        The queue publishes runs without a delay, because it finds missed ones by their due time.
        """
        if "run_at" not in lease.headers or lease.published_at is None:
            return None
        run = for_queue(self, self.formatter.dumps(message))
        if not (delay := validation.seconds(run.delay, "delay")):
            return None
        return replace(
            run,
            group_id=lease.group_id,
            delay=max(0.0, lease.published_at + delay - self.queue.worker_api.now()),
            headers={RUN_AFTER: datetime.fromisoformat(str(lease.headers["run_at"])).timestamp() + delay},
        )

    async def _postpone(self, lease: Lease[bytes], delayed: Message) -> bool:
        """Replace a run with its delayed copy. Return False if its delay is over, and no earlier run waits."""
        api = self.queue.worker_api
        if not delayed.delay:
            run_after = (delayed.headers or {})[RUN_AFTER]
            sql = api.statements.operate["task_is_waiting"]
            if not (await Database(self.queue).query(sql, lease.group_id, run_after))[0][0]:
                return False
        mark = api.mark_as_moved(lease, "deleted", lease.group_id, "its task has a delay", None)
        await self.queue.ack(lease, publish=[delayed], with_statements=[mark, *self._keep_order(delayed)])
        return True

    async def _leave_to_others(self, lease: Lease[bytes], reason: str, task_id: str | None = None) -> None:
        """Retry a message with back-off, because a worker with newer code may be able to run it. Its group waits."""
        if lease.attempts >= MAX_ATTEMPTS:
            if task_id is not None:
                await self.result_backend.set_result(task_id, failure(LookupError(reason)))
            await self._refuse(lease, reason)
            return
        delay = DEFAULT_BACKOFF.delay(lease.attempts)
        log.warning("message %d of %r is retried in %.1f s: %s", lease.seq, lease.group_id, delay, reason)
        with suppress(LeaseLost):
            await self.queue.worker_api.nack(lease, delay, validation.shortened_reason(reason), count=True)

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


def _needs_text(label: Any) -> bool:
    """Return whether JSON would change the value of a label."""
    return isinstance(label, bytes) or (isinstance(label, float) and not math.isfinite(label))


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
