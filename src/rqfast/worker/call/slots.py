"""Calls the handler of a subscription for the messages that it holds."""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections import deque
from collections.abc import Callable

from ..delivery import Delivery, State
from ..outages import LOG_INTERVAL
from ..work import Work
from .handler import HandlerRunner
from .list_calls import ListCalls
from .single_calls import SingleCalls
from .threads import DaemonThreadPool

log: logging.Logger = logging.getLogger("rqfast.worker")

# How many groups a log line names.
MAX_GROUPS_LOGGED = 5


class Slots:
    """Runs a task for each slot that has work. A slot handles one message, one batch or one run at a time.

    Attributes:
        stopping: set when the worker stops. A cancelled handler then ends its slot, not just its call.
    """

    def __init__(
        self, work: Work, size: int, threads: DaemonThreadPool, on_fatal: Callable[[BaseException], None]
    ) -> None:
        subscription = self._subscription = work.subscription
        self.work = work
        self._on_fatal = on_fatal
        self._size = size
        self._threads = None if subscription.signature.is_async else threads
        self._batch = subscription.batch or 1
        self._held, self._settler = work.held, work.settler
        self._tasks: set[asyncio.Task[None]] = set()
        self._free_since = deque([time.monotonic()] * size)
        self._counted_until = self._slot_seconds = 0.0
        self._next_stuck_log = -math.inf
        self.stopping: asyncio.Event = asyncio.Event()
        runner = HandlerRunner(subscription, work.source, work.settler, self.stopping)
        self._calls = ListCalls(work, runner) if subscription.batch else SingleCalls(work, runner)

    @property
    def count(self) -> int:
        """How many slots are in use."""
        return len(self._tasks)

    @property
    def lacking(self) -> int:
        """How many slots cannot be used, because the process cannot start threads for them."""
        threads = self._threads
        return 0 if threads is None or threads.max_callers >= self._size else self._size - int(threads.max_callers)

    def fill(self) -> None:
        """Give held messages to the free slots."""
        size = self._size - self.lacking
        while self.count < size and (deliveries := self._held.take(self._batch)):
            work = self._work(deliveries, self._count_time() - self._free_since.popleft())
            # A task factory might start it at once.
            task = asyncio.Task(work, name=f"rqfast: {self._subscription.name}")
            self._tasks.add(task)
            task.add_done_callback(self._on_ended)
            for delivery in deliveries:
                delivery.task = task
        self._held.watch()

    async def _work(self, deliveries: list[Delivery], waited: float) -> None:
        """Handle these messages, and then held ones.

        Args:
            waited: how long the slot was free, in seconds.
        """
        task = asyncio.current_task()
        assert task is not None
        # Another handler may have blocked the loop since `fill`.
        deliveries = [one for one in deliveries if self._held.may_start(one)] or self._held.take(self._batch)
        while deliveries:
            for delivery in deliveries:
                delivery.task = task
            if self._threads is not None and not self._threads.is_free():
                if self.count > self._size - self.lacking:
                    self._settler.unclaim(deliveries)
                    break
                deliveries = await self._wait_for_thread(self._threads, deliveries)
            if deliveries:
                await self._calls.run(deliveries, waited)
            deliveries, waited = self._held.take(self._batch), 0.0
        if task in self._tasks:
            self._release(task)

    async def _wait_for_thread(self, threads: DaemonThreadPool, deliveries: list[Delivery]) -> list[Delivery]:
        """Wait before the attempt begins. Return the messages that may still start, and unclaim the others."""
        await threads.wait(lambda: any(map(self.work.is_callable, deliveries)))
        self.work.notify()  # If a new thread has started, there is room for more messages.
        return [one for one in deliveries if self.work.may_call(one)]

    def _release(self, task: asyncio.Task[None]) -> None:
        self._free_since.append(self._count_time())
        self._tasks.remove(task)
        task.remove_done_callback(self._on_ended)
        self.work.notify()

    def _unfinished(self, task: asyncio.Task[None]) -> list[Delivery]:
        return [one for one in self.work.active.copy() if one.task is task and one.outcome is None]

    def _on_ended(self, task: asyncio.Task[None]) -> None:
        """Clean up after a slot that was cancelled or has failed."""
        if task not in self._tasks:
            return
        unfinished = self._unfinished(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            self._on_fatal(error)
        elif not self.stopping.is_set():
            log.warning(
                "%s: a task of the worker was cancelled by other code; the worker replaces it and returns its %d "
                "unfinished messages to their groups", self._subscription.name, len(unfinished),
            )  # fmt: skip
        self._settler.unclaim(unfinished)
        self._release(task)
        self.fill()

    def _count_time(self) -> float:
        """Add up the time of the slots that are in use, and return the monotonic time."""
        now = time.monotonic()
        self._slot_seconds += self.count * (now - self._counted_until)
        self._counted_until = now
        return now

    def take_slot_seconds(self) -> float:
        """Return for how long the slots were in use since the last call, added up."""
        self._count_time()
        seconds, self._slot_seconds = self._slot_seconds, 0.0
        return seconds

    # -- handlers that must end ---------------------------------------------------------------------------

    def cancel(self) -> None:
        """Cancel all handlers. Settlements continue."""
        for task in self._tasks:
            task.cancel()

    def abandon(self) -> list[asyncio.Task[None]]:
        """Unclaim the messages of handlers that do not end. Return their tasks."""
        tasks = list(self._tasks)
        for task in tasks:
            unfinished = self._unfinished(task)
            for delivery in unfinished:
                if not delivery.is_in_thread:
                    log.error(
                        "%s: the handler of %s does not stop; the message is returned to its group, and the result of "
                        "the handler will be discarded", self._subscription.name, delivery,
                    )  # fmt: skip
            self._settler.unclaim(unfinished)
            self._release(task)
        return tasks

    def on_lease_lost(self, delivery: Delivery) -> None:
        """Cancel the handler of a message whose lease was lost."""
        if delivery.state is not State.RUNNING:
            return
        if self._subscription.signature.is_async:
            delivery.task.cancel()
            return
        log.warning(
            "%s: lost the lease of %s, but its handler is still running and cannot be stopped; such handlers occupy "
            "%d of %d slots", self._subscription.name, delivery, self._stuck()[0], self._size,
            extra=delivery.log_fields,
        )  # fmt: skip

    def log_stuck_handlers(self) -> None:
        """Log from time to time if plain handlers that lost their lease occupy all slots. Any thread may call this."""
        now = time.monotonic()
        if now < self._next_stuck_log or self.count < self._size:
            return
        occupied, groups = self._stuck()
        if occupied < self._size:
            return
        self._next_stuck_log = now + LOG_INTERVAL
        more = f" and {len(groups) - MAX_GROUPS_LOGGED} more" if len(groups) > MAX_GROUPS_LOGGED else ""
        log.warning(
            "%s: cannot claim messages, because handlers that lost their lease occupy all %d slots (groups %s%s); "
            "pause these groups and restart this worker",
            self._subscription.name, self._size, ", ".join(map(repr, groups[:MAX_GROUPS_LOGGED])), more,
        )  # fmt: skip

    def _stuck(self) -> tuple[int, list[str]]:
        """Return how many slots are occupied by handlers that lost their lease, and the groups of the messages."""
        stuck = [one for one in self.work.active.copy() if one.lease_lost and one.state is State.RUNNING]
        return len({one.task for one in stuck}), list(dict.fromkeys(one.message.group_id for one in stuck))
