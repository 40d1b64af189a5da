"""The thread that runs the calls in the background of a blocking transport for a SQLite file."""

from __future__ import annotations

import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from queue import Empty, SimpleQueue

from ...backends.locks import NonReentrantLock
from ...backends.threads import start_thread
from ...errors import RqfastError


class DeliveryThread:
    """A daemon thread, started when it is first needed.

    Only this thread gives futures their results. In the main thread, a signal could interrupt their callbacks in the
    middle of a batch.

    Args:
        work: runs all waiting calls, and delivers their results.
    """

    def __init__(self, work: Callable[[], None]) -> None:
        self._work = work
        self._thread: threading.Thread | None = None
        self._starting = NonReentrantLock()
        # Unlike an Event, this is safe in a signal handler that interrupts its own thread.
        self._wanted: SimpleQueue[None] = SimpleQueue()
        self._stopping = False
        self._at_end: Callable[[], None] | None = None
        self._later: deque[tuple[float, Callable[[], object]]] = deque()

    def check_thread(self) -> None:
        """Raise RqfastError in the delivery thread, which would wait for itself."""
        if threading.current_thread() is self._thread:
            raise RqfastError("a callback of publish_soon must not wait for other such calls; use another thread")

    def want(self) -> None:
        """Wake or start the thread."""
        if self._wanted.empty():
            self._wanted.put(None)
        if self._is_asleep() and not self._starting.is_mine:
            self._starting.run(self._start)

    def call_later(self, seconds: float, callback: Callable[[], object] = bool) -> None:
        """Run `callback` and then the waiting calls in the thread. `seconds` must be the same each time."""
        self._later.append((time.monotonic() + seconds, callback))
        if threading.current_thread() is not self._thread:
            self.want()

    def _is_asleep(self) -> bool:
        return self._thread is None or not self._thread.is_alive()

    def _start(self) -> None:
        if self._is_asleep():
            self._thread = threading.Thread(target=self._run, name="rqfast: publish_soon", daemon=True)
            start_thread(self._thread)

    def stop(self) -> None:
        """Deliver the last results and end the thread."""
        thread, self._stopping = self._thread, True
        self._wanted.put(None)
        if thread is not None and thread.is_alive() and thread is not threading.current_thread():
            thread.join()
        # Reject calls that arrived while the transport was closing.
        self._work()

    def stop_soon(self, at_end: Callable[[], None]) -> None:
        """Let the thread deliver the last results, call `at_end` and end. Without a thread, call it here."""
        if self._is_asleep():
            at_end()
        else:
            self._at_end, self._stopping = at_end, True
            self._wanted.put(None)

    def _run(self) -> None:
        is_last = False
        while not is_last:
            with suppress(Empty):
                self._wanted.get(timeout=max(0.0, self._later[0][0] - time.monotonic()) if self._later else None)
            if self._thread is not threading.current_thread():
                # Ctrl-C came while this thread was starting, and another one has replaced it.
                self._wanted.put(None)
                return
            is_last = self._stopping
            while self._later and self._later[0][0] <= time.monotonic():
                self._later.popleft()[1]()
            self._work()
        if self._at_end is not None:
            self._at_end()
