"""Runs a worker from its start to its stop on an open transport."""

import asyncio
import logging
import math
import os
import time
from collections.abc import Awaitable, Callable, Sequence
from typing import TYPE_CHECKING, Any

from ...backends import exiting
from ...dispatch.async_dispatcher import DRAIN_TIMEOUT
from ...dispatch.claims.claim_size import ClaimSize
from ...dispatch.claims.holding import KnownLimits
from ...errors import Closed
from ...hooks import HookSet
from ...transport.aio import AsyncTransport
from ...transport.user_sql import Database
from ..call.threads import DaemonThreadPool, loop_processes
from ..claim.job_routes import JobRoutes
from ..claim.suspects import Quarantine
from ..consumer import Consumer, Shared
from ..outcomes import Counts
from ..sources.highest_first import HighestFirstSource
from ..sources.inbox_source import InboxSource
from ..sources.run_sizes import RunSizes
from ..sources.sources import MessageSource, QueueSource
from ..subscription import Subscription
from .burst import wait_until_done
from .heartbeat import Heartbeat
from .late_handlers import LateHandlers
from .lease_renewal import LeaseRenewer
from .overlaps import warn_about_escaped_pauses
from .paused_subscriptions import Pauses
from .schedules import store_schedules, watch_schedules
from .unnamed_services import refuse_shared_job

if TYPE_CHECKING:
    from ..worker import Worker

log: logging.Logger = logging.getLogger("rqfast.worker")

# How long cancelled handlers can take to end, in seconds. After that, their messages are unclaimed without them.
CANCEL_TIMEOUT = 0.5


class RunningWorker:
    """One run of a worker: start-up hooks, checks, work, and an orderly stop.

    All methods must be called on the loop that created it.

    Args:
        burst: stop when no message is ready or running.

    Attributes:
        ready: set when the worker claims messages.
    """

    def __init__(self, worker: Worker, transport: AsyncTransport[Any], *, burst: bool = False) -> None:
        self._worker = worker
        self._is_burst = burst
        self.transport = transport
        self.loop: asyncio.AbstractEventLoop = asyncio.get_running_loop()
        loop_processes[self.loop] = os.getpid()
        self.hooks: HookSet = HookSet(worker.hooks)
        self.consumers: list[Consumer] = []
        self.pauses: Pauses = Pauses(transport)
        self._heartbeat = Heartbeat(transport, worker.worker_id, self._describe, self._overdue)
        self.ready: asyncio.Event = asyncio.Event()
        self._finished = Counts()
        self._stop = asyncio.Event()
        self._stop_now = asyncio.Event()
        self._drain_until = -math.inf
        self._watching: asyncio.Task[None] | None = None
        self._error: BaseException | None = None
        exiting.watch(self)
        self._threads = DaemonThreadPool(self.loop, f"rqfast-{worker.name}", self._count_discarded, self._on_fatal)
        limits = KnownLimits(transport.worker_api.statements)
        late = LateHandlers(transport.worker_api.clone_apart)
        self._shared = Shared(self.hooks, self._threads, Quarantine(self._on_fatal), limits, self._on_fatal, late.keep)
        self.lease_renewer: LeaseRenewer = LeaseRenewer(transport)

    @property
    def stopping(self) -> bool:
        """Whether `stop` was called or an error ended the run."""
        return self._stop.is_set()

    @property
    def time_to_close(self) -> float:
        """How long closing the transport may wait for the database. The time spent on stopping counts too."""
        return max(CANCEL_TIMEOUT, 0.0 if self._stop_now.is_set() else self._drain_until - time.monotonic())

    @property
    def counts(self) -> Counts:
        total = Counts()
        total += self._finished
        for consumer in self.consumers:
            total += consumer.counts
        return total

    def stop(self) -> None:
        """Stop, and let handlers end within the worker's `grace`. A second call stops at once."""
        if self._stop.is_set():
            self._stop_now.set()
        self._stop.set()
        for consumer in self.consumers:
            consumer.stop_claiming()

    def start_nothing(self) -> None:
        """Start no held message from now on. Any thread may call this, and `stop` must follow."""
        for consumer in self.consumers:
            consumer.work.close()

    def on_exit(self) -> None:
        """Stop, because the program ends while this worker runs in a daemon thread."""
        self.start_nothing()
        self.transport.worker_api.call_soon(self._stop.set)

    def _on_fatal(self, error: BaseException) -> None:
        if self._error is None and not (exiting.has_begun and isinstance(error, Closed)):
            self._error = error
            log.error("worker %r is stopping because of an error: %s", self._worker.name, error)
        # Do not call `stop`. Several tasks may fail together, and a second `stop` cancels the handlers without `grace`.
        self._stop.set()

    def _count_discarded(self) -> None:
        self._finished.discarded += 1

    async def run(self) -> Counts:
        """Run until `stop` is called. Return what was done.

        Raises:
            Exception: the error that ended the run.
        """
        tasks: list[asyncio.Task[None]] = []
        try:
            await self._start_unless_stopped()
            if self._is_burst and not self.stopping:
                await self._work_until_done()
            else:
                await self._stop.wait()
        finally:
            tasks = await self._shut_down()
        for task in tasks:
            # These handlers have ignored their cancellation, and nobody awaits them any more. asyncio would log "Task
            # was destroyed but it is pending!" for each (CPython 3.11, Lib/asyncio/tasks.py, `Task.__del__`).
            task._log_destroy_pending = False  # type: ignore[attr-defined]
        if self._error is not None:
            raise self._error
        return self.counts

    async def _work_until_done(self) -> None:
        done = self.loop.create_task(wait_until_done(self.consumers))
        try:
            await self._wait_unless(self._stop, done)
        finally:
            done.cancel()
        self._stop.set()

    # -- starting -----------------------------------------------------------------------------------------

    async def _start_unless_stopped(self) -> None:
        """Start. If the worker is stopped meanwhile, start-up hooks can still end within its `grace`."""
        starting = self.loop.create_task(self._start())
        try:
            await self._wait_unless(self._stop, starting)
            await self._wait_unless(self._stop_now, starting, self._worker.grace)
        finally:
            starting.cancel()
        await asyncio.wait((starting,), timeout=CANCEL_TIMEOUT)
        if not starting.done():
            log.error("worker %r is stopping, but a start-up hook does not end; it is abandoned", self._worker.name)
        elif not starting.cancelled():
            starting.result()

    async def _wait_unless(self, event: asyncio.Event, task: asyncio.Task[None], timeout: float | None = None) -> None:
        """Wait until a task has ended, but not longer than until an event is set or the time is over."""
        interrupt = self.loop.create_task(event.wait())
        try:
            await asyncio.wait((task, interrupt), timeout=timeout, return_when=asyncio.FIRST_COMPLETED)
        finally:
            interrupt.cancel()

    async def _start(self) -> None:
        await self._call_hooks(self._worker.startup_hooks)
        self.consumers = [self._make_consumer(one) for one in self._worker.subscriptions]
        for consumer in self.consumers:
            await consumer.source.check()
            if consumer.subscription.max_attempts is None and consumer.subscription.fifo:
                log.warning(
                    "%s: max_attempts= is not set, so a message that keeps failing blocks its group", consumer.name
                )
        if self._worker.schedules:
            # The first check keeps a refused worker out of the list. The second finds one that starts at the same time.
            await refuse_shared_job(self.transport, self._describe())
            await self._heartbeat.announce()
            await refuse_shared_job(self.transport, self._describe())
        await store_schedules(self.transport, self._worker.name, self._worker.schedules)
        self.lease_renewer.start([one.slots for one in self.consumers])
        paused = await self.pauses.start(self.consumers)
        warn_about_escaped_pauses(self.consumers, paused)
        routes = JobRoutes(self.transport, self._worker.schedules, self.consumers)
        self._worker._on_start()
        for consumer in self.consumers:
            consumer.routes = routes if consumer.subscription.address is None else None
            consumer.start()
        self._watching = self.loop.create_task(watch_schedules(self.transport, self._worker.schedules))
        self._heartbeat.start()
        served = ", ".join(f"{one.name} ({one.subscription.description})" for one in self.consumers)
        log.info("worker %r serves %s on %s", self._worker.name, served, self.transport)
        self.ready.set()

    def _describe(self) -> dict[str, Any]:
        """Return what operators see of this worker (`WorkerInfo`), and the modules for `refuse_shared_job`."""
        counts = self.counts
        calls = sum(consumer.settler.calls for consumer in self.consumers)
        seconds = sum(consumer.settler.seconds for consumer in self.consumers)
        return {
            "name": self._worker.name,
            "version": self._worker.version,
            "subscriptions": [
                {
                    "name": one.name,
                    "description": one.description,
                    "selection": one.selection if one.address is None else None,
                    "min_priority": one.min_priority,
                }
                for one in (consumer.subscription for consumer in self.consumers)
            ],
            "handled": counts.handled,
            "failed": counts.failed,
            "mean_seconds": seconds / calls if calls else None,
            "overdue": self._overdue(),
            "modules": self._worker._job_modules,
        }

    def _overdue(self) -> list[str]:
        overdue = [one for consumer in self.consumers for one in consumer.active.copy() if one.is_overdue]
        # Only the first message of a batch has the call's `time_limit`, so this reports each call once.
        return sorted(one.overdue_text for one in overdue if one.progress.time_limit)

    def _make_consumer(self, subscription: Subscription) -> Consumer:
        worker, visibility = self._worker, subscription.visibility or self._worker.visibility
        options = {"worker_id": worker.worker_id, "visibility": visibility, "dead_letter": subscription.dead_letter}
        size = ClaimSize(visibility)
        source: MessageSource
        if subscription.address is None:
            source = (HighestFirstSource if subscription.highest_first else QueueSource)(
                self.transport,
                subscription.selection,
                min_priority=subscription.min_priority,
                runs=None if subscription.run is None else RunSizes(subscription.run, subscription.batch, size),
                **options,
            )
        else:
            source = InboxSource(subscription.address, self.transport, **options)
        concurrency = subscription.concurrency or worker.concurrency
        return Consumer(subscription, source, size, self._shared, concurrency=concurrency, visibility=visibility)

    async def _call_hooks(self, hooks: Sequence[Callable[..., Any]], timeout: float | None = None) -> None:
        """Call start-up or shutdown hooks.

        With a timeout, all hooks share it, and their errors are logged instead of raised.
        """
        database = Database(self.transport)
        end = None if timeout is None else self.loop.time() + timeout
        for hook in hooks:
            try:
                result = hook(database)
                if isinstance(result, Awaitable):
                    async with asyncio.timeout_at(end):
                        await result
            except Exception:
                if end is None:
                    raise
                log.exception("a shutdown hook of worker %r failed", self._worker.name)

    # -- stopping -----------------------------------------------------------------------------------------

    async def _shut_down(self) -> list[asyncio.Task[None]]:
        """Stop the consumers. Return the tasks of handlers that do not end."""
        deadline = time.monotonic() + self._worker.grace
        self._drain_until = time.monotonic() + DRAIN_TIMEOUT
        if self._watching is not None:
            self._watching.cancel()
        await self.pauses.stop()
        for consumer in self.consumers:
            consumer.stop_claiming()
        ending = self.loop.create_task(self._wait_ended(deadline))
        await self._wait_unless(self._stop_now, ending)
        ending.cancel()
        for consumer in self.consumers:
            consumer.slots.cancel()
        await self._wait_ended(time.monotonic() + CANCEL_TIMEOUT)
        abandoned = await asyncio.gather(*(consumer.abandon() for consumer in self.consumers))
        self._shared.quarantine.close()
        await self.lease_renewer.stop()
        self._threads.close()
        await self._heartbeat.stop(CANCEL_TIMEOUT)
        await self._call_hooks(self._worker.shutdown_hooks, max(CANCEL_TIMEOUT, deadline - time.monotonic()))
        self._finished, self.consumers = self.counts, []
        return [task for tasks in abandoned for task in tasks]

    async def _wait_ended(self, deadline: float) -> None:
        """Wait until all handlers have ended, or until the deadline."""
        for consumer in self.consumers:
            await consumer.wait_ended(deadline - time.monotonic())
