"""Keeps the leases of plain functions that still run when their worker no longer waits for them.

Python cannot stop a thread. If its message went back, another worker would handle the group next to it.
"""

from __future__ import annotations

import asyncio
import atexit
import logging
import threading
from collections.abc import Callable
from concurrent import futures
from typing import Any

from ...backends.threads import NoThread
from ...dispatch.threads.loop_thread import LoopThread
from ...errors import Closed, LeaseLost, RqfastError
from ...transport.aio import AsyncTransport
from ..delivery import Delivery
from ..outages import OUTAGES
from ..sources.sources import MessageSource

log: logging.Logger = logging.getLogger("rqfast.worker")

# How often the threads and their leases are checked, in seconds.
CHECK_INTERVAL = 0.05

# The delay between two tries while the database is down, in seconds.
RETRY_INTERVAL = 1.0

# How long a program that ends waits for the database, in seconds. After that, the leases expire.
EXIT_TIMEOUT = 2.0


class LateHandlers:
    """Extends each lease until its thread has ended, and then settles the message.

    It outlives the worker, so it has its own thread and connection for as long as it has messages.

    Args:
        connect: returns a transport of the worker's queue that stays open when the worker's is closed.
    """

    def __init__(self, connect: Callable[[], AsyncTransport[Any]]) -> None:
        self._connect = connect
        self._lock = threading.Lock()
        # The length of each lease.
        self._kept: dict[Delivery, float] = {}
        self._thread: LoopThread | None = None
        self._tending: futures.Future[None]
        self._is_exiting = False

    def keep(self, delivery: Delivery, visibility: float) -> None:
        """Take over a message that the worker is finished with."""
        log.warning(
            "%s: the handler of %s still runs in its thread; its group waits until the handler or the process ends",
            delivery.subscription.name, delivery, extra=delivery.log_fields,
        )  # fmt: skip
        with self._lock:
            if self._thread is None:
                try:
                    self._thread = LoopThread()
                except (NoThread, OSError) as error:
                    log.error("cannot extend the lease of %s: %s", delivery, error)
                    return
                self._tending = asyncio.run_coroutine_threadsafe(self._tend_all(), loop := self._thread.loop)
                self._tending.add_done_callback(lambda _: loop.stop())
                atexit.register(self._on_exit)
            self._kept[delivery] = visibility

    def _on_exit(self) -> None:
        self._is_exiting = True
        # A forked child has the hook, but not the thread.
        if (thread := self._thread) and thread.is_alive():
            futures.wait([self._tending], EXIT_TIMEOUT)

    def _left(self) -> list[Delivery]:
        """Return the messages that are kept. If there are none, the thread must end."""
        with self._lock:
            if not self._kept:
                self._thread = None
                atexit.unregister(self._on_exit)
            return list(self._kept)

    async def _tend_all(self) -> None:
        transport = self._connect()
        clones: dict[MessageSource, MessageSource] = {}
        try:
            while kept := self._left():
                clones |= {source: source.clone(transport) for source in {one.source for one in kept} - clones.keys()}
                await asyncio.gather(*(self._tend(one, clones[one.source]) for one in kept))
                await asyncio.sleep(CHECK_INTERVAL)
        finally:
            await transport.close()

    async def _tend(self, delivery: Delivery, source: MessageSource) -> None:
        try:
            if await self._extend_or_settle(delivery, source):
                return
        except Closed, LeaseLost:
            pass
        except OUTAGES as error:
            log.warning("could not extend or end the lease of %s, retrying: %s", delivery, error)
            await asyncio.sleep(RETRY_INTERVAL)
            return
        except RqfastError as error:
            log.error("cannot extend or end the lease of %s: %s", delivery, error)
        del self._kept[delivery]

    async def _extend_or_settle(self, delivery: Delivery, source: MessageSource) -> bool:
        """Return whether the message must still be kept."""
        message, visibility = delivery.message, self._kept[delivery]
        if not delivery.is_in_thread:
            assert delivery.outcome is not None
            await delivery.outcome.settle(source, message)
            return False
        if self._is_exiting:
            # A lease that expires would count as a crash. The delay covers the exit hooks that run after this one.
            await source.nack(message, max(message.remaining(), visibility / 2), None, False)
            return False
        if message.remaining() <= visibility / 2 and await source.extend([message], visibility):
            delivery.lease_lost = True
        return not delivery.lease_lost
