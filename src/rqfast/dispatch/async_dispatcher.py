"""The dispatcher of an event loop. It collects calls into batches, sends them, and gives callers their results.

At the end of each iteration of the event loop, its calls are sent together. If the window of requests has no room, the
next batch fills meanwhile.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import os
import time
import weakref
from asyncio import Future
from collections.abc import Callable, Coroutine, Sequence
from copy import copy
from typing import Any, TypeVar

from .._core import (
    Batch,
    Batcher,
    Claim,
    ClaimFuture,
    FutureFactory,
    Lease,
    Operation,
    Publish,
    Reply,
    ReplySummary,
    RowStream,
    Settlement,
    Submitter,
    Transaction,
    Unfinished,
    collect_results,
    hold_worker_claims,
    note_fork,
    one_per_run,
    unclaim,
)
from ..backends.base import Backend, Lane, Query, Rows
from ..call_future import BatchedFuture, CallFuture, TaskFuture, cancel_tasks
from ..errors import Closed, LeaseLost, OutcomeUnknown, RqfastError, Unavailable, Undecided
from ..options import TransportOptions, default_worker_id
from .claims import notify
from .claims.claim_ahead import ClaimAhead
from .claims.claim_steps import ClaimSteps, extended, extensions
from .claims.timers import Timers
from .claims.waiting_claims import WaitingClaims
from .combined_results import OnLost, accurate_error, first_failure
from .deadlines import Deadlines
from .producers.outgoing import RETRY_DELAY, Outgoing, log_unreported
from .producers.publish_many import LINGER
from .producers.publish_soon_async import TaskOutgoing

EXPIRY_INTERVAL = 0.1
# uvloop would run a shorter timer at once, again and again.
MIN_PAUSE = 0.0006
# If a timer is later than this, in seconds, the loop was blocked.
MAX_LATENESS = 0.25
# How long closing waits for the calls that were started, in seconds.
DRAIN_TIMEOUT = 10.0

log: logging.Logger = logging.getLogger("rqfast")

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=note_fork)

R = TypeVar("R")


class Dispatcher:
    """Runs the operations of one async transport on a backend.

    Args:
        outgoing: the streams of the callers, if they are other threads and not tasks of the loop.

    Attributes:
        is_open: whether the backend is open.
        closed: whether new operations are refused.
        drain_until: the monotonic time at which closing stops waiting for calls. Any thread may make it earlier.
    """

    def __init__(self, backend: Backend, options: TransportOptions, outgoing: Outgoing | None = None) -> None:
        self._serves_threads = outgoing is not None
        self.timeout: float = backend.timeout
        self._backend = backend
        self.download_since: Callable[[float], float] = backend.download_since
        self._steps = ClaimSteps(
            backend.statements, backend.clock, backend.prepare_statement, options.max_poll, backend.is_replicated
        )
        name = f"{backend.location} queue={options.queue!r}"
        self.outgoing: Outgoing = outgoing or TaskOutgoing(options, backend.outage_timeout, name, self._launch)
        self._streams = self.outgoing.streams
        self._batcher = Batcher(
            options.max_batch, backend.max_request_size, overlaps=backend.overlaps, streams=self._streams
        )
        # The fast path. It creates the operation of a plain call in C.
        self.submitter: Submitter = Submitter(
            self._batcher,
            get_future_factory=self._future_factory,
            wake=self._schedule,
            get_running_loop=asyncio.get_running_loop,
            can_claim_now=self._steps.policy.claims_at_once,
            encode=options.encode,
            unclaim=self.unclaim_soon,
            default_worker_id=default_worker_id,
            compress=options.compress,
        )
        self.new_future: Callable[[], CallFuture[Any]] = self.submitter.new_future
        self.start: Callable[[Operation], None] = self.submitter.start
        self.unfinished_calls: Callable[[], Unfinished] = self._batcher.unfinished_calls
        self.timers: Timers = Timers(self, backend, self._steps.timers)
        self.waiting_claims: WaitingClaims = WaitingClaims(self, backend, self._steps)
        self.claim_ahead: ClaimAhead = ClaimAhead(self, options.claim_ahead, backend.statements)
        self._loop: asyncio.AbstractEventLoop | None = None
        self._loop_pid = 0
        self.is_open: bool = False
        self._opening: asyncio.Task[None] | None = None
        self._in_flight: dict[Batch, tuple[Lane, asyncio.Task[None]]] = {}
        self._deadlines = Deadlines(backend, self._batcher, self.outgoing, self._in_flight)
        self._expiry_timer: asyncio.TimerHandle | None = None
        self._pause_timer: asyncio.TimerHandle | None = None
        # The batches that were in flight when stale leases arrived. Theirs may have ended by now, so nothing follows
        # them. Otherwise a claim would take the messages that are still on their way.
        self._stale_batches: set[Batch] = set()
        self._refreshing: set[Claim] = set()
        self._has_sent_later = False
        self._cleanup_priority: int | None = None
        self._background_tasks: set[asyncio.Task[None]] = set()
        self._reads: set[asyncio.Task[Any]] = set()
        self._upkeep: asyncio.Task[None] | None = None
        self.closed: bool = False
        self.drain_until: float = math.inf
        self._stopped = False
        # The loop would keep the hub's task and socket of a dropped transport.
        self._finalizer = weakref.finalize(self, backend.hub.close_soon)
        self._finalizer.atexit = False
        if outgoing is None:
            # Nothing can close an async transport at the end of the program, but the loss must not be silent.
            self._report = weakref.finalize(self, log_unreported, self._streams, name, os.getpid())

    # -- submitting operations ------------------------------------------------------------------------------

    def check_loop(self) -> asyncio.AbstractEventLoop:
        """Return the event loop of this transport, which is the one of its first use.

        Raises:
            RqfastError: another loop is running.
            Closed: the transport is closed.
        """
        loop = asyncio.get_running_loop()
        if self._loop is None:
            self._loop, self._loop_pid = loop, os.getpid()
            self._futures = FutureFactory(BatchedFuture, loop)
        elif self._loop is not loop:
            raise RqfastError(
                "this transport belongs to the event loop it was first used on; open another one on this loop"
            )
        if self.closed:
            raise Closed("this transport was closed")
        return loop

    def _future_factory(self) -> FutureFactory:
        self.check_loop()
        return self._futures

    def run(self, work: Callable[..., Coroutine[Any, Any, R]], *arguments: Any) -> CallFuture[R]:
        return TaskFuture(self.check_loop().create_task(work(*arguments)))

    def submit(self, operation: Operation[R], transaction: Transaction | None = None) -> CallFuture[R]:
        """Run one operation, or the transaction that contains it."""
        future = operation.future = self.new_future()
        operation.deadline = time.monotonic() + self.timeout
        if transaction is not None:
            transaction.set_deadline(operation.deadline)
        self.start(operation if transaction is None else transaction)
        return future

    def operate(self, operation: Operation[R]) -> CallFuture[R]:
        """Run an operating call of the user, such as `purge`, after the claims that were made before it."""
        self.check_loop()
        self.waiting_claims.send_new()
        return self.submit(operation)

    def _launch(self, operation: Operation) -> None:
        self.start(operation)

    def send_rows(self, stream: RowStream) -> None:
        """See `Sender`."""
        stream.hand_over(self.submitter.start_rows)

    def send_rows_later(self, stream: RowStream) -> None:
        """See `Sender`."""

        def send() -> None:
            self._has_sent_later = True
            self.send_rows(stream)

        asyncio.get_running_loop().call_later(LINGER, send)

    def needs_pause(self) -> bool:
        """A source that lets the loop run its timers also lets it send."""
        has_sent, self._has_sent_later = self._has_sent_later, False
        return not has_sent

    def submit_all(self, operations: list[Any], transaction: Transaction | None = None) -> Future[list[Any]]:
        """Run several operations, or the transaction that they form. The result is the list of their results."""
        future: Future[list[Any]] = self.check_loop().create_future()
        if not operations:
            future.set_result([])
            return future
        deadline = time.monotonic() + self.timeout
        collect_results(future, operations, deadline)
        if transaction is None:
            self.submitter.start_all(operations)
        else:
            transaction.set_deadline(deadline)
            self.start(transaction)
        return future

    def submit_claim(self, claim: Claim, ack: Settlement | None = None) -> ClaimFuture:
        """Run a claim, and the acknowledgement that commits with it. It may wait for a message."""
        future = self.new_future()
        claimed = ClaimFuture(future, self.unclaim_soon)
        claim.wait_for(future, claimed)
        if ack is not None:
            ack.attach_claim(claim)
            ack.deadline = time.monotonic() + self.timeout
        self.waiting_claims.start(claim)
        return claimed

    def claim(self, claim: Claim, acks: list[Settlement], on_lost: OnLost | None) -> ClaimFuture:
        """Run a claim after `acks`. The last of them commits with the claim.

        `on_lost` gets the error of each lost lease. Without it, the claim fails.
        """
        if not acks or (len(acks) == 1 and on_lost is None):
            return self.submit_claim(claim, *acks)
        others = self.submit_all(acks[:-1])
        claimed = self.submit_claim(claim, acks[-1])
        work = asyncio.ensure_future(self._claim_after_acks(others, claim, claimed, on_lost))
        outer = ClaimFuture(work, self.unclaim_soon)

        def finish(_: object) -> None:
            # This function also keeps `outer` until `work` is done, so that it can unclaim messages that nobody takes.
            if outer.cancelled():
                claimed.drop()

        work.add_done_callback(finish)
        return outer

    async def _claim_after_acks(
        self, acks: Future[list[Any]], claim: Claim, claimed: ClaimFuture, on_lost: OnLost | None
    ) -> Any:
        """Wait for the acks and the claim. If a lease was lost, unclaim the messages."""
        outcomes: list[Any] = []
        try:
            outcomes = await acks
            failure = first_failure(outcomes, on_lost)
            if failure is not None:
                claim.wait_until = -math.inf
            try:
                leases = await claimed
            except LeaseLost as error:
                if on_lost is None:
                    raise
                on_lost(error)
                # Nothing was claimed, so claim again without the lost lease.
                leases = await self.submit_claim(claim)
            if failure is not None:
                await self.unclaim(leases, claim.call_deadline)
                raise accurate_error(failure, [None])
        except Unavailable as error:
            raise accurate_error(error, outcomes) from error.__cause__
        return leases

    async def unclaim(self, leases: list[Any], until: float | None = None) -> None:
        """Return leases without counting the attempt. Wait until that is done, or until this monotonic time."""
        await _are_accepted(self._start_settlements([unclaim(lease) for lease in one_per_run(leases)], until))

    def unclaim_soon(self, leases: list[Lease[Any]]) -> None:
        """Return leases that no caller received. Futures are collected in any thread, so this works in any thread."""

        def start() -> None:
            for lease in one_per_run(leases):
                self.start(unclaim(lease))

        self.call_soon(start)

    async def publish_on(self, connection: Any, operation: Publish) -> int:
        """Publish in a transaction that the user has opened."""
        await self.opened()
        seq = self._backend.publish_on(connection, operation)
        notify.notify(self._backend.key)
        return seq

    def call_soon(self, work: Callable[[], object]) -> None:
        """Run `work` on the event loop, from any thread. Do nothing if the loop or the transport is closed."""
        loop = self._loop
        if loop is None or loop.is_closed() or self._stopped:
            return
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(work)

    # -- reading --------------------------------------------------------------------------------------------

    async def query(self, query: Query[R]) -> R:
        """Return the result of a query. Closing the transport ends it with `Closed`."""
        task = asyncio.ensure_future(self._query(query))
        self._reads.add(task)
        task.add_done_callback(self._reads.discard)
        try:
            await asyncio.wait((task,))
        except asyncio.CancelledError:
            task.cancel()
            raise
        if task.cancelled():
            raise Closed("this transport was closed while it was reading")
        return task.result()

    async def _query(self, query: Query[R]) -> R:
        await self.opened()
        try:
            if query.follows_writes and self._backend.overlaps:
                await self._wait_for_writes()
            return await self._backend.query(query)
        except Unavailable:
            self._deadlines.failed_at = time.monotonic()
            raise

    async def _wait_for_writes(self) -> None:
        for batch in list(self._in_flight):
            until = time.monotonic() + self.timeout
            while batch in self._in_flight:
                if time.monotonic() > until:
                    raise self._deadlines.not_sent_error()
                await asyncio.sleep(RETRY_DELAY / 10)

    async def read_weak(self, names: list[str], statements: list[list[Any]]) -> list[Rows]:
        """Read rows that may be slightly out of date."""
        return await self._query(Query(names, statements, list, is_weak=True))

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
            self.outgoing.stalled_since = min(self.outgoing.stalled_since, time.monotonic())
            self._opening = asyncio.ensure_future(self._backend.open())
            self._opening.add_done_callback(self._on_opened)
        return self._opening

    def _on_opened(self, task: asyncio.Task[None]) -> None:
        self._opening = None
        if task.cancelled():
            self._reject(self._batcher.drain(), Closed("the transport was closed while it was opening"))
            return
        error = task.exception()
        if error is None:
            self.is_open = True
            self.outgoing.on_progress()
            self.send_next()
        elif isinstance(error, Unavailable) and self._streams.active:
            # The calls of streams outlast this outage too.
            self.outgoing.on_outage(error)
            self._reject(self._drain_unless(lambda operation: operation.has_stream), error)
            task.get_loop().call_later(RETRY_DELAY, self.send_next)
        elif isinstance(error, RqfastError):
            self._reject(self._batcher.drain(), error)
        else:
            wrapped = RqfastError(f"the transport could not be opened: {error!r}")
            wrapped.__cause__ = error
            self._reject(self._batcher.drain(), wrapped)

    # -- sending batches ------------------------------------------------------------------------------------

    @property
    def has_waiting(self) -> bool:
        """Whether operations are queued, so that a request follows soon."""
        return self._batcher.waiting() > 0

    def _schedule(self) -> None:
        assert self._loop is not None
        self._loop.call_soon(self.send_next)

    def send_next(self, idle: asyncio.Task[None] | None = None) -> Batch | None:
        """Send the next batch if the window has room. An `idle` task that asks must send the batch itself."""
        self.submitter.allow_wake()
        try:
            return self._send_next(idle) if self._batcher.waiting() or not (self._stopped or self.closed) else None
        finally:
            if self._streams.active:
                # Send first. A producer that wakes up keeps the processor for its next rows.
                asyncio.get_running_loop().call_soon(self.outgoing.update)

    def _send_next(self, idle: asyncio.Task[None] | None) -> Batch | None:
        if self._expiry_timer is None and self._loop is not None:
            self._expiry_timer = self._loop.call_later(EXPIRY_INTERVAL, self._expire_operations)
        if not self.is_open:
            self._begin_to_open()
            return None
        if not self._batcher.waiting() or (self._in_flight and not self._has_room()):
            return None
        self._batcher.max_size = self._backend.max_request_size
        if self._refreshing:
            # The extensions may need several requests, and a claim in between would take the leases that have ended.
            hold_worker_claims(self._batcher)
        batch = self._batcher.next_batch()
        if batch is None:
            return None
        batch.since = min(time.monotonic(), self.outgoing.stalled_since)
        # The timer may look at the lane before its task has started.
        lane = self._backend.begin(batch, self._on_sent)
        self._in_flight[batch] = lane, idle or asyncio.create_task(self._send_batches(batch), name="rqfast: lane")
        return batch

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
            self._schedule()

    async def _send_batches(self, batch: Batch | None) -> None:
        """Send this batch and those that follow at once, so that a loop of calls needs only one task."""
        task = asyncio.current_task()
        if batch not in self._in_flight:
            # An eager task starts before `send_next` has recorded it.
            await asyncio.sleep(0)
        while batch is not None:
            await self._run_batch(self._in_flight[batch][0], batch)
            batch = None  # Claims that nobody takes return their messages when they are freed.
            if self._serves_threads and not self._batcher.waiting() and not self._streams.active:
                return
            # The callers that just got their results run first, so their next calls join those that wait.
            self.submitter.hold_wake()
            try:
                await asyncio.sleep(0)
            except asyncio.CancelledError:
                self._schedule()
                raise
            batch = self.send_next(task)

    async def _run_batch(self, lane: Lane, batch: Batch) -> None:
        """Send a batch and give its operations their results."""
        must_pause, began = False, time.monotonic()
        try:
            self._add_upkeep(batch)
            reply = await self._send_until_decided(lane, batch)
            self._batcher.max_size = self._backend.max_request_size
            if reply is None:
                self._on_not_applied(batch)
            else:
                self.outgoing.on_progress()
                with self._futures:
                    summary = self._backend.resolve(batch, reply)
                self._after_commit(batch, summary)
        except Unavailable as error:
            if not self._batcher.make_room(batch, error):
                self._deadlines.failed_at = time.monotonic()
                must_pause = self.outgoing.on_unavailable(self._batcher, batch, error, began)
        except RqfastError as error:
            self.outgoing.on_progress()
            if not self._batcher.separate(batch, error):
                batch.reject(error)
        except Exception as error:
            # This is a bug in rqfast or in a library. Fail the callers, or they would wait forever.
            log.exception("a request failed in an unexpected way")
            wrapped = OutcomeUnknown(f"this call failed in an unexpected way, and may have taken effect: {error!r}")
            wrapped.__cause__ = error
            batch.reject(wrapped)
        except BaseException:
            # Cancelled, or interrupted by a signal handler. Fail the callers, or they would wait forever.
            batch.reject(self._closed_error(lane))
            raise
        finally:
            self._finish(batch)
        if must_pause:
            await asyncio.sleep(RETRY_DELAY)

    def _add_upkeep(self, batch: Batch) -> None:
        if not self.closed and self._backend.begin_upkeep() and (self._upkeep is None or self._upkeep.done()):
            self._upkeep = asyncio.ensure_future(self._maintain())
        if self._cleanup_priority is not None:
            batch.cleanup_priority, self._cleanup_priority = self._cleanup_priority, None

    async def _send_until_decided(self, lane: Lane, batch: Batch) -> Reply | None:
        while True:
            try:
                return await lane.send(batch)
            except Undecided as error:
                self.outgoing.keep_waiting(
                    self._batcher, batch, OutcomeUnknown(str(error)), self._deadlines.not_sent_error()
                )
                self.outgoing.update()
                if not batch.has_callers:
                    raise self._deadlines.not_sent_error() from error
                await asyncio.sleep(RETRY_DELAY)

    def _on_not_applied(self, batch: Batch) -> None:
        """Send the calls of a batch again if they still have callers."""
        if batch.size > self._batcher.max_size and batch.is_splittable:
            # The database answers, but needs smaller requests.
            self.outgoing.on_progress()
        else:
            self.outgoing.stalled_since = min(self.outgoing.stalled_since, batch.since)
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
        self._in_flight.pop(batch)[0].end()
        if self._pause_timer is not None:
            self._pause_timer.cancel()
            self._pause_timer = None
        for later in self._in_flight:
            # The time behind a request that was answered does not count.
            later.since = min(time.monotonic(), self.outgoing.stalled_since)
        if self.outgoing.stalled_since < math.inf and not (self._batcher.waiting() or self._in_flight):
            self.outgoing.on_progress()

    async def _maintain(self) -> None:
        try:
            await self._backend.maintain()
        except Exception as error:  # also from the user's clock
            log.warning("the hourly upkeep failed, and claims may be slow until it succeeds: %s", error)

    def _closed_error(self, lane: Lane) -> RqfastError:
        if lane.may_be_applied:
            return OutcomeUnknown("the transport was closed while this call was in flight; it may have taken effect")
        return Closed("the transport was closed before this call was sent; nothing was applied")

    def _after_commit(self, batch: Batch, summary: ReplySummary) -> None:
        """Process the reply to a batch, and notify waiting claims."""
        cleanup_priority = self._steps.on_reply(summary, batch.first_passed)
        if cleanup_priority is not None:
            self._cleanup_priority = cleanup_priority
        if summary.timer_due:
            self.timers.start()
        if summary.next_step is not None:
            summary.next_step.deadline = time.monotonic() + self.timeout
        if summary.claims_with_lost_ack:
            self._run_in_background(self._reject_claims(summary.claims_with_lost_ack, summary.to_unclaim))
        else:
            for lease in one_per_run(summary.to_unclaim):
                self._batcher.add(unclaim(lease))
        for claim, leases in summary.stale_leases:
            self._stale_batches.update(self._in_flight)
            self._refresh_leases(claim, leases)
        if summary.empty_claims:
            self.waiting_claims.on_empty(summary.empty_claims)
        if summary.published_priority is not None and summary.published_priority >= 0:
            self.waiting_claims.on_published(summary.published_priority)
        notify.notify_committed(self._backend.key, batch)
        self._backend.hub.report_commit(batch)

    def _run_in_background(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.ensure_future(work)
        self._background_tasks.add(task)
        task.add_done_callback(self._background_tasks.discard)

    async def _reject_claims(self, claims: list[Any], leases: list[Any]) -> None:
        """Fail the claims whose acknowledgement was lost, after their leases were returned."""
        try:
            await self.unclaim(leases, max(self.set_call_deadline(claim) for claim in claims))
        finally:
            for claim in claims:
                if claim.ack is not None:  # not yet rejected by a time-out or by close()
                    claim.reject(claim.ack.lost())

    def _refresh_leases(self, claim: Any, leases: list[Any]) -> None:
        """Extend leases that aged on their way, then give them to the caller."""
        # A claim that may overtake is not a call of the user, so it has no deadline to keep.
        until = None if claim.may_overtake else self.set_call_deadline(claim)
        self._refreshing.add(claim)
        extending = self._start_settlements(extensions(claim, leases), until)
        self._run_in_background(self._resolve_extended(claim, leases, extending))

    async def _resolve_extended(self, claim: Any, leases: list[Any], extending: list[Future[Any]]) -> None:
        began = time.monotonic()
        try:
            accepted = await _are_accepted(extending)
        except BaseException:
            claim.reject(Closed("this transport was closed while a claim was in flight"))
            raise
        finally:
            self._refreshing.discard(claim)
        good = extended(leases, accepted)
        if claim.is_abandoned:
            for lease in one_per_run(good):
                self.start(unclaim(lease))
        elif good and self.download_since(began) > claim.visibility / 2:
            # The extension has waited for the reply to another claim.
            self._refresh_leases(claim, good)
        elif good or claim.is_workers:
            # A worker that has lost them all must choose the size of its next claim again.
            claim.resolve(good if claim.wants_list else good[0])
        else:
            claim.applied, claim.has_polled = True, True
            self.waiting_claims.on_empty([claim])

    def _start_settlements(self, settlements: list[Settlement], until: float | None) -> list[Future[Any]]:
        """Start settlements that no caller asked for, and return their futures."""
        assert self._loop is not None
        for settlement in settlements:
            settlement.future = self._loop.create_future()
            settlement.deadline = time.monotonic() + self.timeout if until is None else until
            self.start(settlement)
        return [settlement.future for settlement in settlements]

    # -- time-outs ------------------------------------------------------------------------------------------

    def has_failed_since(self, moment: float) -> bool:
        """Return whether a call has failed since this monotonic time, because the database did not answer."""
        return self._deadlines.failed_at >= moment

    def set_call_deadline(self, claim: Any) -> float:
        """Set `claim.call_deadline` if it is not set yet, and return it.

        It is when the claim must be finished. This includes the polls, and leases that must be extended or returned.
        """
        if claim.call_deadline == -math.inf and math.isfinite(claim.deadline):
            claim.call_deadline = claim.deadline
        elif claim.call_deadline == -math.inf:
            claim.call_deadline = max(time.monotonic(), claim.wait_until) + self.outgoing.timeout
        until: float = claim.call_deadline
        return until

    def _expire_operations(self) -> None:
        """Fail the operations that timed out. One timer serves all of them."""
        assert self._loop is not None
        assert self._expiry_timer is not None
        lateness, self._expiry_timer = self._loop.time() - self._expiry_timer.when(), None
        if lateness > MAX_LATENESS:
            self._deadlines.postpone(lateness)
        self._take_back_unstarted()
        if self.timeout < math.inf:
            self._deadlines.expire(time.monotonic())
        elif any(batch.since + EXPIRY_INTERVAL < time.monotonic() for batch in self._in_flight):
            # In a file, deadlines count only if this slow batch gets no result.
            self._batcher.set_deadlines(time.monotonic() + self.outgoing.timeout)
        if self._streams.active:
            self.outgoing.update()
        if self._in_flight or self._batcher.waiting():
            self._expiry_timer = self._loop.call_later(EXPIRY_INTERVAL, self._expire_operations)

    def _take_back_unstarted(self) -> None:
        """Free the lanes whose task was cancelled before it could start."""
        for batch, (_, task) in list(self._in_flight.items()):
            if task.done():
                self._batcher.put_back(batch)
                self._finish(batch)
                self._schedule()

    def _reject(self, operations: Sequence[Operation], error: RqfastError) -> None:
        for operation in operations:
            operation.reject_caller(copy(error))
        self.outgoing.update()

    # -- closing --------------------------------------------------------------------------------------------

    async def close(self, timeout: float = DRAIN_TIMEOUT) -> None:
        """Finish what was started, then close the backend.

        Streams are finished while the database makes progress. All other calls get `timeout` seconds.
        """
        self.closed = True
        self.submitter.shut()
        if self._loop not in (None, asyncio.get_running_loop()) and self._loop_pid != os.getpid():
            # After a fork, the calls, leases and sockets belong to the parent.
            return
        if self._loop is not None and self._loop.is_closed():
            # Nothing can send these calls any more.
            self._stopped = True
            self.outgoing.abort()
            self._batcher.drain()
            self._in_flight.clear()
            self._streams.advance()
        try:
            with self.outgoing.closing(self.send_rows):
                await self.waiting_claims.close()
                await self.claim_ahead.close()
                await self.timers.close()
                await cancel_tasks(self._upkeep)
                self.drain_until = min(self.drain_until, time.monotonic() + timeout)
                await self._drain()
            await self._backend.close()
        except asyncio.CancelledError:
            # The loop ends, and cancels all its tasks. The connections must still close.
            await self._backend.close()
            raise
        finally:
            self.outgoing.update()
        self._finalizer.detach()

    async def _drain(self) -> None:
        for read in self._reads:
            read.cancel()
        for batch in self._in_flight:
            batch.reject_claims(Closed("this transport was closed while a claim was in flight"))
        if self._opening is not None:
            self._drain_unless(lambda operation: operation.is_wanted)
            if not self._batcher.waiting():
                self._opening.cancel()
        while self._must_drain():
            tasks: list[asyncio.Task[Any]] = [task for _, task in self._in_flight.values()]
            tasks += self._background_tasks
            if self._opening is not None:
                tasks.append(self._opening)
            if not tasks:
                self.send_next()
                await asyncio.sleep(0 if self._in_flight else RETRY_DELAY / 10)
                continue
            await asyncio.wait(tasks, timeout=EXPIRY_INTERVAL, return_when=asyncio.FIRST_COMPLETED)
        await cancel_tasks(*(task for _, task in self._in_flight.values()), *self._background_tasks, self._opening)
        self._stopped = True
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
        # Nobody needs the end of a request that has timed out.
        is_sending = any(batch.has_callers or now < batch.since + self.timeout for batch in self._in_flight)
        return bool(is_sending or self._background_tasks or self._batcher.waiting() or self._opening) and (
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


async def _are_accepted(futures: list[Future[Any]]) -> list[bool]:
    """Wait for settlements, and return for each whether it was accepted."""
    if futures:
        # Do not await the futures themselves: if this task is cancelled, they must still be sent.
        await asyncio.wait(futures)
    return [not future.cancelled() and future.exception() is None for future in futures]
