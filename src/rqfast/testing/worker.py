"""Runs the subscriptions of a worker on an in-memory queue, and checks what their handlers got."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from copy import copy
from datetime import timedelta
from typing import Any, Self, TypeVar

from ..arguments import validation
from ..dispatch.claims import notify
from ..dispatch.threads.loop_thread import LoopThread
from ..errors import ConfigError, RqfastError, SchemaError
from ..inbox.publish import table_key
from ..inbox.table import Inbox, as_address
from ..messages import GroupInfo, Header, StoredMessage
from ..sql import Statements
from ..sql.names import check_queue
from ..transport.aio import AsyncTransport
from ..transport.connect import connect_async
from ..transport.user_sql import Database
from ..worker.delivery import Delivery
from ..worker.lifecycle.running_worker import RunningWorker
from ..worker.outcomes import Counts
from ..worker.sources.inbox_source import InboxSource
from ..worker.worker import Worker
from .clock import Clock, next_due
from .record import Deliveries, DeliveryLog

DEFAULT_TIMEOUT = 5.0

# A lease or a delay ends just after its time.
CLOCK_STEP = 1e-6

# Each commit moves the queue's time a little, so it can be ahead of the test's clock by this much.
CLOCK_TOLERANCE = 1e-3

MAX_GROUPS = 10_000


class TestWorker(Deliveries):
    """Runs the handlers of a worker on an in-memory queue.

    The time only moves when the test calls `advance`. Start-up and shutdown hooks run as usual. The worker itself is
    not changed, so many tests can use it one after another. During a test, `worker.publish`, `worker.pause` and its
    other methods act on the test's queue.

    Args:
        worker: the worker to test. Its URL is ignored.
        clock: the test's clock. By default a new one.
        timeout: how long the methods of this class can wait, in seconds of real time.

    Attributes:
        handled: the deliveries in the order in which they started (list of `Handled`).
        settled: how messages ended (list of `Event`).
        transport: an async transport of the test's queue.
        database: runs SQL statements on the test's database (`Database`).

    Example:
        In an async test:

        >>> async with TestWorker(worker) as test:
        ...     await test.publish("crm", {"customer": 7})
        ...     test.assert_handled("sync", {"customer": 7})

        In a plain test. The handlers run on a loop in another thread, see `BlockingTest`:

        >>> with TestWorker(worker) as test:
        ...     test.publish("crm", {"customer": 7})
        ...     test.assert_handled("sync", {"customer": 7})
    """

    __test__ = False  # pytest must not collect this class.

    transport: AsyncTransport[Any]
    database: Database

    def __init__(self, worker: Worker, *, clock: Clock | None = None, timeout: float = DEFAULT_TIMEOUT) -> None:
        if not isinstance(worker, Worker):
            raise ConfigError(f"TestWorker() needs a Worker, got {type(worker).__name__}")
        self.worker = worker
        self.clock: Clock = clock or Clock()
        self.timeout: float = validation.option_seconds(timeout, "timeout")

    # -- running ------------------------------------------------------------------------------------------

    def __enter__(self) -> BlockingTest:
        self._blocking = BlockingTest(self)
        return self._blocking

    def __exit__(self, *_: object) -> None:
        self._blocking.close()

    async def __aenter__(self) -> Self:
        self._loop = asyncio.get_running_loop()
        self._changed = asyncio.Event()
        self._log = DeliveryLog([one.name for one in self.worker.subscriptions], self._notify)
        self._worker_transport = connect_async(
            ":memory:", hooks=self.worker.hooks, clock=self.clock, max_poll=0.05, **self.worker.queue_options
        ).make()
        await self._worker_transport._ready()
        # The worker has its own transport, so that messages claimed by the test have another holder.
        self.transport = self._worker_transport.worker_api.clone()
        self.database = Database(self.transport)
        copied = copy(self.worker)
        copied.subscriptions = [self._log.wrap(one) for one in self.worker.subscriptions]
        copied.hooks = (*self.worker.hooks, self._log)
        self._run = RunningWorker(copied, self._worker_transport)
        try:
            self.worker.attach(self._run)
        except BaseException:
            await self._close()
            raise
        self._task: asyncio.Task[Counts] = asyncio.ensure_future(self._run.run())
        ready = asyncio.ensure_future(self._run.ready.wait())
        await asyncio.wait((ready, self._task), timeout=self.timeout, return_when=asyncio.FIRST_COMPLETED)
        if not ready.done():
            ready.cancel()
            is_hanging = not self._task.done()
            await self._stop(at_once=True)
            if not is_hanging:
                raise RqfastError(f"worker {self.worker.name!r} stopped before it had started")
            raise TimeoutError(f"waited {self.timeout:g} s for worker {self.worker.name!r} to start")
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._stop()

    async def _stop(self, *, at_once: bool = False) -> None:
        self._run.stop()
        self._run.stop()
        try:
            if not at_once:
                await asyncio.wait((self._task,), timeout=self.timeout)
            if not self._task.done():
                self._task.cancel()
                await asyncio.wait((self._task,))
            if not self._task.cancelled():
                self._task.result()
        finally:
            self.worker.detach(self._run)
            await self._close()

    async def _close(self) -> None:
        await self.transport.close()
        await self._worker_transport.close()

    def _notify(self) -> None:
        self._loop.call_soon_threadsafe(self._changed.set)

    # -- acting -------------------------------------------------------------------------------------------

    async def publish(
        self, to: Any, event: Any, *, headers: Mapping[str, Header] | None = None, **options: Any
    ) -> int | None:
        """Publish a message and wait until it is settled.

        This does not wait for messages that the handler publishes, or for a delayed retry. Use `idle` or `advance` for
        them. It also returns if the message is delayed, or if its group is blocked or paused.

        Args:
            to: a group of the queue, or a group of an `Inbox`.
            event: the payload.
            headers: the message's headers.
            **options: see `Worker.publish`.

        Returns:
            The message's seq. None for a table.

        Raises:
            ConfigError: no subscription serves the group. Use `test.transport` to publish there.
            TimeoutError: the message was not settled in time.
        """
        before = len(self.settled)
        self._check_served(to)
        if isinstance(to, str):
            seq: int = await self.worker.publish(to, event, headers=headers, **options)

            async def done() -> bool:
                return self._log.is_finished(seq, before) or await self._is_idle(group_id=to)

            what = f"message {seq} of group {to!r} to be settled"
            await self._wait(done, lambda: f"{what}: {self._log.describe(seq)}")
            return seq
        await self.worker.publish(to, event, headers=headers, **options)
        await self.idle()
        return None

    async def advance(self, seconds: float | timedelta) -> None:
        """Move the clock forward, and wait until all messages that become due are settled.

        The clock stops whenever something becomes due. So a message that is retried every 10 s is retried six times in
        a minute. Leases are extended as usual. This does not wait for handlers that were already running.

        Raises:
            TimeoutError: a message was not settled in time.
        """
        end = self.clock.now + validation.seconds(seconds, "seconds")
        ignoring = frozenset(self._active())
        deadline = self._loop.time() + self.timeout
        while True:
            await self._idle(ignoring, deadline, f"{max(0.0, end - self.clock.now):g} s before the end of advance(), ")
            next_due = await self._next_due()
            if next_due > end + CLOCK_TOLERANCE:
                if self.clock.now >= end:
                    return
                next_due = end
            self.clock.now = max(self.clock.now, next_due) + CLOCK_STEP
            self._log.clock_moved()
            await self._run.lease_renewer.renew_due()
            ignoring -= self._time_out()
            await self._worker_transport.worker_api.run_timers()
            self._wake()

    def _time_out(self) -> set[Delivery]:
        """Apply `timeout=` by the test's clock. Return the messages whose handlers were cancelled."""
        cancelled = set()
        for one in self._active():
            limit = one.progress.time_limit
            if limit and not one.is_overdue and limit[0] <= self.clock.now + CLOCK_TOLERANCE:
                limit[1]()
                if one.subscription.signature.is_async:
                    cancelled.add(one.task)
        return {one for one in self._active() if one.task in cancelled}

    async def idle(self) -> None:
        """Wait until all messages that can be handled without moving the clock are settled.

        Raises:
            TimeoutError: a message was not settled in time.
        """
        await self._worker_transport.worker_api.run_timers()
        self._wake()
        await self._idle(frozenset(), self._loop.time() + self.timeout, "")

    async def peek(self, group_id: str, limit: int = 10, *, queue: str | None = None) -> list[StoredMessage[Any]]:
        """Return the first messages of a group, as `Transport.peek` does.

        Args:
            queue: another queue, into which a handler has published with `Message(queue=)`.
        """
        if queue is None:
            return await self.transport.peek(group_id, limit)
        admin = copy(self.transport._admin)
        admin._statements = Statements(check_queue(queue or None))
        try:
            return await self.transport._read(admin.peek(group_id, limit))
        except SchemaError:  # The first message creates the queue.
            return []

    def _wake(self) -> None:
        key = self._worker_transport.worker_api.key
        notify.notify(key)
        for inbox in self._inboxes():
            notify.notify(table_key(key, inbox.table))

    async def _idle(self, ignoring: frozenset[Delivery], deadline: float, prefix: str) -> None:
        async def done() -> bool:
            return await self._is_idle(ignoring)

        def what() -> str:
            active = [one for one in self._active() if one not in ignoring]
            details = f"; {self._log.describe(active[0].message.seq)}" if active else ""
            return f"the worker to be idle: {prefix}in work: {active or 'nothing'}{details}"

        await self._wait(done, what, deadline)

    async def _wait(
        self, condition: Callable[[], Awaitable[bool]], what: Callable[[], str], deadline: float | None = None
    ) -> None:
        if deadline is None:
            deadline = self._loop.time() + self.timeout
        while True:
            self._changed.clear()
            if await condition():
                return
            self._log.check_tries()
            if self._task.done():
                self._task.result()
                raise RqfastError(f"worker {self.worker.name!r} stopped while the test waited for {what()}")
            if self._loop.time() > deadline:
                raise TimeoutError(f"waited {self.timeout:g} s for {what()}")
            with suppress(TimeoutError):
                async with asyncio.timeout(0.02):
                    await self._changed.wait()

    # -- what is left to do --------------------------------------------------------------------------------

    def _active(self) -> list[Delivery]:
        return [delivery for consumer in self._run.consumers for delivery in consumer.active.copy()]

    async def _groups(self) -> list[GroupInfo]:
        """Return the groups that a subscription serves and that are not paused."""
        selected = [one for one in self._run.consumers if one.subscription.address is None and not one.paused]
        return [
            group
            for group in await self.transport.groups(limit=MAX_GROUPS)
            if any(
                one.subscription.selection.includes(group.group_id) and group.priority >= one.subscription.min_priority
                for one in selected
            )
        ]

    def _inboxes(self) -> set[Inbox]:
        return {one.inbox for one in self.worker.subscriptions if one.inbox is not None}

    def _is_runnable(self, group: GroupInfo) -> bool:
        """Return whether a handler has a message of this group, or can get one now."""
        return group.state == "ready" or (group.state == "running" and group.worker_id == self.worker.worker_id)

    async def _is_idle(self, ignoring: frozenset[Delivery] = frozenset(), group_id: str | None = None) -> bool:
        """Return whether no handler has a message or can get one now, in one group or in all groups and tables."""
        version = self._log.version
        if self._run.stopping:
            # The worker returns its messages, which does not count as settled.
            return False
        if group_id is None:
            for one in self._run.consumers:
                if isinstance(one.source, InboxSource) and not one.paused and await one.source.has_work():
                    return False
        ignored = {one.message.group_id for one in ignoring if one in self._active()}
        groups = await self._groups()
        if any(one.state == "ready" for one in groups) and await self._pass_edge(groups):
            self._wake()
            return False
        busy = {one.group_id for one in groups if self._is_runnable(one)} - ignored
        busy |= {one.message.group_id for one in self._active() if one not in ignoring}
        return version == self._log.version and (group_id not in busy if group_id is not None else not busy)

    async def _pass_edge(self, groups: list[GroupInfo]) -> bool:
        """Move the clock past a moment in which a limit cannot serve its ready groups. Return whether it was one.

        That is the very end of a delay, and the first millisecond after the period of a rate.
        """
        api, now = self.transport.worker_api, self.clock.now
        (rows,) = await api.read(["lines_due"], [[api.statements.operate["lines_due"], now, now + 2 * CLOCK_TOLERANCE]])
        edges = [row[0] for row in rows] + [now for one in groups if one.state == "retrying" and one.until == now]
        if edges:
            self.clock.now = max(self.clock.now, *edges) + CLOCK_STEP
        return bool(edges)

    async def _next_due(self) -> float:
        """Return when the next message becomes due, or the next lease has to be extended."""
        times = [one.until for one in await self._groups() if not self._is_runnable(one)]
        times += [self.clock.now + one.visibility / 2 + CLOCK_STEP for one in self._run.consumers if one.active]
        times += [limit[0] for one in self._active() if (limit := one.progress.time_limit) and not one.is_overdue]
        times.append(await self._worker_transport.worker_api.next_timer())
        for inbox in self._inboxes():
            times.append(await next_due(inbox, self.database, self.transport.worker_api.now()))
        return min((one for one in times if one is not None), default=float("inf"))

    def _check_served(self, to: Any) -> None:
        if isinstance(to, str):
            served = any(one.address is None and one.selection.includes(to) for one in self.worker.subscriptions)
        else:
            served = as_address(to).inbox in self._inboxes()
        if not served:
            raise ConfigError(
                f"no subscription of worker {self.worker.name!r} serves "
                f"{f'group {to!r}' if isinstance(to, str) else to}: "
                f"{', '.join(map(repr, self.worker.subscriptions)) or 'it has none'}"
            )


T = TypeVar("T")


class BlockingTest(Deliveries):
    """The methods of `TestWorker` for plain tests. `with TestWorker(worker) as test` returns this.

    The handlers run on a loop in another thread.

    Attributes:
        clock: the test's clock.
        transport: a sync transport of the test's queue, as in `test.transport.stats()`.
        database: runs SQL statements on the test's database, as in `test.database.query("SELECT ..")`.
    """

    def __init__(self, test: TestWorker) -> None:
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            pass
        else:
            raise ConfigError(
                "`with TestWorker(..)` would block the running loop; in an async test, use `async with TestWorker(..)`"
            )
        self._test = test
        self._thread = LoopThread()
        try:
            self._thread.run(test.__aenter__())
        except BaseException:
            self._thread.stop()
            raise
        self._log, self._run = test._log, test._run
        self.clock: Clock = test.clock
        self.transport: Any = _BlockingProxy(self._thread, test.transport)
        self.database: Any = _BlockingProxy(self._thread, test.database)

    def close(self) -> None:
        """Stop the worker. Further calls do nothing."""
        if not self._thread.is_alive():
            return
        try:
            self._thread.run(self._test.__aexit__())
        finally:
            self._thread.stop()

    def publish(
        self, to: Any, event: Any, *, headers: Mapping[str, Header] | None = None, **options: Any
    ) -> int | None:
        """See `TestWorker.publish`."""
        return self.run(self._test.publish(to, event, headers=headers, **options))

    def advance(self, seconds: float | timedelta) -> None:
        """See `TestWorker.advance`."""
        self.run(self._test.advance(seconds))

    def idle(self) -> None:
        """See `TestWorker.idle`."""
        self.run(self._test.idle())

    def peek(self, group_id: str, limit: int = 10, *, queue: str | None = None) -> list[StoredMessage[Any]]:
        """See `TestWorker.peek`."""
        return self.run(self._test.peek(group_id, limit, queue=queue))

    def run(self, work: Awaitable[T]) -> T:
        """Run a coroutine on the handlers' loop and return its result, as in `test.run(worker.pause("sync"))`."""

        async def awaited() -> T:
            return await work

        result: T = self._thread.run(awaited())
        return result


class _BlockingProxy:
    """Converts async methods to methods that wait for their result."""

    def __init__(self, thread: LoopThread, target: Any) -> None:
        self._thread, self._target = thread, target

    def __getattr__(self, name: str) -> Any:
        method = getattr(self._target, name)

        def call(*args: Any, **kwargs: Any) -> Any:
            async def call_on_loop() -> Any:
                # Methods of a transport must be called on its loop.
                return await method(*args, **kwargs)

            return self._thread.run(call_on_loop())

        return call
