"""Finds groups that were ready, and that claims passed over for too many turns.

A turn is a lease or a run for a claim that could have taken the waiting group instead. If that group has a limit, only
leases under the same limit are turns, because only they prove that a place was free. No turns pass during an outage.

A failed claim may have taken the group and returned it, so the count starts again when its leases would have ended.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import accumulate
from typing import NamedTuple

from .journal import CLAIMS, DONE, LOST, SECOND, UNKNOWN, Call, Held
from .timelines import LONG_AGO, NEVER, MessageHistory, ObservedLease, QueueHistory

# Each other group may go first once. It may do so again while groups whose delay has ended are woken in portions, and
# once more if it was emptied and came back as a new group.
ROUNDS = 3
EXTRA_TURNS = 50
# The queue's clock may be this much behind when a delay or a lease should end.
CLOCK_LAG = SECOND


class Starved(NamedTuple):
    """A lease that came too late, with the number of turns before it and the claim that got the first of them."""

    lease: ObservedLease
    turns: int
    allowed: int
    first: Call


def starved_groups(history: QueueHistory, limits: Collection[str], late: int) -> Iterator[Starved]:
    """Find the leases for which a ready group had to wait too long.

    Args:
        limits: the prefixes of the limits.
        late: how long after its start a call with an unknown result may be applied (ns).
    """
    groups = history.by_group()
    hidden = _HiddenClaims(history, late)
    claims = [call for call in history.calls if call.is_claim and call.held and not hidden.overlap(call)]
    prefixes = {call.prefix for call in claims}
    # Groups with the same narrowest limit and the same narrowest prefix count the same turns.
    alike: dict[tuple[str, str], list[str]] = {}
    for group in groups:
        alike.setdefault((_narrowest(limits, group), _narrowest(prefixes, group)), []).append(group)
    for (limit, prefix), names in alike.items():
        allowed = ROUNDS * sum(group.startswith(limit) for group in groups) + EXTRA_TURNS
        asking = (call for call in claims if prefix.startswith(call.prefix))
        turns = [(call, held.fence) for call in asking for held in _heads(call) if held.group.startswith(limit)]
        begun = [call.begun for call, _ in turns]
        for ready, lease in (wait for name in names for wait in _waits(groups[name])):
            first, last = bisect_left(begun, ready), bisect_left(begun, lease.since)
            if last - first > allowed:
                counts = Counter(hidden.before(call) for call, fence in turns[first:last] if fence < lease.held.fence)
                if (most := max(counts.values(), default=0)) > allowed:
                    yield Starved(lease, most, allowed, turns[first][0])


def _heads(claim: Call) -> Iterable[Held]:
    """Return one message for each turn of a claim."""
    return {held.group: held for held in claim.held}.values() if claim.takes_runs else claim.held


def _narrowest(prefixes: Collection[str], group: str) -> str:
    return max(filter(group.startswith, prefixes), default="")


def _waits(messages: Sequence[MessageHistory]) -> Iterator[tuple[int, ObservedLease]]:
    """Yield each lease of a group, with the time from which the group was certainly ready for it (ns)."""
    leases: list[tuple[int, ObservedLease]] = []
    for message in messages:
        due = NEVER if message.is_run else _after(message.enqueued_at, message.publishes[0][1].delay)
        attempts = 0
        for lease in message.leases:
            # Another attempt means that a claim has served the group, although its caller never saw the lease.
            leases.append((due if lease.held.attempts == attempts + 1 else NEVER, lease))
            kinds = {one.kind for one in lease.settlements if one.may_be_applied}
            due = NEVER if "dead_letter" in kinds else _free_at(lease)
            attempts = lease.held.attempts - ("unclaim" in kinds)
    free = LONG_AGO
    for due, lease in sorted(leases, key=lambda pair: pair[1].held.fence):
        if not lease.place:
            yield max(due, free), lease
            free = max(map(_free_at, lease.run or [lease]))


def _free_at(lease: ObservedLease) -> int:
    """Return when a lease and the delay after it had certainly ended (ns)."""
    if any(one.result == UNKNOWN and one.kind != "ack" for one in lease.settlements):
        return NEVER
    for one in lease.settlements:
        if one.result == DONE and one.kind != "extend":
            # A worker unclaims with a delay the run of a job that it cannot handle.
            delay = one.call.seconds if one.kind in ("nack", "defer", "unclaim") else 0
            return _after(one.call.ended or NEVER, delay)
    return lease.latest_end + CLOCK_LAG


def _after(start: int, delay: float) -> int:
    return start + round(delay * SECOND) + CLOCK_LAG if delay else start


class _HiddenClaims:
    """The times in which a failed or slow claim may have held any group, and then unclaimed it without a trace."""

    def __init__(self, history: QueueHistory, late: int) -> None:
        replaced = {(one.held.seq, one.held.fence) for each in history.messages.values() for one in each.leases[:-1]}
        self._begun: list[int] = []
        ends = []
        for call in history.calls_of(*CLAIMS):
            visibility = round(call.seconds * SECOND)
            if call.ended is None:
                # A killed process unclaims nothing, unless it had already learned that its ack was refused.
                is_hidden = any((one.seq, one.fence) in replaced for one in call.settled)
            else:
                is_hidden = call.result != DONE or call.ended - call.begun >= visibility
            if is_hidden:
                applied = max(call.ended or LONG_AGO, LONG_AGO if call.result in (DONE, LOST) else call.begun + late)
                self._begun.append(call.begun)
                # A successful claim only hides leases that had expired when they arrived.
                ends.append(applied if call.result == DONE else applied + visibility)
        self._until = [LONG_AGO, *accumulate(ends, max)]

    def before(self, call: Call) -> int:
        """Return how many began before a call ended. After each, the turns are counted from zero."""
        return bisect_right(self._begun, call.ended or NEVER)

    def overlap(self, call: Call) -> bool:
        """Return True if a group may have been held during a call."""
        return self._until[self.before(call)] > call.begun
