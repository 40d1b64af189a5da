"""Decides what a claim does next until it has a result. It does no I/O, so threads and tasks share it.

```text
          ┌─────── work found, or an earlier call must go first ──────┐
 start ─▶ POLL ─▶ SLEEP ─▶ POLL ...                                   ▼
   │       └─▶ FINISH, if the wait is over                           SEND ─▶ messages
   └──────────── work is likely, or a request is due anyway ─────────▶ └─▶ none: POLL, SLEEP or FINISH
```
"""

from __future__ import annotations

import enum
import sys
import time
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

import orjson

from ..._core import EXTEND, Claim, ClaimOptions, Lease, ReplySummary, Settlement, Unfinished, one_per_run
from ...backends.base import Query, WorkFound
from ...backends.clock import QueueClock
from ...backends.commit_watch import CommitWatch
from ...sql import Statements
from .jobs import Job
from .poll_policy import PollPolicy
from .prefixes import PrefixIndexes
from .timers import DueTimers

# A poll for up to this many filters asks for each of them.
MAX_PLAIN_FILTERS = 8


class Next(enum.Enum):
    """The next step of a claim."""

    SEND = enum.auto()
    POLL = enum.auto()
    SLEEP = enum.auto()
    FINISH = enum.auto()


class FindWork(NamedTuple):
    """A poll needs a `WorkFound` for each of these filters."""

    filters: list[ClaimOptions]


class RunTimers(NamedTuple):
    """A poll needs the job `DueTimers.run`. With `at_once`, it must not wait for other clients to run them."""

    at_once: bool


class ClaimSteps:
    """What one transport knows about work, timers and indexes, and what its claims do with that.

    Args:
        prepare: converts a statement to the form that the database takes.
    """

    def __init__(
        self,
        statements: Statements,
        clock: QueueClock,
        prepare: Callable[[list[Any]], list[Any]],
        max_poll: float,
        has_server: bool = False,
    ) -> None:
        self._statements = statements
        self._now = clock.now
        self.policy: PollPolicy = PollPolicy(max_poll)
        self.commits: CommitWatch = CommitWatch()
        self.indexes: PrefixIndexes = PrefixIndexes(statements, prepare)
        self.timers: DueTimers = DueTimers(statements, clock, has_server)

    def first(self, claim: Claim, is_request_due: bool = False) -> Next:
        """Return the first step. A claim polls first unless it will probably find a message, or costs no request."""
        # A worker claims ahead only while there is a backlog, so such a claim will probably find messages. The policy
        # only knows whether any group has work, so it cannot answer for a claim with a group filter.
        options = claim.options
        is_likely = claim.ahead_of or (options.takes_any_group and self.policy.claims_at_once(options.min_priority))
        return Next.SEND if claim.ack is not None or is_likely or is_request_due else Next.POLL

    def poll(self, claims: list[Claim]) -> Job[set[ClaimOptions]]:
        """Return the filters that have work. Due timers run first, because they may publish or remove a message."""
        began, now = time.monotonic(), self._now()
        filters = list(dict.fromkeys(claim.options.selection for claim in claims))
        found = yield from self._find_work(filters)
        is_due = self.timers.need_a_look(found[filters[0]][1])
        while is_due:
            yield RunTimers(at_once=found[filters[0]][1] != 0)
            found = yield from self._find_work(filters)
            # One run of the timers removes only some expired messages, and the others hide the messages behind them.
            # Run the timers again if a claim would otherwise end now without a message.
            ending = {one.options.selection for one in claims if one.wait_until <= time.monotonic()}
            is_due = self.timers.are_behind(found[filters[0]][1], now) and any(
                not found[one][0] for one in ending & found.keys()
            )
        has_work = {one for one, (is_work, _) in found.items() if is_work}
        self.policy.polled(bool(has_work), min((at for _, at in found.values() if at is not None), default=None))
        self.commits.polled(bool(has_work), began)
        return has_work

    def _find_work(self, filters: list[ClaimOptions]) -> Job[dict[ClaimOptions, WorkFound]]:
        """Poll for the first filter, and for all others that may have work.

        The database compiles a long statement for each. So if they are many, a short one first finds those with groups.
        """
        if len(filters) > MAX_PLAIN_FILTERS:
            ranges = orjson.dumps([_range(one.groups) for one in filters]).decode()
            statement = [self._statements.queue["ranges_with_groups"], ranges]
            [rows] = yield Query(["ranges_with_groups"], [statement], list, is_weak=True)
            filters = [filters[position] for position in {0, *(row[0] for row in rows)}]
        return dict(zip(filters, (yield FindWork(filters)), strict=True))

    def after_poll(self, claim: Claim, has_work: set[ClaimOptions], unfinished: Unfinished | None) -> Next:
        """Return the step after a poll. It has not seen the calls that were `unfinished` when it began."""
        claim.has_polled = claim.options.selection not in has_work
        if claim.has_polled and claim.wait_until > time.monotonic():
            return Next.SLEEP
        if claim.has_polled and not (unfinished is not None and unfinished.hold(claim)):
            return Next.FINISH
        return Next.SEND

    def on_reply(self, summary: ReplySummary, first_passed: float) -> int | None:
        """Learn from a reply. Return the min_priority for a cleanup with the next request, if one is due.

        Args:
            first_passed: see `Batch`. A claim that has passed an earlier call polls again.
        """
        policy = self.policy
        policy.replied(summary.claimable_priority, summary.exhausted_priorities)
        # If a timer is due, do not let the next claim skip its poll, because the poll runs the timers first.
        if summary.published_priority is not None and not summary.timer_due:
            policy.published(summary.published_priority)
        if summary.has_claimed:
            policy.pauses.on_claimed()
        for claim in summary.empty_claims:
            has_passed = first_passed < claim.made and not claim.may_overtake
            # A timer may publish a message, or remove an expired one that hides others.
            is_timer_due = summary.timer_due and not self.timers.are_ignored
            claim.has_polled = not (has_passed or is_timer_due or policy.may_find_more(claim))
        return policy.cleanup_due(summary.exhausted_priorities, time.monotonic())

    def after_empty(self, claim: Claim) -> Next:
        """Return the step after a request that has brought no message."""
        if claim.is_ended or (claim.has_polled and claim.wait_until <= time.monotonic()):
            return Next.FINISH
        return Next.SLEEP if claim.has_polled else Next.POLL

    def pause(self, claims: Sequence[Claim]) -> float:
        """Return how long these claims sleep before their next poll, in seconds."""
        left = min(claim.wait_until for claim in claims) - time.monotonic()
        return min(self.policy.rest(self._now()), max(left, 0.0))


def extensions(claim: Claim, leases: list[Lease[Any]]) -> list[Settlement]:
    """Return what must run before a caller gets leases that arrived half used. One lease of a run extends them all."""
    settlements = [Settlement(lease, EXTEND, claim.visibility) for lease in one_per_run(leases)]
    for settlement in settlements:
        settlement.has_grace = claim.has_grace
    return settlements


def extended(leases: list[Lease[Any]], accepted: list[bool]) -> list[Lease[Any]]:
    """Return the leases that are left, given whether each of their `extensions` was accepted."""
    lost = {lease.group_id for lease, ok in zip(one_per_run(leases), accepted, strict=True) if not ok}
    return [lease for lease in leases if lease.group_id not in lost]


def _range(groups: tuple[str, str] | None) -> tuple[str, str]:
    """Return two names that include all groups of a filter."""
    if groups is None:
        return "", chr(sys.maxunicode) * 2
    names = orjson.loads(groups[1])
    return min(names, default=""), max(names, default="")
