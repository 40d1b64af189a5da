"""Runs `publish_soon` calls of blocking transports in a thread, and gives futures their results."""

from __future__ import annotations

import os
import threading
from collections import deque
from collections.abc import Callable
from concurrent import futures
from queue import SimpleQueue
from typing import Any

from .._core import DeferredResult, Operation
from ..backends.locks import NonReentrantLock, release_held
from ..errors import RqfastError
from .in_flight_limit import Pending, ThreadBacklog

# From `concurrent.futures`.
_FUTURE_FINISHED = "FINISHED"

# Held to create a future's locks, or to finish it without them.
_lazy_lock = threading.RLock()


def _after_fork() -> None:
    # A thread of the parent may have held it.
    global _lazy_lock
    _lazy_lock = threading.RLock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


class PublishFuture(futures.Future[Any]):
    """The future of a call in the background. Its result goes through the outbox. Cancelling it early stops the call.

    Most of these futures are never awaited. `Future` needs a Condition and lists for that, which cost more than the
    rest of a publish. So they are created at first use.
    """

    _state = "PENDING"
    _result = None
    _exception = None

    def __init__(
        self,
        call: Operation,
        backlog: ThreadBacklog,
        outbox: deque[DeferredResult],
        wake: Callable[[], None] | None = None,
    ) -> None:
        self.backlog = backlog
        self.relay = call.future = DeferredResult(self, outbox, wake)

    def __getattr__(self, name: str) -> Any:
        if name not in ("_condition", "_waiters", "_done_callbacks"):
            raise AttributeError(f"{type(self).__name__} has no {name}")
        mine = self.__dict__
        condition = threading.Condition()
        try:
            with _lazy_lock:
                # Make no call between check and update. A signal handler could run there and do the same.
                if "_condition" not in mine:
                    # Free the slot before the user's callbacks run.
                    ended = [] if self._state == _FUTURE_FINISHED else [self.backlog.ended]
                    mine |= {"_waiters": [], "_done_callbacks": ended, "_condition": condition}
        except BaseException:
            release_held(_lazy_lock)
            raise
        return mine[name]

    @property
    def is_unobserved(self) -> bool:
        """Whether the lazy attributes are missing. Hold `_lazy_lock`."""
        return "_condition" not in self.__dict__

    def cancel(self) -> bool:
        """Cancel the call. Return False if it has already taken effect."""
        if self.relay.done():
            return False
        self.relay.abandon()
        return super().cancel()


def deliver_results(outbox: deque[DeferredResult]) -> None:
    """Give the futures in an outbox their results, unless they were cancelled.

    Call this outside the main thread. A signal could interrupt callbacks there.
    """
    while outbox:
        arrived: dict[ThreadBacklog, list[Pending]] = {}
        others: list[DeferredResult] = []
        with _lazy_lock:
            while outbox:
                relay = outbox.popleft()
                future = relay.future
                if relay.error is None and future.is_unobserved:
                    future._result = relay.value
                    future._state = _FUTURE_FINISHED
                    arrived.setdefault(future.backlog, []).append(future)
                else:
                    others.append(relay)
        for backlog, many in arrived.items():
            backlog.arrived(many)
        for relay in others:
            _set_result(relay)


def _set_result(relay: DeferredResult) -> None:
    if not relay.future.set_running_or_notify_cancel():
        return
    if relay.error is not None:
        relay.future.set_exception(relay.error)
    else:
        relay.future.set_result(relay.value)


class DeliveryThread:
    """A daemon thread, started when it is first needed.

    Only this thread gives futures their results. In the main thread, a signal could interrupt their callbacks in the
    middle of a batch.

    Args:
        work: runs all waiting calls.

    Attributes:
        outbox: the results that wait for delivery.
    """

    def __init__(self, work: Callable[[], None]) -> None:
        self._work = work
        self._thread: threading.Thread | None = None
        self._starting = NonReentrantLock()
        # Unlike an Event, this is safe in a signal handler that interrupts its own thread.
        self._wanted: SimpleQueue[None] = SimpleQueue()
        self._stopping = False
        self._at_end: Callable[[], None] | None = None
        self.outbox: deque[DeferredResult] = deque()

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

    def _is_asleep(self) -> bool:
        return self._thread is None or not self._thread.is_alive()

    def _start(self) -> None:
        if self._is_asleep():
            self._thread = threading.Thread(target=self._run, name="rqfast: publish_soon", daemon=True)
            self._thread.start()

    def stop(self) -> None:
        """Deliver the last results and end the thread."""
        thread, self._stopping = self._thread, True
        self._wanted.put(None)
        if thread is not None and thread is not threading.current_thread():
            thread.join()
        # Reject calls that arrived while the transport was closing.
        self._work_and_deliver()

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
            self._wanted.get()
            is_last = self._stopping
            self._work_and_deliver()
        if self._at_end is not None:
            self._at_end()

    def _work_and_deliver(self) -> None:
        self._work()
        deliver_results(self.outbox)
