"""The history of each message: how it was published, who leased it, and how these leases ended."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from .journal import DONE, REFUSED, SCHEDULE, SECOND, UNKNOWN, Call, Held, Sent

NEVER = 1 << 62
LONG_AGO = -NEVER


class Settlement(NamedTuple):
    """A settlement of a lease, with its result for this lease.

    Attributes:
        is_implied: the call named another lease of the run. It extended this one too, or unclaimed it.
    """

    call: Call
    result: str
    is_implied: bool = False

    @property
    def kind(self) -> str:
        """ack, nack, defer, extend, dead_letter or unclaim."""
        return "unclaim" if self.is_implied and self.call.kind != "extend" else self.call.kind

    @property
    def may_be_applied(self) -> bool:
        """Whether it was applied, or its result is unknown."""
        return self.result in (DONE, UNKNOWN)


@dataclass(slots=True)
class ObservedLease:
    """A lease as its holder saw it.

    Attributes:
        call: the claim.
        held: the message that the claim returned.
        settlements: its settlements, in the order of their start.
        run: the leases of its run in their order, or nothing if the claim takes no runs.
        place: its index in `run`.
    """

    call: Call
    held: Held
    settlements: list[Settlement] = field(default_factory=list)
    run: Sequence[ObservedLease] = field(default=(), repr=False, compare=False)
    place: int = 0

    def shares_run(self, other: ObservedLease) -> bool:
        """Return True if the other lease is for another message of the same run."""
        return bool(self.run) and self.run is other.run and self.held.seq != other.held.seq

    @property
    def since(self) -> int:
        """When its holder received it (ns)."""
        return NEVER if self.call.ended is None else self.call.ended

    def live_until(self, tolerance: int, before: int = NEVER) -> int:
        """Return the time until which the lease was certainly live (ns).

        Args:
            tolerance: how much earlier than requested a lease may end (ns).
            before: ignore settlements that began at this time or later.
        """
        end = self.call.begun + round(self.call.seconds * SECOND) - tolerance
        for settlement in self.settlements:
            call = settlement.call
            if call.begun >= min(before, end) or settlement.result == REFUSED:
                continue
            if settlement.kind != "extend":
                return call.begun
            extended = call.begun + round(call.seconds * SECOND) - tolerance
            if settlement.result == DONE:
                # Even if the lease had ended meanwhile, nobody has claimed its group.
                end = extended
            else:
                end = min(end, extended if settlement.result == UNKNOWN else call.begun)
        return end

    def live_until_lost(self, call: Call, tolerance: int) -> int:
        """Return the time until which the lease was certainly live, for a settlement that found it lost (ns).

        A concurrent settlement by the same holder may have ended it. A worker extends a lease while it acknowledges it.
        """
        concurrent = (
            one.call.begun
            for one in self.settlements
            if one.may_be_applied and one.kind != "extend" and call.begun <= one.call.begun < (call.ended or NEVER)
        )
        return min([self.live_until(tolerance, call.begun), *concurrent])

    @property
    def latest_end(self) -> int:
        """The latest possible end of the lease if nobody settled it (ns)."""
        end = self.since + round(self.call.seconds * SECOND)
        for settlement in self.settlements:
            if settlement.kind == "extend" and settlement.may_be_applied:
                ended = settlement.call.ended
                end = NEVER if ended is None else max(end, ended + round(settlement.call.seconds * SECOND))
        return end


@dataclass(slots=True)
class MessageHistory:
    """The history of a message.

    Attributes:
        id: its name in the history.
        publishes: the calls that published it, in order.
        leases: its leases, sorted by fence.
    """

    id: str
    group: str
    publishes: list[tuple[Call, Sent]] = field(default_factory=list)
    leases: list[ObservedLease] = field(default_factory=list)

    def __str__(self) -> str:
        return f"{self.id} of group {self.group}"

    @property
    def is_run(self) -> bool:
        """Whether a schedule had to publish it."""
        return self.publishes[0][0].name == SCHEDULE

    @property
    def is_confirmed(self) -> bool:
        """Whether its publisher knows that it was published."""
        return any(sent.result == DONE for _, sent in self.publishes)

    @property
    def was_enqueued(self) -> bool:
        """Whether it was certainly in the queue."""
        return bool(self.leases) or self.is_confirmed

    @property
    def seq(self) -> int | None:
        """Its seq, or None if it is unknown."""
        for _, sent in self.publishes:
            if sent.result == DONE:
                return sent.seq
        return self.leases[0].held.seq if self.leases else None

    @property
    def begun(self) -> int:
        """When its first publish began (ns)."""
        return self.publishes[0][0].begun

    @property
    def enqueued_at(self) -> int:
        """The time from which it was certainly in the queue (ns)."""
        times = [call.ended for call, sent in self.publishes if sent.result == DONE and call.ended is not None]
        return min([*times, *(lease.since for lease in self.leases)], default=NEVER)

    @property
    def settlements(self) -> list[Settlement]:
        return [one for lease in self.leases for one in lease.settlements]

    def final_ack(self, *, is_left: bool) -> Settlement | None:
        """Return the ack that removed it, if any. `is_left` means that the queue still had it at the end.

        A worker does not always learn that its ack was applied. It may be killed, or the call raises `LeaseLost` for
        another lease. Such an ack counts if the message is gone, and was not delivered again.
        """
        acks = [one for one in self.settlements if one.kind == "ack" and one.result == DONE]
        if not acks and self.leases and not is_left:
            acks = [one for one in self.leases[-1].settlements if one.kind == "ack" and one.result == UNKNOWN]
        return acks[0] if acks else None


def _leases_of(claim: Call) -> list[ObservedLease]:
    leases = [ObservedLease(claim, held) for held in claim.held]
    runs: dict[str, list[ObservedLease]] = defaultdict(list)
    for lease in leases if claim.takes_runs else ():
        run = runs[lease.held.group]
        lease.run, lease.place = run, len(run)
        run.append(lease)
    return leases


def _settle_run(lease: ObservedLease, settlement: Settlement) -> None:
    """Add what a settlement does to the rest of a run. It extends all leases, or unclaims those behind its own."""
    if not settlement.may_be_applied or settlement.kind in ("ack", "dead_letter"):
        return
    for other in lease.run if settlement.kind == "extend" else lease.run[lease.place + 1 :]:
        ends = {one.result for one in other.settlements if one.kind != "extend"}
        if DONE not in ends and not any(one.call is settlement.call for one in other.settlements):
            result = UNKNOWN if UNKNOWN in ends and settlement.kind != "extend" else settlement.result
            other.settlements.append(Settlement(settlement.call, result, is_implied=True))


class QueueHistory:
    """The history of all messages.

    Attributes:
        calls: all calls, sorted by start time.
        messages: each message by its name.
        unknown_leases: leases of unpublished messages.
    """

    def __init__(self, calls: Iterable[Call]) -> None:
        self.calls: list[Call] = sorted(calls, key=lambda call: call.begun)
        self.messages: dict[str, MessageHistory] = {}
        self.unknown_leases: list[ObservedLease] = []
        for call in self.calls:
            for sent in call.sent:
                message = self.messages.setdefault(sent.id, MessageHistory(sent.id, sent.group))
                message.publishes.append((call, sent))
        leases: dict[tuple[str, int, int], ObservedLease] = {}
        for call in self.calls:
            for lease in _leases_of(call) if call.is_claim else ():
                held = lease.held
                leases[call.who, held.seq, held.fence] = lease
                owner = self.messages.get(held.id)
                (self.unknown_leases if owner is None else owner.leases).append(lease)
        for call in self.calls:
            named = []
            for settled in call.settled:
                if settled_lease := leases.get((call.who, settled.seq, settled.fence)):
                    settled_lease.settlements.append(Settlement(call, settled.result))
                    named.append(settled_lease)
            for lease in named:
                _settle_run(lease, lease.settlements[-1])
        for message in self.messages.values():
            message.leases.sort(key=lambda lease: lease.held.fence)

    def by_group(self) -> dict[str, list[MessageHistory]]:
        groups: dict[str, list[MessageHistory]] = defaultdict(list)
        for message in self.messages.values():
            groups[message.group].append(message)
        return groups

    def calls_of(self, *names: str) -> list[Call]:
        return [call for call in self.calls if call.name in names]
