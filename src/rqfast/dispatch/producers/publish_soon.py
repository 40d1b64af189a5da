"""The calls in the background of threads (`publish_soon`, `ack_soon`), and their futures."""

from __future__ import annotations

import logging
import math
import os
import threading
import time
from collections import deque
from collections.abc import Callable, Generator
from concurrent import futures
from contextlib import closing
from copy import copy
from typing import Any

from ..._core import DeferredResult, Operation, Publish, Stream
from ...arguments.options import TransportOptions
from ...backends import exiting
from ...backends.locks import Sleepers, release_held
from ...errors import LeaseLost, OutcomeUnknown, Unavailable
from .child_exit import finish_before_exit
from .outgoing import Outgoing, WaitUntil, log_unreported
from .waiters import Links

log: logging.Logger = logging.getLogger("rqfast")

# How many seconds after `timeout` the calls of an outage have surely failed.
EXIT_SLACK = 5.0

# From `concurrent.futures`.
_PENDING, _FINISHED = "PENDING", "FINISHED"

# Held to create a future's locks, or to finish it without them.
_lazy_lock = threading.RLock()


def _after_fork() -> None:
    # A thread of the parent may have held it.
    global _lazy_lock
    _lazy_lock = threading.RLock()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


class ThreadOutgoing(Outgoing):
    """The streams of threads.

    Attributes:
        results: the results that wait for `deliver`.
        on_result: is called when there is such a result and there was none before. It can be None.
    """

    def __init__(self, options: TransportOptions, timeout: float, name: str) -> None:
        super().__init__(options, timeout, name)
        self.results: deque[DeferredResult] = deque()
        self.on_result: Callable[[], None] | None = None
        self._sleepers = Sleepers()
        self._threads = threading.local()

    def own_stream(self) -> Stream:
        """Return the stream of this thread."""
        try:
            stream: Stream = self._threads.stream
        except AttributeError:
            stream = self._threads.stream = self.new_stream()
            finish_before_exit(self)
        return stream

    def start(self, call: Operation, launch: Callable[[Operation], None], check: Callable[[], None]) -> PublishFuture:
        """Run an operation in the background, as soon as there is room.

        Args:
            launch: passes it to the batcher.
            check: raises an error if this thread cannot wait.
        """
        if exiting.has_begun:
            exiting.refuse_outcome(call)
        stream, streams = self.own_stream(), self.streams
        if not streams.has_room:
            check()
            self.run(self._wait_for_room())
        stream.check(call)
        future = PublishFuture(call, stream, self)
        try:
            stream.add(call)
            launch(call)
        except BaseException:
            future.relay.cancel()
            self.update()
            raise
        return future

    def _wait_for_room(self) -> Generator[WaitUntil, None, None]:
        error = yield from self.until(lambda: self.streams.has_room or self.streams.is_closed)
        if error is not None:
            raise copy(error)

    def run(self, steps: Generator[WaitUntil, None, None], sleep: Callable[[WaitUntil], None] | None = None) -> None:
        """Run steps in this thread."""
        with closing(steps):
            for step in steps:
                (sleep or self.sleep)(step)

    def sleep(self, step: WaitUntil) -> None:
        """Sleep until a step is over."""
        end = time.monotonic() + step.seconds
        while not step.is_over() and (left := end - time.monotonic()) > 0:
            self.check_process()
            self._sleepers.sleep(min(left, 1.0), step.is_over)

    def finish_at_exit(self) -> None:
        """Wait for the calls in the background, and log those that have failed. The queue stays open.

        The wait has a limit, because a callback may block their thread. Closing the queue finishes the rest.
        """
        if self.pid != os.getpid():
            return
        began = time.monotonic()
        try:
            self.run(self.finish(), lambda step: self.sleep(step._replace(seconds=self.timeout + EXIT_SLACK)))
        except BaseException:
            log_unreported(self.streams, self.name, self.pid)
            raise
        if isinstance(self.streams.failures.error, Unavailable | OutcomeUnknown):
            self.stalled_at_exit = time.monotonic() - began
        self.log_unreported()

    def finish_in_child(self) -> None:
        """See `Producer`."""
        self.run(self.finish())
        self.log_unreported()

    def check_process(self) -> None:
        if self.pid != os.getpid():
            raise OutcomeUnknown("the process forked during this call, and the parent finishes it")

    def update(self) -> None:
        super().update()
        self._sleepers.wake()

    def deliver(self) -> None:
        """Give futures their results. Call this outside the main thread, where a signal could interrupt callbacks."""
        while self.results:
            others: list[DeferredResult] = []
            with _lazy_lock:
                while self.results:
                    relay = self.results.popleft()
                    future = relay.future
                    if relay.error is None and future.is_unobserved:
                        future._result = relay.value
                        future._state = _FINISHED
                        relay.is_delivered, relay.future = True, None
                    else:
                        others.append(relay)
            self.update()
            for relay in others:
                self._set_result(relay)
        self.update()

    def _set_result(self, relay: DeferredResult) -> None:
        if relay.error is None:
            relay.future.set_result(relay.value)
            return
        if self.logs_lost and isinstance(relay.error, LeaseLost):
            log.warning("%s", relay.error)
        relay.future.set_exception(relay.error)

    def on_delivered(self, future: Any) -> None:
        """Free the slot of a call before the user's callbacks run."""
        future.relay.is_delivered, future.relay.future = True, None
        future.stream.advance()
        self._sleepers.wake()


class Waiters(list[Any]):
    """The threads that wait for a future, as in `concurrent.futures.wait`."""

    def append(self, waiter: Any) -> None:
        waiter.since = time.monotonic()
        super().append(waiter)


class Sleeper:
    """A thread that waits for a future. `ThreadOutgoing` wakes it."""

    def add_result(self, future: object) -> None:
        """Do nothing. `Future` calls this and the next two methods."""

    add_exception = add_cancelled = add_result


class PublishFuture(futures.Future[Any]):
    """The future of a call in the background. Cancelling it early stops the call.

    Most of these futures are never awaited. `Future` needs a Condition and lists for that, which cost more than the
    rest of a publish. So they are created at first use. Ctrl-C can leave a Condition locked, so threads that wait for a
    result do not use it.
    """

    # The lazy attributes are missing. Hold `_lazy_lock` to read this.
    is_unobserved = True
    _state = _PENDING
    _result = None
    _links: Links
    _exception: BaseException | None = None

    def __init__(self, call: Operation, stream: Stream, outgoing: ThreadOutgoing) -> None:
        self.stream, self._outgoing = stream, outgoing
        self._group, self._made = call.group if type(call) is Publish else "", call.made
        self.relay = call.future = DeferredResult(self, call, outgoing.results, outgoing.on_result)

    def __getattr__(self, name: str) -> Any:
        if name not in ("_condition", "_waiters", "_links", "_done_callbacks"):
            raise AttributeError(f"{type(self).__name__} has no {name}")
        mine = self.__dict__
        lazy = {
            "_condition": threading.Condition(),
            "_waiters": Waiters(),
            "_links": Links(),
            "_done_callbacks": [self._outgoing.on_delivered],
            "is_unobserved": False,
        }
        try:
            with _lazy_lock:
                # Make no call between check and update. A signal handler could run there and do the same.
                if "_condition" not in mine:
                    mine |= lazy
        except BaseException:
            release_held(_lazy_lock)
            raise
        return mine[name]

    @property
    def waited_since(self) -> float:
        """The monotonic time since which somebody waits for it, or infinity."""
        if self.is_unobserved:
            return math.inf
        threads: list[Any] = self._waiters[:1]
        since: float = threads[0].since if threads else math.inf
        return min(since, self._links.waited_since(self))

    def done(self) -> bool:
        return self._state != _PENDING

    def cancelled(self) -> bool:
        return self._state not in (_PENDING, _FINISHED)

    def running(self) -> bool:
        return False

    def cancel(self) -> bool:
        """Cancel the call. Return False if it is in flight, has its result, is waited for, or was given to asyncio."""
        # `asyncio.wait_for` cancels the future that `wrap_future` has wrapped, but means only its wait.
        if not self._waiters and not self._links and self.relay.cancel():
            self._use_condition(super().cancel)
            self._use_condition(self.set_running_or_notify_cancel)
            self._outgoing.update()
        return self.cancelled()

    def add_done_callback(self, fn: Callable[[futures.Future[Any]], object]) -> None:
        self._links.add(fn)
        self._use_condition(super().add_done_callback, fn)

    def _use_condition(self, method: Callable[..., object], *arguments: Any) -> None:
        try:
            method(*arguments)
        except BaseException:
            release_held(self._condition)  # type: ignore[arg-type]
            raise

    def peek_exception(self) -> BaseException | None:
        """Return the error of a future that is done. This does not count as reporting it."""
        return self._exception

    def exception(self, timeout: float | None = None) -> BaseException | None:
        if not self.done():
            self._wait(math.inf if timeout is None else timeout)
        if self.cancelled():
            raise futures.CancelledError
        if self._exception is not None and not self._links.is_read_in_vain(self):
            self.stream.lift(self._group, self._made)
        return self._exception

    def result(self, timeout: float | None = None) -> Any:
        if (error := self.exception(timeout)) is not None:
            raise error
        return self._result

    def _wait(self, seconds: float) -> None:
        sleeper: Any = Sleeper()
        try:
            self._waiters.append(sleeper)
            self._outgoing.sleep(WaitUntil(self.done, seconds))
        finally:
            # A future that is done may be going through this list.
            if not self.done() and sleeper in self._waiters:
                self._waiters.remove(sleeper)
        if not self.done():
            raise TimeoutError
