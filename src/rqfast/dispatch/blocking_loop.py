"""The dispatcher of a blocking transport for a cluster or a hub. All threads share an event loop and its batches."""

from __future__ import annotations

import contextlib
import os
import time
from collections import deque
from collections.abc import Callable, Hashable, Sequence
from copy import copy
from functools import partial
from threading import get_ident
from typing import Any, TypeVar

from .._core import (
    BlockingResult,
    Claim,
    Lease,
    Operation,
    Publish,
    ResultSlot,
    RowStream,
    Settlement,
    Transaction,
    start_timeout,
)
from ..arguments.options import TransportOptions
from ..backends import exiting
from ..backends.base import Backend, Query
from ..backends.clock import QueueClock
from ..backends.locks import NonReentrantLock
from ..errors import Closed, RqfastError, Unavailable
from ..interrupts import raise_interrupt
from ..sql import Statements
from .async_dispatcher import DRAIN_TIMEOUT, Dispatcher
from .claims.loop_claims import CLOSED
from .claims.thread_claim import ThreadClaim
from .combined_results import OnLost
from .producers.outgoing import Steps
from .producers.publish_many import LINGER
from .producers.publish_soon import PublishFuture, ThreadOutgoing
from .short_way import ShortWay
from .threads.loop_thread import STOP_TIMEOUT, LoopThread, new_slot

R = TypeVar("R")

# A forked child keeps the dispatchers of its parent here, so that they are never freed. Freeing one would remove its
# sockets from the selector, which the parent shares. asyncio does not support a fork of a running loop:
# https://github.com/python/asyncio/issues/347
_inherited: list[Dispatcher] = []


class Wake:
    """A run of `_run_inbound` that was scheduled on the loop."""

    # Once the run has begun, it may miss a call that is added to `_inbound`. That call must schedule another run.
    has_begun = False


class BlockingLoopDispatcher:
    """Runs the operations of all threads of one transport on an event loop in a thread of its own."""

    new_slot = staticmethod(new_slot)

    def __init__(self, backend: Backend, options: TransportOptions) -> None:
        self._options = options
        self.is_replicated: bool = backend.is_replicated
        self.prepare_statement: Callable[[list[Any]], list[Any]] = backend.prepare_statement
        self.key: Hashable = backend.key
        self.name: str = f"{backend.location} queue={options.queue!r}"
        self.clock: QueueClock = backend.clock
        self.statements: Statements = backend.statements
        self.timeout: float = backend.timeout
        self._closed = False
        self._reconnecting: dict[int, NonReentrantLock] = {}
        self._connect(backend)

    def _connect(self, backend: Backend) -> None:
        # What threads have handed to the loop. An entry is the arguments of `_run_on_loop`, or a list with rows of a
        # `publish_many`.
        self._inbound: deque[tuple[Callable[[Any], None], Any, Sequence[Operation]] | list[Publish]] = deque()
        self.outgoing: ThreadOutgoing = ThreadOutgoing(self._options, backend.outage_timeout, self.name)
        self.outgoing.on_result = self._schedule_delivery
        # The claims in progress. If `close` removes a claim before its caller does, `close` returns the leases and the
        # caller gets `Closed`.
        self._claiming: dict[ThreadClaim, bool] = {}
        self._wake = Wake()
        self._wake.has_begun = True
        self._dispatcher = Dispatcher(backend, self._options, self.outgoing)
        try:
            self._thread = LoopThread()
        except OSError as error:
            raise_interrupt(error)
            raise Unavailable(f"no event loop could be opened ({error}); nothing was sent, try again") from error
        self._short_way = ShortWay(backend, self._dispatcher.sender, self._dispatcher.claims, self._thread)
        try:
            self._thread.call(self._open)
        except BaseException:
            self._close_on_loop()
            raise
        # Set `_backend` and `_pid` last, because a matching `_pid` means "connected". Until then, the other threads of
        # a forked child wait in `check_thread`, and after an error the next call connects again.
        self._backend = backend
        self._pid = os.getpid()

    async def _open(self) -> None:
        self._dispatcher.check_loop()
        await self._dispatcher.opened()

    def _reconnect(self) -> None:
        if self._pid != os.getpid():
            if not self._dispatcher.closed:
                _inherited.append(self._dispatcher)
            self._connect(self._backend.clone())

    def now(self) -> float:
        return self._backend.now()

    # -- to the loop --------------------------------------------------------------------------------------

    def check_thread(self) -> None:
        """Raise an error if this thread cannot wait for an operation. Connect again after a fork."""
        if self._closed:
            raise Closed("this transport was closed")
        if self._pid != os.getpid():
            # After fork there is no loop thread here, and the connections are the parent's.
            self._reconnecting.setdefault(os.getpid(), NonReentrantLock()).run(self._reconnect)
        if self._thread.is_current_thread:
            raise RqfastError("a blocking call from rqfast's own loop thread would wait for itself; use another thread")
        if self._short_way.sending:
            self._short_way.step_aside()

    def _run_on_loop(self, start: Callable[[Any], None], what: Any, calls: Sequence[Operation]) -> None:
        """Run `start(what)` on the loop. It starts these calls."""
        self._inbound.append((start, what, calls))
        self._notify_loop()

    def _notify_loop(self) -> None:
        if self._wake.has_begun:
            wake = Wake()
            try:
                self._thread.loop.call_soon_threadsafe(self._run_inbound, wake)
            except BaseException as error:
                if isinstance(error, RuntimeError) and self._thread.loop.is_closed():
                    raise Closed("this transport was closed") from None
                # A signal handler has raised, perhaps before the loop was notified. Notify it again, or the calls in
                # `_inbound` would stay there until the program makes another call.
                with contextlib.suppress(RuntimeError):
                    self._thread.loop.call_soon_threadsafe(self._run_inbound, wake)
                raise
            # Set `_wake` only after the run is scheduled. Otherwise a signal handler that makes a call in between would
            # not notify the loop, and would wait for a run that nobody has scheduled.
            self._wake = wake

    def _run_inbound(self, wake: Wake) -> None:
        wake.has_begun = True
        try:
            self._dispatcher.check_loop()
        except RqfastError as error:
            self._reject_inbound(error)
            return
        # Stop threads from sending calls themselves. They cannot see a call that has left `_inbound` and is not in the
        # batcher yet, so they could overtake it.
        self._dispatcher.sender.recall()
        # Send at the end of this method instead of in a scheduled callback. That saves an iteration of the loop.
        self._dispatcher.submitter.hold_wake()
        try:
            while self._inbound:
                entry = self._inbound.popleft()
                if isinstance(entry, list):
                    self._dispatcher.submitter.start_rows(entry)
                    continue
                start, what, calls = entry
                try:
                    start(what)
                except RqfastError as error:
                    for call in calls:
                        call.reject(copy(error))
        finally:
            self._dispatcher.sender.send_next()

    def _reject_inbound(self, error: RqfastError) -> None:
        while self._inbound:
            entry = self._inbound.popleft()
            for call in entry if isinstance(entry, list) else entry[2]:
                call.reject(copy(error))
        self.outgoing.update()

    def run(self, operation: Operation[R], transaction: Transaction | None = None) -> R:
        """Run one operation, or the transaction that contains it, and return the operation's result."""
        call = operation if transaction is None else transaction
        slot = operation.future = new_slot()
        start_timeout(call, time.monotonic(), self.timeout)
        self.check_thread()
        if exiting.has_begun:
            exiting.refuse_outcome(call)
        result: R
        if not self._inbound and self._short_way.run(call, slot):
            result = slot.result()
        else:
            self._launch(call)
            result = self.wait(slot)
        return result

    def start(self, calls: Sequence[Operation]) -> None:
        self.check_thread()
        if exiting.has_begun:
            for call in calls:
                exiting.refuse_outcome(call)
        if calls:
            self._run_on_loop(self._dispatcher.submitter.start_all, calls, calls)

    def wait(self, slot: ResultSlot) -> Any:
        """Return the result in `slot`."""
        assert isinstance(slot, BlockingResult)
        try:
            return self._thread.wait(slot)
        except BaseException:
            slot.abandon()
            raise

    def start_soon(self, call: Operation) -> PublishFuture:
        """Run an operation in the background."""
        self.check_thread()
        return self.outgoing.start(call, self._launch, self.check_thread)

    def _launch(self, call: Operation) -> None:
        self._run_on_loop(self._dispatcher.start, call, (call,))

    def _schedule_delivery(self) -> None:
        """Deliver all results of a reply together, in the loop's next iteration."""
        try:
            self._thread.loop.call_soon(self.outgoing.deliver)
        except RuntimeError:
            # The loop has ended, so deliver the rejections here.
            self.outgoing.deliver()

    def send_rows(self, stream: RowStream) -> None:
        """See `Sender`."""
        self.outgoing.check_process()
        stream.hand_over(self._inbound.append)
        with contextlib.suppress(Closed):  # Closing fails the rows.
            self._notify_loop()

    def send_rows_later(self, stream: RowStream) -> None:
        """See `Sender`."""
        self._thread.call_soon(self._thread.loop.call_later, LINGER, self.send_rows, stream)

    def needs_pause(self) -> bool:
        return False

    def run_steps(self, steps: Steps) -> None:
        """Run the steps of a `publish_many`."""
        self.outgoing.run(steps)

    def publish_on(self, connection: Any, call: Publish) -> int:
        """See `Backend`."""
        return self._backend.publish_on(connection, call)

    def query(self, query: Query[R]) -> R:
        self.check_thread()
        result: R = self._thread.call(partial(self._dispatcher.query, query))
        return result

    def claim(self, call: Claim, acks: list[Settlement], on_lost: OnLost | None) -> list[Lease[Any]]:
        """Claim messages. See `LoopClaims.claim`."""
        self.check_thread()
        exiting.refuse()
        claims, slot = self._dispatcher.claims, new_slot()
        call.future = slot
        claim = ThreadClaim(claims, call, slot, None if on_lost is None else [])
        # A thread can only send a single request itself. Several acks need the loop, and so does an ack with `on_lost`,
        # because a second claim follows if its lease was lost.
        is_one_call = not acks or (len(acks) == 1 and on_lost is None)
        try:
            self._claiming[claim] = True
            if is_plain := is_one_call and claims.is_plain(call, bool(acks)) and not self._inbound:
                claims.prepare(call, *acks)
            if not (is_plain and self._short_way.run(call, slot)):
                self._run_on_loop(claim.start, acks, (call,))
                self._thread.wait(slot)
            if not self._claiming.pop(claim, False):
                raise Closed(CLOSED)
            exiting.refuse()
        except BaseException:
            slot.abandon()
            self._thread.call_soon(claim.drop)
            self._claiming.pop(claim, False)
            raise
        for error in claim.lost or ():
            assert on_lost is not None
            on_lost(error)
        leases: list[Lease[Any]] = (claim.future or slot).result()
        return leases

    def take_ahead(self, call: Claim) -> Lease[Any] | None:
        """Return a lease that was claimed ahead, and claim more if needed. None means that no message was found."""
        self.check_thread()
        ahead = self._dispatcher.claim_ahead
        lease = ahead.take(call)
        if lease is None:
            self._thread.call(partial(ahead.fill, call))
            lease = ahead.take(call)
        return lease

    # -- the end ------------------------------------------------------------------------------------------

    @property
    def is_open(self) -> bool:
        """Whether this process must close it."""
        return not self._closed and self._pid == os.getpid()

    def _end(self) -> bool:
        """Refuse further calls. Return whether the caller must close the connections."""
        if not self._closed and self._pid != os.getpid():
            _inherited.append(self._dispatcher)
        is_open, self._closed = self.is_open, True
        return is_open

    def close_soon(self) -> None:
        """Close it without waiting. This works in any thread, even the loop's own."""

        async def close() -> None:
            await self._dispatcher.close()
            self.outgoing.log_unreported()

        if self._end():
            self._thread.stop_after(close)

    def close(self) -> None:
        """Finish what was started, then end the thread."""
        if not self._end() or not self._thread.is_alive():
            return
        if self._thread.is_current_thread:
            raise RqfastError("close() from rqfast's own loop thread would wait for itself; use another thread")
        self._short_way.step_aside()
        for claim in list(self._claiming):
            # A signal handler has called `close` while this thread was in a claim. Return the claim's leases now,
            # because its caller could not settle them afterwards
            # (test_a_signal_handler_settles_and_closes_during_a_claim).
            if claim.thread == get_ident() and self._claiming.pop(claim, False):
                self._thread.call_soon(claim.drop)
        self._close_on_loop()

    def _close_on_loop(self) -> None:
        dispatcher = self._dispatcher
        seconds = max(0.0, DRAIN_TIMEOUT - self.outgoing.stalled_at_exit)
        dispatcher.sender.drain_until = time.monotonic() + seconds
        close = partial(dispatcher.close, seconds)
        try:
            # The loop keeps moving `drain_until` while it sends the rest of the streams. If that time is long past,
            # something blocks the loop, so stop waiting for it.
            self._thread.call(close, lambda: time.monotonic() > dispatcher.sender.drain_until + STOP_TIMEOUT)
        finally:
            self._thread.stop()
            self._reject_inbound(Closed("this transport was closed before this call was sent"))
            self.outgoing.abort()
            self.outgoing.deliver()
