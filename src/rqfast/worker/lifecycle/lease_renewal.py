"""Extends the leases of messages in work.

This runs in its own thread, with its own event loop and connections. So a handler that blocks the worker's loop keeps
its message. Held messages go back from here meanwhile.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
from collections.abc import Callable, Sequence
from typing import Any

from ..._core import may_expire
from ...call_future import cancel_tasks
from ...dispatch.threads.loop_thread import LoopThread
from ...errors import RqfastError
from ...transport.aio import AsyncTransport
from ..call.slots import Slots
from ..delivery import Delivery, State, messages_of
from ..outages import OUTAGES
from ..sources.sources import MessageSource
from ..work import Work

log: logging.Logger = logging.getLogger("rqfast.worker")

# Leases are checked this often during their length, within these limits in seconds.
CHECKS_PER_LEASE, MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL = 20, 0.01, 1.0

# How often the thread checks whether the worker's loop is blocked, in seconds.
WATCH_INTERVAL = 0.1

# An extension is late if only this part of its lease is left.
LATE_FRACTION = 0.25

# The time to close the connections, and to end the thread, in seconds.
CLOSE_TIMEOUT, STOP_TIMEOUT = 0.5, 5.0


class LeaseRenewer:
    """Extends each lease when half of it is over. The first time, it opens a clone of the worker's transport."""

    def __init__(self, transport: AsyncTransport[Any]) -> None:
        self._transport = transport
        self._slots: dict[Work, Slots] = {}
        self._known_starts: dict[Work, set[Delivery]] = {}
        # The messages whose settlement has ended the lease, while its result is still on the way. They are not extended
        # again.
        self._ended: dict[Work, set[Delivery]] = {}
        self._thread: LoopThread | None = None
        self._watching: asyncio.Task[None] | None = None
        self._renewing: asyncio.Task[bool] | None = None
        self._clone: AsyncTransport[Any] | None = None
        self._sources: dict[Work, MessageSource] = {}

    def start(self, slots: Sequence[Slots]) -> None:
        """Extend the leases of these subscriptions from now on."""
        self._slots = {one.work: one for one in slots}
        self._thread = LoopThread()
        asyncio.run_coroutine_threadsafe(self._watch(), self._thread.loop)

    async def _watch(self) -> None:
        self._watching = asyncio.current_task()
        loop = asyncio.get_running_loop()
        interval = min([MAX_CHECK_INTERVAL, *(one.visibility / CHECKS_PER_LEASE for one in self._slots)])
        renewing: asyncio.Task[bool] | None = None
        next_check, was_late = -math.inf, False
        while True:
            await asyncio.sleep(max(min(interval, WATCH_INTERVAL), MIN_CHECK_INTERVAL))
            for work in self._slots:
                if stuck := work.held.take_stuck():
                    self._return(work, stuck)
            is_stalled = renewing is not None and not (renewing.done() and renewing.result())
            is_late = is_stalled and any(self._due(one, LATE_FRACTION) for one in self._slots)
            for work in self._slots if is_late != was_late else ():
                _on_loop(work, work.set_renewal_late, is_late)
            was_late = is_late
            if (renewing is None or renewing.done()) and loop.time() >= next_check:
                renewing = self._renewing = loop.create_task(self._renew_due())
                next_check = loop.time() + interval * 0.9

    def _return(self, work: Work, stuck: list[Delivery]) -> None:
        """Unclaim held messages while a handler blocks the worker's loop. If this fails, the loop does it later."""
        with contextlib.suppress(RqfastError):
            for delivery in stuck:
                unclaiming = self._source(work).unclaim_unused(delivery.message)
                unclaiming.add_done_callback(lambda done: done.cancelled() or done.exception())
        _on_loop(work, work.held.give_back, stuck)

    async def renew_due(self) -> None:
        """Extend all leases that are due now. Tests call this after they moved the clock."""
        if self._thread is not None:
            await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(self._renew_due(), self._thread.loop))

    async def _renew_due(self) -> bool:
        """Return whether the database has answered."""
        has_answered = True
        for work in self._slots:
            self._slots[work].log_stuck_handlers()
            self._ended[work] = {one for one in self._ended.get(work, ()) if one in work.active}
            if due := self._due(work, 0.5):
                try:
                    await self._extend(work, due)
                except RqfastError as error:
                    has_answered = has_answered and not isinstance(error, OUTAGES)
                    log.warning("%s: could not extend %d leases, retrying: %s", work.subscription.name, len(due), error)
                except Exception:
                    # This is a bug, but the other leases must still be extended.
                    log.exception("%s: could not extend %d leases", work.subscription.name, len(due))
        for work in self._slots if has_answered else ():
            if work.crashes.holds_ahead and work.subscription.inbox is None:
                with contextlib.suppress(RqfastError):  # The next check tries again.
                    await self._end_expiry(work)
        return has_answered

    async def _end_expiry(self, work: Work) -> None:
        """Save that slow handlers have started, for their messages that have `expires`.

        Otherwise, after a crash, such a message would look as if it had only waited in the worker. It could then expire
        although a handler has done a part of its work.
        """
        running = [one for one in work.active.copy() if one.state is State.RUNNING]
        slow = {one for one in running if one.seconds_since_start > WATCH_INTERVAL}
        new: list[Any] = messages_of(list(slow - self._known_starts.get(work, set())))
        if starts := [(one, 0) for one in new if may_expire(one)]:
            await self._source(work).save_starts(starts)
        self._known_starts[work] = slow

    async def _extend(self, work: Work, due: list[Delivery]) -> None:
        loop = asyncio.get_running_loop()
        start = loop.time()
        # Report extensions only for messages whose handler has started. Hooks would otherwise get `extended` for a
        # message before they get `claimed`.
        started = {one for one in due if one.has_started}
        lost = await self._source(work).extend([one.message for one in due], work.visibility)
        lost_ids = {id(message) for message in lost}
        for delivery in due:
            if id(delivery.message) not in lost_ids:
                work.settler.counts.extended += 1
                if delivery in started:
                    work.events.extended(delivery, loop.time() - start)
            elif delivery.state in (State.CLAIMED, State.STARTING, State.RUNNING):
                # Only before the handler ends does a refused extension prove that the lease was lost. Later, the
                # worker's own settlement may have ended the lease, and the result of that settlement decides.
                delivery.lease_lost = True
                _on_loop(work, self._slots[work].on_lease_lost, delivery)
            elif work.subscription.inbox is None:
                # Rows of user tables are left out. Their extension is refused as soon as a settlement has begun. That
                # settlement may still fail, and then the lease must be extended again.
                self._ended[work].add(delivery)

    def _due(self, work: Work, fraction: float) -> list[Delivery]:
        """Return the messages that have at most this part of their lease left."""
        seconds, active = work.visibility * fraction, work.active.copy().difference(self._ended.get(work, ()))
        return [one for one in active if one.message.remaining() <= seconds and not one.lease_lost]

    def _source(self, work: Work) -> MessageSource:
        if self._clone is None:
            self._clone = self._transport.worker_api.clone()
        if work not in self._sources:
            self._sources[work] = work.source.clone(self._clone)
        return self._sources[work]

    async def _close(self) -> None:
        await cancel_tasks(self._watching, self._renewing)
        if self._clone is None:
            return
        await asyncio.wait((asyncio.create_task(self._clone.close()),), timeout=CLOSE_TIMEOUT)
        # Tasks are left only if the database does not answer. Cancel them, or the connections would stay open.
        left = asyncio.all_tasks() - {asyncio.current_task()}
        for task in left:
            task.cancel()
        if left:
            await asyncio.gather(*left, return_exceptions=True)
            await self._clone.worker_api.close_backend()

    async def stop(self) -> None:
        """End the thread without blocking the worker's loop."""
        thread, self._thread = self._thread, None
        if thread is None:
            return
        closing = asyncio.run_coroutine_threadsafe(self._close(), thread.loop)
        try:
            async with asyncio.timeout(STOP_TIMEOUT):
                await asyncio.wrap_future(closing)
        except TimeoutError:
            thread.loop.call_soon_threadsafe(thread.loop.stop)
        else:
            thread.stop()  # Its loop is idle, so it ends at once.


def _on_loop(work: Work, function: Callable[[Any], None], argument: Any) -> None:
    with contextlib.suppress(RuntimeError):  # The loop is closed.
        work.loop.call_soon_threadsafe(function, argument)
