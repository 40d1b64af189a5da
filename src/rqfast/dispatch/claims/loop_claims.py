"""Runs the claims of an event loop: their acks, and the leases that must be extended or returned after a reply."""

from __future__ import annotations

import asyncio
import time
from asyncio import Future
from collections.abc import Coroutine
from typing import Any

from ..._core import (
    Batch,
    Batcher,
    Claim,
    ClaimFuture,
    Lease,
    ReplySummary,
    Settlement,
    Submitter,
    one_per_run,
    share_deadline,
    start_call_timeout,
    start_timeout,
    stop_wait,
    unclaim,
)
from ...backends import exiting
from ...backends.base import Backend
from ...errors import Closed, LeaseLost, Unavailable
from ..combined_results import OnLost, accurate_error, first_failure
from . import notify
from .calls import Calls
from .claim_steps import ClaimSteps, extended, extensions
from .timers import Timers
from .waiting_claims import WaitingClaims

CLOSED = "this transport was closed while a claim was in flight"


class LoopClaims:
    """The claims of one dispatcher. See `ClaimWork`."""

    def __init__(
        self, calls: Calls, backend: Backend, batcher: Batcher, submitter: Submitter, steps: ClaimSteps
    ) -> None:
        self._calls, self._backend, self._batcher, self._submitter = calls, backend, batcher, submitter
        self._steps = steps
        self.timers: Timers = Timers(calls, backend, steps.timers)
        self.waiting: WaitingClaims = WaitingClaims(calls, backend, batcher, submitter.start, steps, self.timers)
        self.refreshing: set[Claim] = set()
        self.tasks: set[asyncio.Task[None]] = set()

    @property
    def is_idle(self) -> bool:
        return self.waiting.is_idle and not self.tasks

    def is_plain(self, claim: Claim, has_ack: bool) -> bool:
        """Return whether a claim is for one message of any group, and needs no poll. This works in any thread."""
        is_single = claim.limit == 1 and not claim.options.run and claim.options.takes_any_group
        return is_single and (has_ack or self._steps.policy.claims_at_once(claim.options.min_priority))

    def prepare(self, claim: Claim, ack: Settlement | None = None) -> None:
        """Start a plain claim for a thread that sends it itself. If it cannot, `submit` still takes the claim."""
        now, timeout = time.monotonic(), self._backend.timeout
        if ack is not None:
            ack.attach_claim(claim)
            start_timeout(ack, now, timeout)
        claim.follow_all()
        start_call_timeout(claim, now, timeout)
        start_timeout(claim, now, timeout)

    def submit(self, claim: Claim, ack: Settlement | None = None) -> ClaimFuture:
        """Run a claim, and the acknowledgement that commits with it. It may wait for a message."""
        exiting.refuse()
        future = self._submitter.new_future()
        claimed = ClaimFuture(future, self.unclaim_soon)
        claim.wait_for(future, claimed)
        if ack is not None:
            ack.attach_claim(claim)
            start_timeout(ack, time.monotonic(), self._backend.timeout)
        self.waiting.start(claim)
        return claimed

    def claim(self, claim: Claim, acks: list[Settlement], on_lost: OnLost | None) -> ClaimFuture:
        """Run a claim after `acks`. The last of them commits with the claim.

        `on_lost` gets the error of each lost lease. Without it, the claim fails.
        """
        if not acks or (len(acks) == 1 and on_lost is None):
            return self.submit(claim, *acks)
        others = self._calls.submit_all(acks[:-1])
        claimed = self.submit(claim, acks[-1])
        work = asyncio.ensure_future(self._claim_after_acks(others, claim, claimed, on_lost))
        outer = ClaimFuture(work, self.unclaim_soon)

        def finish(_: object) -> None:
            # This closure also keeps `outer` alive until `work` is done. If the caller has dropped the future, `outer`
            # must still be there to unclaim the messages.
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
                stop_wait(claim)
            try:
                leases = await claimed
            except LeaseLost as error:
                if on_lost is None:
                    raise
                on_lost(error)
                # Nothing was claimed, so claim again without the lost lease.
                leases = await self.submit(claim)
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
                self._submitter.start(unclaim(lease))

        self._calls.call_soon(start)

    # -- after a reply --------------------------------------------------------------------------------------

    def learn(self, batch: Batch, summary: ReplySummary) -> None:
        """Do what is left of `on_commit` if no claim waits, and all calls have results. This works in any thread."""
        self._steps.on_reply(summary, batch.first_passed)
        notify.notify_committed(self._backend.key, batch)

    def on_commit(self, batch: Batch, summary: ReplySummary) -> int | None:
        """Process the reply to a batch, and notify waiting claims."""
        cleanup_priority = self._steps.on_reply(summary, batch.first_passed)
        if summary.timer_due:
            self.timers.start()
        if summary.claims_with_lost_ack:
            self._run_in_background(self._reject_claims(summary.claims_with_lost_ack, summary.to_unclaim))
        else:
            for lease in one_per_run(summary.to_unclaim):
                self._batcher.add(unclaim(lease))
        for claim, leases in summary.stale_leases:
            self._refresh_leases(claim, leases)
        if summary.empty_claims:
            self.waiting.on_empty(summary.empty_claims)
        if summary.published_priority is not None and summary.published_priority >= 0:
            self.waiting.on_published(summary.published_priority)
        notify.notify_committed(self._backend.key, batch)
        return cleanup_priority

    def _run_in_background(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.ensure_future(work)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)

    def _call_deadline(self, claim: Claim) -> float:
        return start_call_timeout(claim, time.monotonic(), self._backend.outage_timeout)

    async def _reject_claims(self, claims: list[Any], leases: list[Any]) -> None:
        """Fail the claims whose acknowledgement was lost, after their leases were returned."""
        try:
            await self.unclaim(leases, max(self._call_deadline(claim) for claim in claims))
        finally:
            for claim in claims:
                if claim.ack is not None:  # not yet rejected by a time-out or by close()
                    claim.reject(claim.ack.lost())

    def _refresh_leases(self, claim: Any, leases: list[Any]) -> None:
        """Extend leases that aged on their way, then give them to the caller."""
        # Only workers and `claim_ahead` make claims with `may_overtake`. No call of the user waits for those, so their
        # extensions get a timeout of their own.
        until = None if claim.may_overtake else self._call_deadline(claim)
        self.refreshing.add(claim)
        extending = self._start_settlements(extensions(claim, leases), until)
        self._run_in_background(self._resolve_extended(claim, leases, extending))

    async def _resolve_extended(self, claim: Any, leases: list[Any], extending: list[Future[Any]]) -> None:
        began = time.monotonic()
        try:
            accepted = await _are_accepted(extending)
        except BaseException:
            claim.reject(Closed(CLOSED))
            raise
        finally:
            self.refreshing.discard(claim)
        good = extended(leases, accepted)
        if claim.is_abandoned:
            for lease in one_per_run(good):
                self._submitter.start(unclaim(lease))
        elif good and self._backend.download_since(began) > claim.visibility / 2:
            # The extension has waited behind a slow download, so the leases are half over again. Extend them once more.
            self._refresh_leases(claim, good)
        elif good or claim.is_workers:
            # If a worker has lost all leases, give it the empty list, so that it can choose a smaller claim. Repeating
            # this one could lose them again.
            claim.resolve(good if claim.wants_list else good[0])
        else:
            claim.applied, claim.has_polled = True, True
            self.waiting.on_empty([claim])

    def _start_settlements(self, settlements: list[Settlement], until: float | None) -> list[Future[Any]]:
        """Start settlements that no caller asked for, and return their futures."""
        for settlement in settlements:
            settlement.future = asyncio.get_running_loop().create_future()
            if until is None:
                start_timeout(settlement, time.monotonic(), self._backend.timeout)
            else:
                share_deadline(settlement, until)
            self._submitter.start(settlement)
        return [settlement.future for settlement in settlements]


async def _are_accepted(futures: list[Future[Any]]) -> list[bool]:
    """Wait for settlements, and return for each whether it was accepted."""
    if futures:
        # Use `asyncio.wait`, because cancelling a task cancels the future that it awaits (CPython 3.11,
        # Lib/asyncio/tasks.py, `Task.cancel`). The settlements must be sent even if this task is cancelled.
        await asyncio.wait(futures)
    return [not future.cancelled() and future.exception() is None for future in futures]
