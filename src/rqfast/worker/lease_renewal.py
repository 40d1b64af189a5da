"""Extends the leases of messages in work.

This runs in its own thread, with its own event loop and connections. So a handler that blocks the worker's loop keeps
its message.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Sequence
from typing import Any

from ..dispatch.loop_thread import LoopThread
from ..errors import RqfastError
from ..transport.aio import AsyncTransport
from .consumer import Consumer
from .delivery import Delivery, State
from .sources import MessageSource

log: logging.Logger = logging.getLogger("rqfast.worker")

# Leases are checked this often during their length, within these limits in seconds.
CHECKS_PER_LEASE, MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL = 20, 0.01, 1.0

# The time to close the connections, and to end the thread, in seconds.
CLOSE_TIMEOUT, STOP_TIMEOUT = 0.5, 5.0


class LeaseRenewer:
    """Extends each lease when half of it is over. The first time, it opens a clone of the worker's transport."""

    def __init__(self, transport: AsyncTransport[Any]) -> None:
        self._transport = transport
        self._consumers: Sequence[Consumer] = ()
        self._thread: LoopThread | None = None
        self._watching: asyncio.Task[None] | None = None
        self._clone: AsyncTransport[Any] | None = None
        self._sources: dict[Consumer, MessageSource] = {}

    def start(self, consumers: Sequence[Consumer]) -> None:
        """Extend the leases of these consumers from now on."""
        self._consumers = consumers
        self._thread = LoopThread()
        asyncio.run_coroutine_threadsafe(self._watch(), self._thread.loop)

    async def _watch(self) -> None:
        self._watching = asyncio.current_task()
        interval = min([MAX_CHECK_INTERVAL, *(one.visibility / CHECKS_PER_LEASE for one in self._consumers)])
        while True:
            await asyncio.sleep(max(interval, MIN_CHECK_INTERVAL))
            await self._renew_due()

    async def renew_due(self) -> None:
        """Extend all leases that are due now. Tests call this after they moved the clock."""
        if self._thread is not None:
            await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(self._renew_due(), self._thread.loop))

    async def _renew_due(self) -> None:
        for consumer in self._consumers:
            consumer.log_stuck_handlers()
            consumer.check_prefetched()
            due = consumer.due_for_extension()
            if due:
                try:
                    await self._extend(consumer, due)
                except RqfastError as error:
                    log.warning("%s: could not extend %d leases, retrying: %s", consumer.name, len(due), error)
                except Exception:
                    # This is a bug, but the other leases must still be extended.
                    log.exception("%s: could not extend %d leases", consumer.name, len(due))

    async def _extend(self, consumer: Consumer, due: list[Delivery]) -> None:
        loop = asyncio.get_running_loop()
        start = loop.time()
        lost = await self._source(consumer).extend([one.message for one in due], consumer.visibility)
        lost_ids = {id(message) for message in lost}
        for delivery in due:
            if id(delivery.message) not in lost_ids:
                consumer.counts.extended += 1
                consumer.events.extended(delivery, loop.time() - start)
            elif delivery.state in (State.CLAIMED, State.RUNNING):
                # In other states, a settlement may have ended the lease, and its result tells.
                delivery.lease_lost = True
                consumer.on_lease_lost(delivery)

    def _source(self, consumer: Consumer) -> MessageSource:
        if self._clone is None:
            self._clone = self._transport.worker_api.clone()
        if consumer not in self._sources:
            self._sources[consumer] = consumer.source.clone(self._clone)
        return self._sources[consumer]

    async def _close(self) -> None:
        if self._watching is not None:
            self._watching.cancel()
            await asyncio.wait((self._watching,))
        if self._clone is None:
            return
        await asyncio.wait((asyncio.create_task(self._clone.close()),), timeout=CLOSE_TIMEOUT)
        # Tasks are only left if the database does not answer.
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
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(STOP_TIMEOUT):
                await asyncio.wrap_future(closing)
        await asyncio.to_thread(thread.stop)
