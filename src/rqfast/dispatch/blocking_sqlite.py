"""Shared transactions for threads. The thread with the write lock runs all waiting calls."""

from __future__ import annotations

import logging
import math
import time
from collections import deque
from collections.abc import Callable, Hashable, Sequence
from contextlib import suppress
from copy import copy
from functools import partial
from typing import Any, TypeVar

from .._core import (
    Batch,
    Batcher,
    Claim,
    Lease,
    Operation,
    Publish,
    ResultSlot,
    RowStream,
    Settlement,
    Transaction,
    Unfinished,
    collect_results,
    one_per_run,
    share_deadline,
    start_timeout,
    unclaim,
)
from ..arguments.options import TransportOptions
from ..backends import exiting
from ..backends.base import Query
from ..backends.clock import QueueClock
from ..backends.locks import NonReentrantLock
from ..backends.sqlite.database import MAX_BATCH_SIZE, SqliteDatabase
from ..backends.sqlite.user_connection import UserConnectionPublisher
from ..backends.threads import NoThread
from ..errors import Closed, LeaseLost, OutcomeUnknown, RqfastError, Unavailable
from ..sql import Statements
from ..sql.user_statements import for_sqlite
from .claims import notify
from .claims.claim_ahead import BlockingClaimAhead
from .claims.claim_steps import ClaimSteps, FindWork, Next, RunTimers, extended, extensions
from .claims.jobs import run_job
from .claims.sleeping_claims import SleepingClaims
from .combined_results import OnLost, accurate_error, first_failure
from .producers.outgoing import RETRY_DELAY, Steps, WaitUntil
from .producers.publish_many import LINGER
from .producers.publish_soon import PublishFuture, ThreadOutgoing
from .threads.delivery_thread import DeliveryThread

log: logging.Logger = logging.getLogger("rqfast")

R = TypeVar("R")


class BlockingSqliteDispatcher:
    """Runs the calls of all threads of one embedded transport.

    Calls arrive in a deque. It needs no lock, so a signal handler can add to it at any moment. Only the thread that
    holds the write lock takes calls from it, and uses the batcher and the connection.
    """

    is_replicated = False
    prepare_statement = staticmethod(for_sqlite)
    new_slot = ResultSlot

    def __init__(self, database: SqliteDatabase, options: TransportOptions) -> None:
        self._database = database
        self._steps = ClaimSteps(database.statements, database.clock, for_sqlite, options.max_poll)
        self._options = options
        # A call times out only if a batch gets no result, as with a locked file. It may wait longer than this behind
        # batches that succeed.
        self.timeout: float = database.busy_timeout
        self.key: Hashable = database.key
        self.name: str = f"{database.path} queue={database.queue!r}"
        self.statements: Statements = database.statements
        self.clock: QueueClock = database.clock
        self.now: Callable[[], float] = database.clock.now
        self._cleanup_priority: int | None = None
        self._is_timer_due = False
        self._caller = UserConnectionPublisher(database)
        self.closed: bool = False
        self.restart()
        notify.subscribe(self.key, self.stir)
        exiting.watch(self)

    def restart(self) -> None:
        """Reset locks and calls. A child must not run its parent's calls."""
        self.outgoing: ThreadOutgoing = ThreadOutgoing(self._options, self._database.busy_timeout, self.name)
        self._batcher = Batcher(self._options.max_batch, MAX_BATCH_SIZE, streams=self.outgoing.streams)
        # The calls that are not in the batcher yet. An entry that is a list has rows of a `publish_many`.
        self._arrived: deque[Operation | list[Publish]] = deque()
        self._write_lock = NonReentrantLock()
        self._runner = DeliveryThread(self._run_waiting)
        # Until this monotonic time, a `publish_many` runs the batches in its own thread, and the delivery thread keeps
        # out. Two threads would only take turns at the GIL, which is slower.
        self._caller_runs_until = -math.inf
        # Until this monotonic time, no caller tries a locked file again. That leaves the write lock free, so callers
        # that have timed out can get it and return their errors.
        self._retry_at = -math.inf
        self._sleeping = SleepingClaims()
        self._claim_ahead = BlockingClaimAhead(self, self._options.claim_ahead, self._runner.want)

    def run(self, operation: Operation[R], transaction: Transaction | None = None) -> R:
        """Run one operation, or the transaction that contains it, and return the operation's result."""
        call = operation if transaction is None else transaction
        slot = operation.future = ResultSlot()
        start_timeout(call, time.monotonic(), self.timeout)
        self.start((call,))
        result: R = self.wait(slot)
        return result

    def start(self, calls: Sequence[Operation]) -> None:
        """Queue calls. They run as soon as a thread waits for any call."""
        self._write_lock.refuse_nested()
        if self.closed:
            raise Closed("this transport was closed")
        if exiting.has_begun:
            for call in calls:
                exiting.refuse_outcome(call)
        self._arrived.extend(calls)

    def start_soon(self, call: Operation) -> PublishFuture:
        """Run an operation in the background."""
        return self.outgoing.start(call, self.launch, self.check_thread)

    def launch(self, call: Operation) -> None:
        """Queue a `publish_soon` call and wake the delivery thread."""
        if self.closed:
            raise Closed("this transport was closed")
        self._arrived.append(call)
        self._runner.want()

    def check_thread(self) -> None:
        """Raise RqfastError if waiting in this thread would deadlock."""
        self._runner.check_thread()
        self._write_lock.refuse_nested()

    def send_rows(self, stream: RowStream) -> None:
        """See `Sender`. The rows are sent as soon as a thread waits for any call."""
        stream.hand_over(self._arrived.append)

    def send_rows_later(self, stream: RowStream) -> None:
        """See `Sender`."""
        with suppress(NoThread):
            self._runner.call_later(LINGER, partial(self.send_rows, stream))

    def needs_pause(self) -> bool:
        """Return True, because a busy source of a `publish_many` would starve the transaction in another thread.

        A transaction takes the GIL many times, and waits 5 ms each time that a busy thread has it (CPython,
        Python/ceval_gil.c, `take_gil`).
        """
        return True

    def run_steps(self, steps: Steps) -> None:
        """Run the steps of a `publish_many`."""
        self.outgoing.run(steps, self._run_until)

    def _run_until(self, step: WaitUntil) -> None:
        outgoing = self.outgoing

        def run_unless_over() -> None:
            outgoing.streams.advance()
            if not step.is_over():
                self._run_batch()

        if step.seconds < math.inf:
            # This wait has a time limit, and a locked file could block this thread beyond it. So let the delivery
            # thread run the batch.
            self._caller_runs_until = -math.inf
            with suppress(NoThread):
                self._runner.want()
            outgoing.sleep(step)
            return
        while not step.is_over():
            outgoing.check_process()
            try:
                self._caller_runs_until = math.inf
                self._write_lock.run(run_unless_over)
            finally:
                self._caller_runs_until = time.monotonic() + LINGER if self._is_waited_for() else -math.inf
            self._after_own_batch()
            self._pause_if_stalled()

    def _after_own_batch(self) -> None:
        """Leave the results and the calls of other threads to the delivery thread."""
        if self.outgoing.streams.active:
            self.outgoing.update()
            if self.outgoing.results:
                self._runner.want()

    def _pause_if_stalled(self) -> None:
        """Let other threads have the lock, and do not spin if the file refuses at once."""
        if self.outgoing.stalled_since < math.inf:
            time.sleep(RETRY_DELAY)

    def _run_waiting(self) -> None:
        self.outgoing.deliver()
        while self._is_waited_for():
            if time.monotonic() < self._caller_runs_until and not self.outgoing.streams.is_closed:
                self._runner.call_later(LINGER)
                return
            try:
                self._write_lock.run(self._run_batch)
            except Exception as error:
                self._write_lock.run(partial(self._abort, error))
                log.exception("a transaction failed in an unexpected way")
            self.outgoing.deliver()
            self._pause_if_stalled()

    def _is_waited_for(self) -> bool:
        return bool(self._arrived or self._batcher.waiting()) or self._batcher.unfinished() is not None

    def _abort(self, error: Exception) -> None:
        """Fail all callers after an unexpected error, or they would wait forever."""
        wrapped = OutcomeUnknown(f"this call failed in an unexpected way, and may have taken effect: {error!r}")
        wrapped.__cause__ = error
        for call in self._batcher.abort():
            call.reject(copy(wrapped))

    def wait(self, slot: ResultSlot) -> Any:
        """Return the result in `slot`. Run the waiting calls here, unless another thread does."""

        def run_unless_done() -> None:
            if not slot.done() and self._retry_at <= time.monotonic():
                self._run_batch()

        try:
            while not slot.done():
                if self._retry_at > -math.inf:
                    time.sleep(max(0.0, self._retry_at - time.monotonic()))
                self._write_lock.run(run_unless_done)
            self._after_own_batch()
        except BaseException:
            slot.abandon()
            raise
        return slot.result()

    def _run_batch(self) -> None:
        """Run the waiting calls. If this is interrupted (Ctrl-C), the next run finishes or repeats the batch."""
        if (interrupted := self._batcher.unfinished()) is not None:
            self._recover(interrupted)
        self._batcher.take_in(self._arrived)
        batch = self._batcher.next_batch()
        if batch is None:
            return
        batch.cleanup_priority, self._cleanup_priority = self._cleanup_priority, None
        began, self._retry_at = time.monotonic(), -math.inf
        stalled_since = self.outgoing.stalled_since
        batch.since = stalled_since if stalled_since < began else began
        try:
            reply = self._database.run(batch)
        except Unavailable as error:
            self._on_unavailable(batch, error, began)
            return
        except RqfastError as error:
            self.outgoing.on_progress()
            if not self._batcher.separate(batch, error):
                batch.reject(error)
                self._batcher.finish(batch)
            return
        self._database.resolve(batch, reply)
        self._after_commit(batch)

    def _on_unavailable(self, batch: Batch, error: Unavailable, began: float) -> None:
        if self._batcher.make_room(batch, error):
            return
        has_unclaims = bool(batch.given_back())
        self._batcher.take_in(self._arrived)
        must_pause = self.outgoing.on_unavailable(self._batcher, batch, error, began)
        self._batcher.finish(batch)
        if not self._batcher.waiting():
            self.outgoing.on_progress()
        if must_pause:
            self._retry_at = time.monotonic() + RETRY_DELAY
        if must_pause and has_unclaims:
            # No caller waits for the batch's unclaims, so none would try them again. Let the delivery thread do it.
            with suppress(NoThread):
                self._runner.want()

    def _recover(self, batch: Batch) -> None:
        """Finish an interrupted batch. If it was not applied, put it back at the front of the queue."""
        if batch.outcome is None:
            reply = self._database.recover(batch)
            if reply is None:
                self._batcher.put_back(batch)
                return
            self._database.resolve(batch, reply)
        self._after_commit(batch)

    def _after_commit(self, batch: Batch) -> None:
        """Finish a committed batch. This may be repeated after an interrupt."""
        outcome = batch.outcome
        assert outcome is not None
        self.outgoing.on_progress()
        self._cleanup_priority = self._steps.on_reply(outcome, batch.first_passed)
        self._is_timer_due = outcome.timer_due
        for call, leases in outcome.stale_leases:
            # After a slow commit, these leases are half over. The caller's thread extends them in `_claim_once`.
            call.resolve(leases if call.wants_list else leases[0])
        for call in outcome.empty_claims:
            call.resolve(None)
        if outcome.to_unclaim:
            for lease in one_per_run(outcome.to_unclaim):
                self._batcher.add(unclaim(lease))
        self._batcher.finish(batch)
        try:
            if outcome.to_unclaim:
                self._run_batch()
        finally:
            for call in outcome.claims_with_lost_ack:
                if call.ack is not None:  # not rejected yet
                    call.reject(call.ack.lost())
        notify.notify_committed(self.key, batch)

    def publish_on(self, connection: Any, call: Publish) -> int:
        self._write_lock.refuse_nested()
        if self.closed:
            raise Closed("this transport was closed")
        seq = self._caller.publish(call, connection)
        notify.notify(self.key)
        return seq

    def query(self, query: Query[R]) -> R:
        """Return the result of a query. Only a database in memory blocks writers meanwhile."""
        if self.closed:
            raise Closed("this transport was closed")
        read = partial(self._database.ask, query)
        return query.answer(read() if self._database.reads_apart else self._write_lock.run(read))

    # -- claims -------------------------------------------------------------------------------------------

    def claim(self, call: Claim, acks: Sequence[Settlement], on_lost: OnLost | None) -> list[Lease[Any]]:
        """Claim messages, and poll until `wait_until`. The last of `acks` commits with the claim."""
        call.follow_all()
        if acks:
            acks[-1].attach_claim(call)
        start_timeout(call, time.monotonic(), self.timeout)
        return self._claim_until(call, acks[:-1], on_lost)

    def _claim_until(self, call: Claim, others: Sequence[Settlement], on_lost: OnLost | None) -> list[Lease[Any]]:
        steps, acked = self._steps, False
        step = steps.first(call)
        while step is not Next.FINISH:
            seen = self._sleeping.notifications
            exiting.refuse()
            try:
                self._prepare(call)
                if step is Next.POLL:
                    step = self._poll(call)
                if step is Next.SEND:
                    has_acks = call.ack is not None
                    if leases := self._claim_once(call, others, on_lost):
                        return leases
                    others, acked = (), acked or has_acks
                    call.detach_ack()
                    step = steps.after_empty(call)
            except LeaseLost as error:
                if on_lost is None:
                    raise
                # Nothing was claimed, so claim again without the lost lease.
                on_lost(error)
                others, acked, step = (), True, steps.first(call)
            except Unavailable:
                # `Unavailable` promises that nothing was applied, but the acks were. Return no message.
                if not acked:
                    raise
                break
            if step is Next.SLEEP:
                self._sleep(steps.pause([call]), seen)
                start_timeout(call, time.monotonic(), self.timeout)
                step = Next.POLL
        return []

    def _poll(self, call: Claim) -> Next:
        # Note the unfinished calls before the poll. The poll may miss a publish or ack that commits while it runs, and
        # the claim would return nothing although an earlier call has made a message ready.
        unfinished = self._write_lock.run(self._unfinished_calls) if self._is_waited_for() else None
        return self._steps.after_poll(call, run_job(self._steps.poll([call]), self._carry_out), unfinished)

    def _unfinished_calls(self) -> Unfinished:
        self._batcher.take_in(self._arrived)
        return self._batcher.unfinished_calls()

    def _carry_out(self, need: FindWork | RunTimers | Query[Any] | Operation) -> Any:
        """Return what a job of `ClaimSteps` needs."""
        if isinstance(need, FindWork):
            return [self._write_lock.run(partial(self._database.look, one)) for one in need.filters]
        if isinstance(need, RunTimers):
            return self._run_timers()
        if isinstance(need, Query):
            return self.query(need)
        slot = need.future = ResultSlot()
        self.start([need])
        return self.wait(slot)

    def take_ahead(self, call: Claim) -> Lease[Any] | None:
        """See `BlockingClaimAhead.take`."""
        return self._claim_ahead.take(call)

    def query_for_claim_ahead(self, query: Query[R]) -> R:
        """Read in the background. Closing waits for the write lock, so this read cannot leave a file open."""

        def read() -> R:
            if self._claim_ahead.is_closed:
                raise Closed("this transport was closed")
            return query.answer(self._database.ask(query))

        return self._write_lock.run(read)

    def _prepare(self, call: Claim) -> None:
        """Run the timers that a reply has reported. Let a claim use the indexes for its prefix, and create them."""
        if self._is_timer_due:
            self._run_timers()
        if call.options.groups is not None:
            if check := self._steps.indexes.check([call]):
                run_job(check, self._carry_out)
            self._steps.indexes.choose(call)

    def _claim_once(self, call: Claim, acks: Sequence[Settlement], on_lost: OnLost | None) -> list[Lease[Any]]:
        slot = ResultSlot()
        call.future, call.has_polled = slot, False
        if acks:
            others = ResultSlot()
            collect_results(others, list(acks), call.deadline)
        if call.ack is not None:
            share_deadline(call.ack, call.deadline)
        outcomes: Sequence[Any] = ()
        try:
            self.start([*acks, call])
            failure = None
            if acks:
                outcomes = self.wait(others)
                failure = first_failure(outcomes, on_lost)
            self.wait(slot)
            if failure is not None:
                raise accurate_error(failure, [None])
            exiting.refuse()
            leases = slot.leases()
            return self._extend(call, leases) if leases and leases[0].remaining() < call.visibility / 2 else leases
        except BaseException as error:
            self._return_unclaimed(slot)
            if isinstance(error, Unavailable):
                raise accurate_error(error, outcomes) from error.__cause__
            raise

    def _extend(self, call: Claim, leases: list[Lease[Any]]) -> list[Lease[Any]]:
        """Extend leases that arrived half used, and return those that are left."""
        slot, calls = ResultSlot(), extensions(call, leases)
        collect_results(slot, calls, time.monotonic() + self.timeout)
        self.start(calls)
        return extended(leases, [not isinstance(one, BaseException) for one in self.wait(slot)])

    def _return_unclaimed(self, slot: ResultSlot) -> None:
        """Unclaim the leases of an interrupted caller (Ctrl-C)."""
        slot.abandon()
        leases = slot.leases()
        if leases:
            self._arrived.extend([unclaim(lease) for lease in one_per_run(leases)])
            self._write_lock.run(self._run_batch)
        elif self._is_waited_for() and not self.closed:
            # The interrupted claim may have committed. Only the next `_run_batch` finds its leases and unclaims them,
            # and the program may make no further call. So wake the delivery thread.
            with suppress(NoThread):
                self._runner.want()

    def _run_timers(self) -> None:
        self._is_timer_due = False
        run_job(self._steps.timers.run(self.now()), self._carry_out)

    def _sleep(self, pause: float, seen: int) -> None:
        if not self.closed:
            self._sleeping.sleep(pause, seen, self._wants_poll if self._database.is_file else None)
        if self.closed:
            raise Closed("this transport was closed while a claim was waiting")

    def _wants_poll(self) -> bool:
        return self._steps.commits.wants_poll(self._write_lock.run(self._database.version))

    def stir(self) -> None:
        """Wake the waiting claims to poll again."""
        self._steps.policy.stirred()
        self._sleeping.wake()

    def on_exit(self) -> None:
        """End the claims that wait, and return the leases of `claim_ahead`."""
        self._claim_ahead.close()
        self.stir()
        self._claim_ahead.wait_for_unclaims(exiting.RETURN_TIMEOUT)

    def close(self) -> None:
        """Finish queued calls, then close the database."""
        self._write_lock.refuse_nested()
        self._database.refuse_nested()
        self._claim_ahead.close()
        self.closed = True
        self.stir()
        try:
            with self.outgoing.closing(self.send_rows):
                self._finish()
        finally:
            self._runner.stop()
        notify.unsubscribe(self.key, self.stir)
        exiting.forget(self)

    def close_soon(self) -> None:
        """Finish the calls in the background, then end the thread and close the files. Do not wait for it."""

        def at_end() -> None:
            self._write_lock.run(self._database.drop)
            self.outgoing.log_unreported()

        self._claim_ahead.close()
        self.outgoing.begin_closing()
        self._runner.stop_soon(at_end)

    def _finish(self) -> None:
        try:
            while self._write_lock.run(self._run_last_batch):
                self._pause_if_stalled()
        finally:
            self._write_lock.run(self._database.close)

    def _run_last_batch(self) -> bool:
        """Return whether calls were left. Their callers need the lock between two batches to see their results."""
        if has_calls := not self._database.closed and self._is_waited_for():
            self._run_batch()
        return has_calls
