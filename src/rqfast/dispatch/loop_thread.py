"""An event loop in a thread of its own, for blocking callers."""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import logging
import os
import sys
import threading
import weakref
from collections.abc import Callable, Coroutine
from typing import Any

from .._core import BlockingResult
from ..errors import Closed

STOP_TIMEOUT = 5.0

log: logging.Logger = logging.getLogger("rqfast")

# The threads that are closing dropped transports.
_ending: weakref.WeakSet[LoopThread] = weakref.WeakSet()


@atexit.register
def _wait_for_dropped() -> None:
    for thread in list(_ending):
        thread.join()


def new_slot() -> BlockingResult:
    """Return a result that a thread can wait for.

    A `concurrent.futures.Future` has a Condition. Ctrl-C can leave that locked, and the loop would wait forever.
    """
    lock = threading.Lock()
    lock.acquire()
    return BlockingResult(lock)


def _start_thread(run: Callable[[], None]) -> threading.Thread | None:
    """Run a function in a thread of the operating system. Under gevent, it has no `Thread`."""
    gevent = sys.modules.get("gevent.monkey")
    if gevent is not None and gevent.is_module_patched("threading"):
        # A `Thread` would be a greenlet. All other greenlets would then see a running loop, which Django refuses.
        gevent.get_original("_thread", "start_new_thread")(run, ())
        return None
    thread = threading.Thread(target=run, name="rqfast-loop", daemon=True)
    thread.start()
    return thread


class LoopThread:
    """An event loop in a daemon thread of its own.

    Raises:
        OSError: the loop cannot be opened, as in a process that has too many open files.
    """

    def __init__(self) -> None:
        self._started, self._ended = new_slot(), new_slot()
        self._ident, self._pid = 0, os.getpid()
        self._thread = _start_thread(self._run)
        self.loop: asyncio.AbstractEventLoop = self.wait(self._started)

    def _run(self) -> None:
        self._ident = threading.get_ident()
        try:
            # Under gevent, the loop's sockets belong to the thread that opens them.
            with contextlib.closing(asyncio.new_event_loop()) as loop:
                asyncio.set_event_loop(loop)
                self._started.set_result(loop)
                loop.run_forever()
        except Exception as error:
            if self._started.done():
                raise
            self._started.set_exception(error)
        finally:
            self._ended.set_result(None)

    @property
    def is_current_thread(self) -> bool:
        return threading.get_ident() == self._ident

    def is_alive(self) -> bool:
        return not self._ended.done() and self._pid == os.getpid()

    def wait(self, slot: BlockingResult, is_late: Callable[[], bool] = bool) -> Any:
        """Return the result that the loop puts into `slot`. Raise TimeoutError once `is_late` returns True."""
        while not slot.lock.acquire(timeout=1.0):
            if not self.is_alive() and not slot.done():
                raise Closed("the transport was closed while this call was waiting")
            if is_late():
                raise TimeoutError("rqfast's loop did not answer in time")
        return slot.result()

    def run(self, work: Coroutine[Any, Any, Any], is_late: Callable[[], bool] = bool) -> Any:
        """Run a coroutine on the loop and wait for it in the calling thread. An interrupt cancels it."""
        slot = new_slot()
        tasks: list[asyncio.Task[Any]] = []

        def start() -> None:
            tasks.append(self.loop.create_task(work))
            tasks[0].add_done_callback(slot.set_result)

        def cancel() -> None:
            for task in tasks:
                task.cancel()
                task.add_done_callback(lambda done: done.cancelled() or done.exception())
            if not tasks:
                work.close()

        try:
            if not self.call_soon(start):
                raise Closed("this transport was closed")
            return self.wait(slot, is_late).result()
        except BaseException:
            if not self.call_soon(cancel) and not tasks:
                work.close()
            raise

    def call_soon(self, callback: Callable[..., object], *arguments: Any) -> bool:
        """Schedule a callback from any thread. Return False if the loop has ended."""
        try:
            self.loop.call_soon_threadsafe(callback, *arguments)
        except RuntimeError:
            return False
        return True

    def stop_after(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Run one last coroutine on the loop, then end the loop and its thread. Do not wait for any of it."""

        def stop(done: asyncio.Future[Any]) -> None:
            if not done.cancelled() and (error := done.exception()) is not None:
                log.warning("a transport that was dropped could not be closed: %s", error)
            self.loop.stop()

        _ending.add(self)
        self.call_soon(lambda: asyncio.ensure_future(work()).add_done_callback(stop))

    def stop(self) -> None:
        """End the loop and its thread."""
        self.call_soon(self.loop.stop)
        self.join(STOP_TIMEOUT)

    def join(self, timeout: float | None = None) -> None:
        """Wait until the loop and its thread have ended."""
        if self._thread is not None:
            self._thread.join(timeout)
        elif self.is_alive():
            self._ended.lock.acquire(timeout=-1 if timeout is None else timeout)
