"""Measures what a run covered. A run without lapsed leases and unknown results proves little."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import pairwise

from .faults import Fault
from .journal import DONE, IMPORT, LOST, REFUSED, SECOND, UNKNOWN, Call
from .timelines import LONG_AGO, MessageHistory, ObservedLease, QueueHistory, Settlement

BINS = 300
MAX_STALL = 120 * SECOND


@dataclass(slots=True)
class UnknownOutcomes:
    """What calls with an unknown result did, according to later calls. Counts messages or leases."""

    applied: int = 0
    not_applied: int = 0
    undetermined: int = 0

    @property
    def total(self) -> int:
        return self.applied + self.not_applied + self.undetermined


@dataclass(slots=True)
class Coverage:
    """What a run covered.

    Attributes:
        messages, groups: seen in the queue.
        confirmed: messages with a confirmed publish.
        leases: leases that claims returned.
        done: messages that were acknowledged, even if the worker did not learn it.
        calls: successful settlements by kind, and "redriven" messages.
        lapses: leases that nobody settled.
        taken_over: lapsed leases whose message was claimed again.
        orphans: leases taken over from killed processes.
        late: settlements that were accepted after the lease had lapsed, because nobody had claimed the group.
        refused: settlements whose lease was lost.
        unavailable: calls that reported that nothing was applied.
        cut: calls that a kill interrupted.
        unknown: calls with an unknown result, by name.
        longest_take_over: from the end of a lapsed lease or run to the next lease of its first message (seconds).
        longest_pause: the longest time without any successful call (seconds).
        longest_call: the longest call that is not a claim (seconds).
        bulk_messages: messages of bulk producers, seen in the queue.
        bulk_errors: calls and futures of bulk producers that raised an error, by name.
        runs: runs of more than one message, by the name of their claim.
        longest_run: the number of messages in the longest run.
        returned: messages that went back because one before them in their run did.
        effects: rows that handlers committed with their acks.
        batch_commits: acks that committed the effects of more than one message.
        compressed: large events of publishers with `compress=True` that were delivered.
    """

    messages: int = 0
    groups: int = 0
    confirmed: int = 0
    leases: int = 0
    done: int = 0
    calls: Counter[str] = field(default_factory=Counter)
    lapses: int = 0
    taken_over: int = 0
    orphans: int = 0
    late: int = 0
    refused: int = 0
    unavailable: int = 0
    cut: int = 0
    unknown: dict[str, UnknownOutcomes] = field(default_factory=dict)
    longest_take_over: float = 0.0
    longest_pause: float = 0.0
    longest_call: float = 0.0
    bulk_messages: int = field(default=0, kw_only=True)
    bulk_errors: Counter[str] = field(default_factory=Counter, kw_only=True)
    runs: Counter[str] = field(default_factory=Counter, kw_only=True)
    longest_run: int = field(default=0, kw_only=True)
    returned: int = field(default=0, kw_only=True)
    effects: int = field(default=0, kw_only=True)
    batch_commits: int = field(default=0, kw_only=True)
    compressed: int = field(default=0, kw_only=True)


def measure_coverage(history: QueueHistory, killed: Collection[str] = ()) -> Coverage:
    """Measure what a history covers. `killed` has the names of the killed processes."""
    coverage = Coverage()
    messages = history.messages.values()
    coverage.messages = sum(message.was_enqueued for message in messages)
    coverage.groups = len({message.group for message in messages if message.was_enqueued})
    for message, ack in _with_acks(history):
        coverage.confirmed += message.is_confirmed
        coverage.bulk_messages += message.was_enqueued and bool(message.publishes[0][0].producer)
        coverage.compressed += bool(message.leases) and message.publishes[0][1].is_compressed
        coverage.leases += len(message.leases)
        coverage.done += ack is not None
        _measure_publishes(message, coverage)
        for lease, following in pairwise([*message.leases, None]):
            if lease is not None:
                _measure_lease(lease, following, coverage, killed, ack)
    _measure_calls(history, coverage)
    return coverage


def _with_acks(history: QueueHistory) -> Iterator[tuple[MessageHistory, Settlement | None]]:
    """Yield each message with the ack that removed it."""
    left = {held.id for call in history.calls_of("left", "dead") for held in call.held}
    for message in history.messages.values():
        yield message, message.final_ack(is_left=message.id in left)


def _measure_publishes(message: MessageHistory, coverage: Coverage) -> None:
    if message.is_run:
        return
    delivered = {lease.held.trial for lease in message.leases}
    for call, sent in message.publishes:
        if sent.result == UNKNOWN:
            outcomes = coverage.unknown.setdefault(call.name, UnknownOutcomes())
            if call.name == IMPORT:  # Its rows do not show which call has stored them.
                outcomes.undetermined += 1
                continue
            outcomes.applied += sent.trial in delivered
            outcomes.not_applied += sent.trial not in delivered


def _is_first_of_group(lease: ObservedLease) -> bool:
    """Return whether the messages before it in its run are certainly gone. Otherwise it has to wait for them."""
    return all(
        any(one.result == DONE and one.kind in ("ack", "dead_letter") for one in before.settlements)
        for before in lease.run[: lease.place]
    )


def _measure_lease(
    lease: ObservedLease,
    following: ObservedLease | None,
    coverage: Coverage,
    killed: Collection[str],
    ack: Settlement | None,
) -> None:
    end = lease.latest_end
    if lease.place == 1:
        coverage.runs[lease.call.name] += 1
    coverage.longest_run = max(coverage.longest_run, len(lease.run))
    if not any(one is ack or (one.may_be_applied and one.kind not in ("ack", "extend")) for one in lease.settlements):
        coverage.lapses += 1
        if following is not None:
            coverage.taken_over += 1
            coverage.orphans += lease.call.who in killed
            if _is_first_of_group(lease):
                coverage.longest_take_over = max(coverage.longest_take_over, (following.since - end) / SECOND)
    is_acked = False
    for one in lease.settlements:
        if one.is_implied:
            coverage.returned += one.kind == "unclaim" and one.result == DONE
            continue
        is_acked |= one is ack
        is_done = one is ack or one.result == DONE
        coverage.calls[one.kind] += is_done
        # The queue also refuses the repetition of an ack that it has applied.
        coverage.refused += one.result == LOST and not is_acked
        coverage.late += is_done and one.call.begun > end
        if one.result == UNKNOWN and one.call.result == UNKNOWN:
            outcomes = coverage.unknown.setdefault(one.kind, UnknownOutcomes())
            if one.kind == "ack":
                applied = one is ack
            elif one.kind == "dead_letter" and following is not None:
                applied = following.held.attempts == 1
            else:
                outcomes.undetermined += 1
                continue
            outcomes.applied += applied
            outcomes.not_applied += not applied


def _measure_calls(history: QueueHistory, coverage: Coverage) -> None:
    last = history.calls[0].begun if history.calls else 0
    for call in sorted(history.calls, key=lambda call: call.ended or LONG_AGO):
        coverage.unavailable += call.result == REFUSED
        coverage.effects += len(call.effects)
        coverage.batch_commits += call.has_effects and sum(one.result == DONE for one in call.settled) > 1
        coverage.cut += call.ended is None
        if call.is_claim and call.result == UNKNOWN:
            coverage.unknown.setdefault(call.name, UnknownOutcomes()).undetermined += 1
        if call.name == "redrive":
            coverage.calls["redriven"] += call.count
        if call.producer and call.ended is not None and call.result != DONE:
            coverage.bulk_errors[call.name] += 1
        # The calls of bulk producers include the pauses of their input.
        if call.result != DONE or call.ended is None or call.producer:
            continue
        if call.sent or call.settled or call.held:
            coverage.longest_pause = max(coverage.longest_pause, (call.ended - last) / SECOND)
            last = max(last, call.ended)
        if not call.is_claim:
            coverage.longest_call = max(coverage.longest_call, (call.ended - call.begun) / SECOND)


@dataclass(frozen=True, slots=True)
class Stall:
    """How long callers had to wait when the cluster lost its leader.

    Attributes:
        fault: the reason.
        seconds: the longest wait of a call, counted from the fault.
        name: the method of this call, "" if there was no call.
    """

    fault: Fault
    seconds: float
    name: str


def measure_stalls(history: QueueHistory, faults: Iterable[Fault]) -> list[Stall]:
    """Find the longest stall for each fault that removed the leader."""
    begun = [call.begun for call in history.calls]
    stalls = []
    for fault in faults:
        if fault.election is not None:
            until = fault.at + round(fault.election * SECOND)
            calls = history.calls[bisect_left(begun, fault.at - MAX_STALL) : bisect_right(begun, until)]
            longest, name = max(((_stall_of(call, fault.at), call.name) for call in calls), default=(0, ""))
            stalls.append(Stall(fault, longest / SECOND, name if longest else ""))
    return stalls


def _stall_of(call: Call, since: int) -> int:
    """Return how long a call took after this time (ns). A call that waits for messages or input does not count."""
    waits = call.producer or (call.is_claim and not call.held and not call.settled)
    if call.ended is None or call.ended <= since or waits:
        return 0
    return call.ended - max(call.begun, since)


@dataclass(slots=True)
class Rates:
    """Numbers over time.

    Attributes:
        began: when the history began (ns).
        width: seconds per interval.
        published, done: messages published and acknowledged in each interval.
        unknown: when calls had an unknown result (seconds since the start).
        lost: when settlements found their lease lost (seconds since the start).
    """

    began: int
    width: float
    published: list[int] = field(default_factory=list)
    done: list[int] = field(default_factory=list)
    unknown: list[float] = field(default_factory=list)
    lost: list[float] = field(default_factory=list)

    @property
    def seconds(self) -> float:
        return self.width * len(self.published)

    def since_begin(self, at: int) -> float:
        """Convert a time of the history to seconds since its start."""
        return (at - self.began) / SECOND


def measure_rates(history: QueueHistory) -> Rates:
    """Count messages and events over time."""
    calls = history.calls
    began = calls[0].begun if calls else 0
    seconds = max([1e-3, *((max(call.begun, call.ended or LONG_AGO) - began) / SECOND for call in calls)])
    width = max(seconds / BINS, 0.25)
    count = int(seconds / width) + 1
    rates = Rates(began, width, [0] * count, [0] * count)
    for message, ack in _with_acks(history):
        if message.was_enqueued:
            rates.published[int(rates.since_begin(message.enqueued_at) / width)] += 1
        if ack is not None:
            rates.done[int(rates.since_begin(ack.call.ended or ack.call.begun) / width)] += 1
    for call in calls:
        at = rates.since_begin(call.ended or call.begun)
        if call.result == UNKNOWN:
            rates.unknown.append(at)
        if any(settled.result == LOST for settled in call.settled):
            rates.lost.append(at)
    return rates
