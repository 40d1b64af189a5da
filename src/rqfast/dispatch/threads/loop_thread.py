"""An event loop in a thread of its own, for blocking callers."""

from __future__ import annotations

import asyncio
import logging
import threading
import weakref
from collections.abc import Callable, Coroutine
from concurrent import futures
from typing import Any

from ..._core import BlockingResult
from ...backends.threads import start_thread
from ...errors import Closed
from ...interrupts import raise_interrupt
from .greenlets import own_loop

STOP_TIMEOUT, TIDY_TIMEOUT = 5.0, 0.2

log: logging.Logger = logging.getLogger("rqfast")

# The threads that are closing dropped transports.
_ending: weakref.WeakSet[threading.Thread] = weakref.WeakSet()


def wait_for_dropped() -> None:
    """Wait until the transports that were dropped have closed."""
    for thread in list(_ending):
        thread.join()


def new_slot() -> BlockingResult:
    """Return a result that a thread can wait for.

    A `concurrent.futures.Future` has a Condition. Ctrl-C can leave that locked, and the loop would wait forever.
    """
    lock = threading.Lock()
    lock.acquire()
    return BlockingResult(lock)


class LoopThread:
    """An event loop in a daemon thread of its own.

    Raises:
        OSError: the loop cannot be opened, as in a process that has too many open files.
        NoThread: the thread cannot start.
    """

    def __init__(self) -> None:
        self._started = new_slot()
        self._cancelled: weakref.ref[asyncio.Task[Any]] | None = None
        self._thread = threading.Thread(target=self._run, name="rqfast-loop", daemon=True)
        start_thread(self._thread)
        self.loop: asyncio.AbstractEventLoop = self.wait(self._started)

    def _run(self) -> None:
        try:
            with own_loop() as loop:
                asyncio.set_event_loop(loop)
                self._started.set_result(loop)
                loop.run_forever()
        except Exception as error:
            if self._started.done():
                raise
            self._started.set_exception(error)

    @property
    def is_current_thread(self) -> bool:
        return threading.get_ident() == self._thread.ident

    def is_alive(self) -> bool:
        return self._thread.is_alive()

    def wait(self, slot: BlockingResult, is_late: Callable[[], bool] = bool) -> Any:
        """Return the result that the loop puts into `slot`. Raise TimeoutError once `is_late` returns True."""
        while not slot.lock.acquire(timeout=1.0):
            if not self.is_alive() and not slot.done():
                raise Closed("the transport was closed while this call was waiting")
            if is_late():
                raise TimeoutError("rqfast's loop did not answer in time")
        return slot.result()

    def run(self, work: Coroutine[Any, Any, Any]) -> Any:
        """See `call`."""
        return self.call(lambda: work)

    def call(self, work: Callable[[], Coroutine[Any, Any, Any]], is_late: Callable[[], bool] = bool) -> Any:
        """Run a coroutine function on the loop and wait for it in the calling thread. An interrupt cancels it."""
        slot = new_slot()
        tasks: list[asyncio.Task[Any]] = []

        def start() -> None:
            tasks.append(self.loop.create_task(work()))
            tasks[0].add_done_callback(finish)

        def finish(task: asyncio.Task[Any]) -> None:
            # The task is freed here. In the caller's thread, Python would ignore a Ctrl-C during that.
            tasks.clear()
            try:
                slot.set_result(task.result())
            except asyncio.CancelledError:
                slot.set_exception(futures.CancelledError())
            except BaseException as error:
                slot.set_exception(error)

        def cancel() -> None:
            for task in tasks:
                task.cancel()
                self._cancelled = weakref.ref(task)

        try:
            if not self.call_soon(start):
                raise Closed("this transport was closed")
            return self.wait(slot, is_late)
        except BaseException:
            self.call_soon(cancel)
            raise

    def call_soon(self, callback: Callable[..., object], *arguments: Any) -> bool:
        """Schedule a callback from any thread. Return False if the loop has ended."""
        try:
            self.loop.call_soon_threadsafe(callback, *arguments)
        except RuntimeError as error:
            raise_interrupt(error)
            return False
        return True

    def stop_after(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Run one last coroutine on the loop, then end the loop and its thread. Do not wait for any of it."""

        def stop(done: asyncio.Future[Any]) -> None:
            if not done.cancelled() and (error := done.exception()) is not None:
                log.warning("a transport that was dropped could not be closed: %s", error)
            self.loop.stop()

        _ending.add(self._thread)
        self.call_soon(lambda: asyncio.ensure_future(work()).add_done_callback(stop))

    def stop(self) -> None:
        """End the loop and its thread. Work that an interrupt has cancelled gets a moment to close its connections."""
        self.call_soon(self._stop_when_tidy)
        self._thread.join(STOP_TIMEOUT)

    def _stop_when_tidy(self) -> None:
        task = None if self._cancelled is None else self._cancelled()
        if task is None or task.done():
            self.loop.stop()
        else:
            task.add_done_callback(lambda _: self.loop.stop())
            self.loop.call_later(TIDY_TIMEOUT, self.loop.stop)
