"""Sends the batches of an event loop, from the opening of the backend until the last one has ended.

At the end of each iteration of the event loop, its calls are sent together. If the window of requests has no room, the
next batch fills meanwhile.
"""

from __future__ import annotations

import asyncio
import inspect
import logging
import math
import time
from collections.abc import Callable, Sequence
from copy import copy
from typing import Any, Protocol

from .._core import (
    Batch,
    Batcher,
    Claim,
    FutureFactory,
    Operation,
    Reply,
    ReplySummary,
    Settlement,
    Submitter,
    hold_worker_claims,
    one_per_run,
    start_timeout,
    unclaim,
)
from ..backends.base import Backend, Lane, Loan, LoneRequest
from ..call_future import BatchedFuture, cancel_tasks, start_background_task
from ..errors import Closed, OutcomeUnknown, RqfastError, Unavailable, Undecided
from .claims.loop_claims import CLOSED
from .deadlines import Deadlines
from .producers.outgoing import RETRY_DELAY, Outgoing
from .producers.publish_soon_async import TaskOutgoing

EXPIRY_INTERVAL = 0.1
# The shortest pause between two batches, in seconds. uvloop rounds a delay to milliseconds (uvloop 0.24, loop.pyx,
# `call_later`). It would run a shorter timer at once, and the sender would spin until the pause is over.
MIN_PAUSE = 0.0006
# If a timer is later than this, in seconds, the loop was blocked.
MAX_LATENESS = 0.25
# Blocking threads start to send their calls themselves after this many calls in a row that each had a request alone,
# with at most this many seconds between them.
MIN_LONE_CALLS, MAX_LONE_PAUSE = 3, 20.0

log: logging.Logger = logging.getLogger("rqfast")


class ClaimWork(Protocol):
    """What claims still have to do after a reply.

    Attributes:
        tasks: the tasks that extend or return leases.
        refreshing: the claims whose leases are being extended.
    """

    tasks: set[asyncio.Task[None]]
    refreshing: set[Claim]

    @property
    def is_idle(self) -> bool: ...

    def on_commit(self, batch: Batch, summary: ReplySummary) -> int | None:
        """Process a reply. Return the min_priority for a cleanup with the next request, if one is due."""


class BatchSender:
    """The batches in flight of one dispatcher.

    Attributes:
        loop: the event loop, from its first use on.
        loan: lets blocking threads send lone calls while the loop has nothing to send.
        is_open: whether the backend is open.
        closed: whether closing has begun.
        stopped: whether nothing is sent any more.
        drain_until: the monotonic time at which closing stops waiting for calls. Any thread may make it earlier.
    """

    def __init__(
        self, backend: Backend, batcher: Batcher, submitter: Submitter, outgoing: Outgoing, claims: ClaimWork
    ) -> None:
        self._backend, self._batcher, self._submitter, self._claims = backend, batcher, submitter, claims
        self._outgoing, self._streams = outgoing, outgoing.streams
        self._serves_threads = not isinstance(outgoing, TaskOutgoing)
        self.loop: asyncio.AbstractEventLoop | None = None
        self.loan: Loan | None = None
        self._lone_calls, self._lone_at = 0, -math.inf
        self.is_open: bool = False
        self._opening: asyncio.Task[None] | None = None
        self._in_flight: dict[Batch, tuple[Lane, asyncio.Task[None]]] = {}
        self.deadlines: Deadlines = Deadlines(backend, self._batcher, self._outgoing, self._in_flight)
        self._expiry_timer: asyncio.TimerHandle | None = None
        self._pause_timer: asyncio.TimerHandle | None = None
        # The batches that were in flight when a reply brought leases that were half over. Their own leases may end
        # before they arrive. So no new batch is sent meanwhile, because its claims would take the same messages again.
        self._stale_batches: set[Batch] = set()
        # The batches in flight whose task other code has cancelled, as `asyncio.run` does with all tasks at its end.
        # Nothing new is sent until their outcomes are known.
        self._interrupted: set[Batch] = set()
        self._cleanup_priority: int | None = None
        self._upkeep: asyncio.Task[None] | None = None
        self.closed: bool = False
        self.drain_until: float = math.inf
        self.stopped: bool = False

    def bind(self, loop: asyncio.AbstractEventLoop) -> None:
        self.loop = loop
        self.futures: FutureFactory = FutureFactory(BatchedFuture, loop)

    # -- opening --------------------------------------------------------------------------------------------

    async def opened(self) -> None:
        """Wait until the backend is open. Raise the error that keeps it from opening."""
        if self.is_open:
            return
        opening = self._begin_to_open()
        # Do not await the task itself: a cancelled caller must not cancel the opening of the others.
        await asyncio.wait((opening,))
        if opening.cancelled():
            raise Closed("the transport was closed while it was opening")
        opening.result()

    def _begin_to_open(self) -> asyncio.Task[None]:
        if self._opening is None:
            self._outgoing.stalled_since = min(self._outgoing.stalled_since, time.monotonic())
            self._opening = asyncio.ensure_future(self._backend.open())
            self._opening.add_done_callback(self._on_opened)
        return self._opening

    def _on_opened(self, task: asyncio.Task[None]) -> None:
        self._opening = None
        if task.cancelled():
            keeps_streams = not self.closed and bool(self._streams.active)
            removed = self._drain_unless(lambda operation: keeps_streams and operation.has_stream)
            self._reject(removed, Closed("the transport was closed while it was opening"))
            if keeps_streams:
                task.get_loop().call_later(RETRY_DELAY, self.send_next)
            return
        error = task.exception()
        if error is None:
            self.is_open = True
            self._outgoing.on_progress()
            self.send_next()
        elif isinstance(error, Unavailable) and self._streams.active:
            # The calls of streams (`publish_soon`, `publish_many`) wait through an outage, also while the backend
            # opens. Fail only the other calls, and try to open again.
            self._outgoing.on_outage(error)
            self._reject(self._drain_unless(lambda operation: operation.has_stream), error)
            task.get_loop().call_later(RETRY_DELAY, self.send_next)
        elif isinstance(error, RqfastError):
            self._reject(self._batcher.drain(), error)
        else:
            wrapped = RqfastError(f"the transport could not be opened: {error!r}")
            wrapped.__cause__ = error
            self._reject(self._batcher.drain(), wrapped)

    # -- sending batches ------------------------------------------------------------------------------------

    def schedule(self) -> None:
        assert self.loop is not None
        self.loop.call_soon(self.send_next)

    def send_next(self, idle: asyncio.Task[None] | None = None) -> Batch | None:
        """Send the next batch if the window has room. An `idle` task that asks must send the batch itself."""
        self._submitter.allow_wake()
        try:
            return self._send_next(idle) if self._batcher.waiting() or not (self.stopped or self.closed) else None
        finally:
            if self._streams.active:
                # Wake waiting producers only after the batch has left. A producer that wakes up keeps the processor to
                # make its next rows, which would delay the request.
                asyncio.get_running_loop().call_soon(self._outgoing.update)

    def _send_next(self, idle: asyncio.Task[None] | None) -> Batch | None:
        if self.loan is not None and self._batcher.waiting():
            self.recall()
        self._watch_deadlines()
        if not self.is_open:
            self._begin_to_open()
            return None
        if self._interrupted:
            self._resume_interrupted()
            return None
        if not self._batcher.waiting() or (self._in_flight and not self._has_room()):
            return None
        self._batcher.max_size = self._backend.max_request_size
        if self._claims.refreshing:
            # Leases that aged on their way are being extended, which may take several requests. Hold back the claims of
            # workers, or they would take the messages whose leases have ended meanwhile.
            hold_worker_claims(self._batcher)
        batch = self._batcher.next_batch()
        if batch is None:
            return None
        self._begin(batch, time.monotonic(), idle)
        return batch

    def _begin(self, batch: Batch, since: float, idle: asyncio.Task[None] | None = None) -> Lane:
        batch.since = min(since, self._outgoing.stalled_since)
        # Begin the lane here and not in its task, because `_expire_operations` may read it before the task starts.
        lane = self._backend.begin(batch, self._on_sent)
        self._in_flight[batch] = lane, idle or start_background_task(self._send_batches(batch), "rqfast: lane")
        return lane

    def _has_room(self) -> bool:
        """Return whether a batch may follow those in flight. If that is only a matter of time, try again then."""
        pause = self._backend.pause() if self._pause_timer is None and not self._stale_batches else math.inf
        if 0 < pause < math.inf:
            self._pause_timer = asyncio.get_running_loop().call_later(max(pause, MIN_PAUSE), self._after_pause)
        return not pause

    def _after_pause(self) -> None:
        self._pause_timer = None
        self._on_sent()

    def _on_sent(self) -> None:
        if self._batcher.waiting():
            self.schedule()

    async def _send_batches(self, batch: Batch | None) -> None:
        """Send this batch and those that follow at once, so that a loop of calls needs only one task."""
        task = asyncio.current_task()
        if batch not in self._in_flight or batch in self._interrupted:
            # An eager task factory runs this coroutine inside `create_task` (CPython 3.12, Lib/asyncio/tasks.py,
            # `Task.__init__`). Let `_begin` record the batch first, or the lookup below would fail.
            await asyncio.sleep(0)
        while batch is not None:
            await self._run_batch(self._in_flight[batch][0], batch)
            if self._serves_threads:
                self._lend_if_alone(batch)
            batch = None  # Claims that nobody takes return their messages when they are freed.
            if self._serves_threads and not self._batcher.waiting() and not self._streams.active:
                return
            # The callers that just got their results run first, so their next calls join those that wait.
            self._submitter.hold_wake()
            try:
                await asyncio.sleep(0)
            except asyncio.CancelledError:
                self.schedule()
                raise
            batch = self.send_next(task)

    async def _run_batch(self, lane: Lane, batch: Batch) -> None:
        """Send a batch and give its operations their results."""
        must_pause, is_kept, began = False, False, time.monotonic()
        try:
            self._add_upkeep(batch)
            reply = await self._send_until_decided(lane, batch)
            self._batcher.max_size = self._backend.max_request_size
            self._on_reply(batch, reply)
        except Unavailable as error:
            if not self._batcher.make_room(batch, error):
                self.deadlines.failed_at = time.monotonic()
                must_pause = self._outgoing.on_unavailable(self._batcher, batch, error, began)
        except RqfastError as error:
            self._outgoing.on_progress()
            if not self._batcher.separate(batch, error):
                batch.reject(error)
        except Exception as error:
            # This is a bug in rqfast or in a library. Fail the callers, or they would wait forever.
            log.exception("a request failed in an unexpected way")
            wrapped = OutcomeUnknown(f"this call failed in an unexpected way, and may have taken effect: {error!r}")
            wrapped.__cause__ = error
            batch.reject(wrapped)
        except BaseException as error:
            is_kept = self._on_interrupt(lane, batch, error)
            raise
        finally:
            if not is_kept:
                self._finish(batch)
        if must_pause:
            await asyncio.sleep(RETRY_DELAY)

    def _on_reply(self, batch: Batch, reply: Reply | None) -> None:
        if reply is None:
            self._on_not_applied(batch)
            return
        self._outgoing.on_progress()
        with self.futures:
            summary = self._backend.resolve(batch, reply)
        self.after_commit(batch, summary)

    def _on_interrupt(self, lane: Lane, batch: Batch, error: BaseException) -> bool:
        """Handle a cancellation or the exception of a signal handler. Return True if the batch stays in flight."""
        # Nobody would repeat the calls in the background.
        if isinstance(error, asyncio.CancelledError) and batch.stream_calls and not self.closed:
            self._interrupted.add(batch)
            return True
        # Fail the callers, or they would wait forever.
        batch.reject(self._closed_error(lane))
        return False

    def _add_upkeep(self, batch: Batch) -> None:
        if not self.closed and self._backend.begin_upkeep() and (self._upkeep is None or self._upkeep.done()):
            self._upkeep = asyncio.ensure_future(self._maintain())
        if self._cleanup_priority is not None and batch not in self._interrupted:
            batch.cleanup_priority, self._cleanup_priority = self._cleanup_priority, None

    async def _send_until_decided(self, lane: Lane, batch: Batch) -> Reply | None:
        while True:
            try:
                return await (self._backend.recover(lane, batch) if batch in self._interrupted else lane.send(batch))
            except Undecided as error:
                self._outgoing.keep_waiting(
                    self._batcher, batch, OutcomeUnknown(str(error)), self.deadlines.not_sent_error()
                )
                self._outgoing.update()
                if not batch.has_callers:
                    raise self.deadlines.not_sent_error() from error
                await asyncio.sleep(RETRY_DELAY)

    def _on_not_applied(self, batch: Batch) -> None:
        """Send the calls of a batch again if they still have callers."""
        if batch.size > self._batcher.max_size and batch.is_splittable:
            # The batch was too large, and will be split. The database does answer, so this is no outage.
            self._outgoing.on_progress()
        else:
            self._outgoing.stalled_since = min(self._outgoing.stalled_since, batch.since)
        if batch.has_callers:
            self._batcher.put_back(batch)
            return
        for lease in one_per_run(batch.given_back()):
            if lease.remaining():
                self._batcher.add(unclaim(lease))
        batch.reject(self._backend.unavailable("no caller waited for it any more"))

    def _finish(self, batch: Batch) -> None:
        self._batcher.finish(batch)
        self._stale_batches.discard(batch)
        self._interrupted.discard(batch)
        self._in_flight.pop(batch)[0].end()
        if self._pause_timer is not None:
            self._pause_timer.cancel()
            self._pause_timer = None
        for later in self._in_flight:
            # The later batches were waiting behind this one. Restart their timeouts, so that this wait does not count.
            later.since = min(time.monotonic(), self._outgoing.stalled_since)
        if self._outgoing.stalled_since < math.inf and not (self._batcher.waiting() or self._in_flight):
            self._outgoing.on_progress()

    async def _maintain(self) -> None:
        try:
            await self._backend.maintain()
        except Exception as error:  # also from the user's clock
            log.warning("the hourly upkeep failed, and claims may be slow until it succeeds: %s", error)

    def _closed_error(self, lane: Lane) -> RqfastError:
        if lane.may_be_applied:
            return OutcomeUnknown("the transport was closed while this call was in flight; it may have taken effect")
        return Closed("the transport was closed before this call was sent; nothing was applied")

    def after_commit(self, batch: Batch, summary: ReplySummary) -> None:
        if (cleanup_priority := self._claims.on_commit(batch, summary)) is not None:
            self._cleanup_priority = cleanup_priority
        if summary.next_step is not None:
            start_timeout(summary.next_step, time.monotonic(), self._backend.timeout)
        if summary.stale_leases:
            self._stale_batches.update(self._in_flight)
        self._backend.hub.report_commit(batch)

    async def wait_for_writes(self) -> None:
        for batch in list(self._in_flight):
            until = time.monotonic() + self._backend.timeout
            while batch in self._in_flight:
                if time.monotonic() > until:
                    raise self.deadlines.not_sent_error()
                await asyncio.sleep(RETRY_DELAY / 10)

    # -- lone calls of blocking threads ---------------------------------------------------------------------

    def _lend_if_alone(self, ended: Batch) -> None:
        now = time.monotonic()
        is_alone = not (self._in_flight or self._batcher.waiting() or self._streams.active) and self._claims.is_idle
        # Allow two rows, because a claim with `ack=` is one call but two rows of the batch.
        is_lone_call = is_alone and ended.outcome is not None and ended.rows <= 2 and len(ended.calls()) == 1
        earlier = self._lone_calls if now - self._lone_at < MAX_LONE_PAUSE else 0
        self._lone_calls, self._lone_at = earlier + 1 if is_lone_call else 0, now
        if self._lone_calls >= MIN_LONE_CALLS and self._cleanup_priority is None and not self.closed:
            self.loan = self.loan or self._backend.lend()

    def lone_request(self, call: Operation) -> LoneRequest | None:
        """Return a request that the calling thread may send, or None unless the call is alone. Any thread may ask."""
        loan = self.loan
        return None if loan is None or (batch := self._batcher.lone_batch(call)) is None else loan.prepare(batch)

    def recall(self) -> None:
        """End the loan. If a thread is sending a request, that becomes the first batch in flight."""
        loan, self.loan = self.loan, None
        if loan is not None and (request := loan.recall()) is not None:
            request.is_on_loop = True
            self._batcher.adopt(request.batch)
            # The thread may have been blocked since it began, for example by a signal handler. Count at most
            # `MAX_LATENESS` of that against the timeout, which measures how long the database is silent.
            request.hand_over(self._begin(request.batch, max(request.began, time.monotonic() - MAX_LATENESS)))
            self._watch_deadlines()

    # -- time-outs ------------------------------------------------------------------------------------------

    def _watch_deadlines(self) -> None:
        if self._expiry_timer is None and self.loop is not None:
            self._expiry_timer = self.loop.call_later(EXPIRY_INTERVAL, self._expire_operations)

    def _expire_operations(self) -> None:
        """Fail the operations that timed out. One timer serves all of them."""
        assert self.loop is not None
        assert self._expiry_timer is not None
        lateness, self._expiry_timer = self.loop.time() - self._expiry_timer.when(), None
        if lateness > MAX_LATENESS:
            self.deadlines.postpone(lateness)
        self._take_back_unstarted()
        if self._backend.timeout < math.inf:
            self.deadlines.expire(time.monotonic())
        elif any(batch.since + EXPIRY_INTERVAL < time.monotonic() for batch in self._in_flight):
            # A SQLite backend has no timeout for requests. Start the deadlines of the calls that wait behind this slow
            # batch. They take effect only if the batch gets no result, for example because the file stays locked.
            self._batcher.set_deadlines(time.monotonic() + self._outgoing.timeout)
        if self._streams.active:
            self._outgoing.update()
        if self._in_flight or self._batcher.waiting():
            self._watch_deadlines()

    def _take_back_unstarted(self) -> None:
        """Free the lanes whose task was cancelled before it could start."""
        for batch, (lane, task) in list(self._in_flight.items()):
            if task.done() and batch not in self._interrupted:
                self._batcher.put_back(batch)
                self._finish(batch)
                self.schedule()
            elif task.done() and self.stopped:
                batch.reject(self._closed_error(lane))
                self._finish(batch)
        if self._interrupted:
            self._resume_interrupted()

    def _resume_interrupted(self) -> None:
        """Give the first batch in flight a new task, if it needs one. Outcomes must be reported in their order."""
        batch, (lane, task) = next(iter(self._in_flight.items()))
        if batch in self._interrupted and task.done():
            self._in_flight[batch] = lane, start_background_task(self._send_batches(batch), "rqfast: lane")

    def resume(self) -> None:
        """Continue at once after other code has cancelled the tasks of the loop."""
        self._take_back_unstarted()
        self.send_next()

    def _reject(self, operations: Sequence[Operation], error: RqfastError) -> None:
        for operation in operations:
            operation.reject_caller(copy(error))
        self._outgoing.update()

    # -- closing --------------------------------------------------------------------------------------------

    def abort(self) -> None:
        """Drop all calls, because their loop is closed."""
        self.stopped = True
        self._outgoing.abort()
        self._batcher.drain()
        self._in_flight.clear()
        self._interrupted.clear()
        self._streams.advance()

    def hand_over(self) -> list[tuple[Batch, Lane]]:
        """Stop for good, because the loop never runs again. Return the batches in flight, in their order."""
        self.closed = self.stopped = True
        for _, task in self._in_flight.values():
            # The calls of these tasks are not lost, so Python need not warn that one was never awaited.
            work: Any = task.get_coro()
            if inspect.getcoroutinestate(work) == inspect.CORO_CREATED:
                work.close()
        return [(batch, lane) for batch, (lane, _) in self._in_flight.items()]

    def reject_claims(self, error: RqfastError) -> None:
        """Fail the claims that are in flight or wait for a request."""
        for batch in self._in_flight:
            batch.reject_claims(error)
        self._reject(self._drain_unless(lambda operation: not _has_claim(operation)), error)

    async def drain(self, timeout: float) -> None:
        """Send what was started, for `timeout` seconds or while streams make progress. Fail the rest."""
        self.recall()
        if self._serves_threads:
            # Let the task of a recalled request start. Otherwise, it would count as one that was never sent.
            await asyncio.sleep(0)
        await cancel_tasks(self._upkeep)
        self.drain_until = min(self.drain_until, time.monotonic() + timeout)
        for batch in self._in_flight:
            batch.reject_claims(Closed(CLOSED))
        if self._opening is not None:
            self._drain_unless(lambda operation: operation.is_wanted)
            if not self._batcher.waiting():
                self._opening.cancel()
        while self._must_drain():
            tasks: list[asyncio.Task[Any]] = [task for _, task in self._in_flight.values() if not task.done()]
            tasks += self._claims.tasks
            if self._opening is not None:
                tasks.append(self._opening)
            if not tasks:
                self.send_next()
                await asyncio.sleep(0 if self._in_flight else RETRY_DELAY / 10)
                continue
            await asyncio.wait(tasks, timeout=EXPIRY_INTERVAL, return_when=asyncio.FIRST_COMPLETED)
        await cancel_tasks(*(task for _, task in self._in_flight.values()), *self._claims.tasks, self._opening)
        self.stopped = True
        self._take_back_unstarted()
        self._reject(self._batcher.drain(), Closed("the transport was closed before this call was sent"))
        if self._expiry_timer is not None:
            self._expiry_timer.cancel()
            self._expiry_timer = None

    def _must_drain(self) -> bool:
        self._take_back_unstarted()
        now = time.monotonic()
        if self._streams.active:
            self.drain_until = max(self.drain_until, now + 2 * EXPIRY_INTERVAL)
            return True
        # Do not wait for a request that has timed out and has no callers left. It would only delay closing.
        is_sending = any(batch.has_callers or now < batch.since + self._backend.timeout for batch in self._in_flight)
        return bool(is_sending or self._claims.tasks or self._batcher.waiting() or self._opening) and (
            now < self.drain_until
        )

    def _drain_unless(self, stays: Callable[[Operation], bool]) -> list[Operation]:
        """Remove and return the waiting operations for which `stays` is false."""
        removed = []
        for operation in self._batcher.drain():
            if stays(operation):
                self._batcher.add(operation)
            else:
                removed.append(operation)
        return removed


def _has_claim(operation: Operation) -> bool:
    return isinstance(operation, Claim) or (isinstance(operation, Settlement) and operation.next_claim is not None)
