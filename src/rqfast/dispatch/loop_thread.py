"""An event loop in a thread of its own, for blocking callers."""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import logging
import math
import threading
import time
import weakref
from collections.abc import Callable, Coroutine
from concurrent import futures
from typing import Any

from ..errors import Closed

CLOSE_TIMEOUT = 15.0

log: logging.Logger = logging.getLogger("rqfast")

# The threads that are closing dropped transports.
_ending: weakref.WeakSet[threading.Thread] = weakref.WeakSet()


@atexit.register
def _wait_for_dropped() -> None:
    for thread in list(_ending):
        thread.join(CLOSE_TIMEOUT)


class LoopThread:
    """An event loop in a daemon thread of its own."""

    def __init__(self) -> None:
        self.loop: asyncio.AbstractEventLoop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._run, name="rqfast-loop", daemon=True)
        self._thread.start()

    def _run(self) -> None:
        asyncio.set_event_loop(self.loop)
        try:
            self.loop.run_forever()
        finally:
            self.loop.close()

    @property
    def is_current_thread(self) -> bool:
        return threading.get_ident() == self._thread.ident

    def is_alive(self) -> bool:
        return self._thread.is_alive()

    def run(self, work: Coroutine[Any, Any, Any], timeout: float | None = None) -> Any:
        """Run a coroutine on the loop and wait for it in the calling thread."""
        running = asyncio.run_coroutine_threadsafe(work, self.loop)
        give_up = math.inf if timeout is None else time.monotonic() + timeout
        try:
            # With `result(timeout)`, a TimeoutError could also come from `work`.
            while not futures.wait([running], 1.0).done:
                if not self._thread.is_alive():
                    raise Closed("this transport was closed meanwhile")
                if time.monotonic() > give_up:
                    raise TimeoutError(f"rqfast's loop did not end within {timeout:g} s")
            return running.result()
        except BaseException:
            running.cancel()
            raise

    def stop_after(self, work: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """Run one last coroutine on the loop, then end the loop and its thread. Do not wait for any of it."""

        def stop(done: asyncio.Future[Any]) -> None:
            if not done.cancelled() and (error := done.exception()) is not None:
                log.warning("a transport that was dropped could not be closed: %s", error)
            self.loop.stop()

        _ending.add(self._thread)
        with contextlib.suppress(RuntimeError):
            self.loop.call_soon_threadsafe(lambda: asyncio.ensure_future(work()).add_done_callback(stop))

    def stop(self) -> None:
        """End the loop and its thread."""
        with contextlib.suppress(RuntimeError):
            self.loop.call_soon_threadsafe(self.loop.stop)
        self._thread.join(5.0)
