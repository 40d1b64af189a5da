"""A model of the queue in a few dictionaries, which defines the correct results.

It follows the rules of the queue, not its SQL. It has no indexes and no hints, and answers each question by looking at
all messages. It is slow and simple on purpose.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from operator import attrgetter
from typing import NamedTuple

# The `expires` of a message whose time has ended before any of its attempts had an outcome.
OVERDUE = 32e9
PARKED = "__parked__"
# A deferral moves the clock at least this far, so that the message goes behind all that are due now.
LEAST_STEP = 1e-6
# The priority of a group that was paused before it had a message. Its first message sets the real one.
NO_PRIORITY = -1
# Verdicts on a settlement: accepted, lease lost, or an ack before that of an earlier message of the same run.
ACCEPTED = "accepted"
LOST = "lost"
EARLY = "early"
# Settlements that return the message to the queue.
PUT_BACK = ("nack", "park", "defer", "give back")
# What a publish does if a message with its key waits.
SKIP, REPLACE = 1, 2


@dataclass
class Message:
    """A message of the queue. `holder` is the token of its lease, `PARKED`, or None.

    `error` is that of the dead letter that was redriven.
    """

    seq: int
    group: str
    event: str
    rank: int
    due: float
    headers: str | None
    published_at: float | None
    attempts: int = 0
    holder: str | None = None
    held_until: float = 0.0
    error: str | None = None
    key: str | None = None
    expires: float | None = None
    was_retried: bool = False

    # The sort key in the group.
    order = attrgetter("rank", "due", "seq")

    def held_at(self, time: float) -> bool:
        """Return True if a lease or a parked message blocks the group at this time."""
        return self.holder is not None and self.held_until >= time


@dataclass
class Group:
    """A group. It exists as long as it has a message or is paused."""

    priority: int
    turn: int
    paused: bool = False


class DeadLetter(NamedTuple):
    """A dead-lettered message, with the reason and the time."""

    message: Message
    priority: int
    reason: str
    error: str | None
    died_at: float


class Known(NamedTuple):
    """A known dedup id: the seq of its first message, and when it expires."""

    seq: int
    until: float


@dataclass
class Schedule:
    """A schedule. Its runs are messages of its group."""

    next_at: int
    group: str
    event: str
    rule: str
    last_at: int | None = None
    paused: bool = False


class Step(NamedTuple):
    """A finished step of a message: its result (None for a sleep), and when it ended."""

    result: str | None
    done_at: float


class New(NamedTuple):
    """A message to be published."""

    group: str
    event: str
    priority: int = 0
    rank: int = 0
    delay: float = 0.0
    headers: str | None = None
    dedup: str | None = None
    # True if it came with an ack that was refused.
    skipped: bool = False
    key: str | None = None
    if_waiting: int = 0
    expires: float | None = None


class OracleSettlement(NamedTuple):
    """A settlement. `argument` is a number of seconds, or the reason for a dead letter."""

    seq: int
    token: str
    group: str
    how: str
    argument: float | str = 0.0
    error: str | None = None
    # True if the attempt does not count.
    uncounted: bool = False


@dataclass
class Oracle:
    """One queue."""

    time: float = 0.0
    turn: int = 2
    new_turn: int = 1
    last_seq: int = 0
    messages: dict[int, Message] = field(default_factory=dict)
    groups: dict[str, Group] = field(default_factory=dict)
    paused: bool = False
    schedules: dict[str, Schedule] = field(default_factory=dict)
    next_timer: float | None = None
    dead: dict[int, DeadLetter] = field(default_factory=dict)
    # Tokens of runs.
    runs: set[str] = field(default_factory=set)
    dedup: dict[str, Known] = field(default_factory=dict)
    # By seq and name. Those of messages that are gone do not count.
    steps: dict[tuple[int, str], Step] = field(default_factory=dict)

    # -- questions ---------------------------------------------------------------------------------

    def of(self, group: str) -> list[Message]:
        """Return the messages of a group in claim order."""
        return sorted((m for m in self.messages.values() if m.group == group), key=Message.order)

    def head(self, group: str) -> Message | None:
        """Return the only message of a group that can be claimed."""
        return min((m for m in self.messages.values() if m.group == group), key=Message.order, default=None)

    def by_group(self) -> dict[str, list[Message]]:
        """Return the messages of each group in claim order."""
        found: dict[str, list[Message]] = {}
        for message in sorted(self.messages.values(), key=Message.order):
            found.setdefault(message.group, []).append(message)
        return found

    def claimable(self, min_priority: int = 0, time: float | None = None) -> list[str]:
        """Return the groups that a claim with this `min_priority` may take, now or at a later time.

        Their head is due, and nothing blocks them.
        """
        at = self.time if time is None else time
        if self.paused:
            return []
        messages = self.by_group()
        return [
            name
            for name, group in self.groups.items()
            if group.priority >= min_priority
            and not group.paused
            and name in messages
            and messages[name][0].due <= at
            and not any(m.held_at(at) for m in messages[name])
        ]

    def ready(self) -> dict[str, float]:
        """Return when each group with messages can be claimed, ignoring pauses.

        A time in the past means now.
        """
        return {
            group: max([messages[0].due, *(m.held_until for m in messages if m.held_at(self.time))])
            for group, messages in self.by_group().items()
        }

    def in_work(self, message: Message) -> bool:
        """Return True if a worker holds this message now."""
        return message.holder != PARKED and message.held_at(self.time)

    def owns(self, settlement: OracleSettlement) -> bool:
        """Return True if the settlement's lease still holds the message."""
        message = self.messages.get(settlement.seq)
        if message is None or (message.holder, message.group) != (settlement.token, settlement.group):
            return False
        if settlement.how != "extend" or message.held_at(self.time):
            return True
        return not any(m.held_at(self.time) for m in self.of(message.group))

    def held_with(self, message: Message) -> list[Message]:
        """Return the group's messages with the same token, in order. Only a run has more than one."""
        return [other for other in self.of(message.group) if other.holder == message.holder]

    def first_timer(self) -> float | None:
        """Return when the next schedule runs or the next message expires."""
        times = [one.next_at for one in self.schedules.values() if not one.paused]
        return min([*times, *(m.expires for m in self.messages.values() if m.expires is not None)], default=None)

    def expired(self, time: float) -> list[Message]:
        """Return the messages whose time is over, whether or not they were claimed."""
        over = ((m.expires, m.seq, m) for m in self.messages.values() if m.expires is not None and m.expires <= time)
        return [message for *_, message in sorted(over, key=lambda one: one[:2])]

    # -- one request: begin, acks, settlements, publishes, claims ----------------------------------

    def begin(self, now: float, *, claims: bool = False, defers: bool = False) -> None:
        """Advance the clock, never back. A new group's turn is just before that of the group served last."""
        self.time = max(self.time + (LEAST_STEP if defers else 0.0), now)
        self.new_turn = self.turn - 1
        if claims:
            self.turn += 2

    def settle(self, settlements: Sequence[OracleSettlement]) -> list[str]:
        """Decide all verdicts, then apply the accepted settlements. Return the verdicts."""
        verdicts = self.verdicts(settlements)
        accepted = [one for one, verdict in zip(settlements, verdicts, strict=True) if verdict == ACCEPTED]
        self._give_back_rests([self.messages[one.seq] for one in accepted if one.how in PUT_BACK])
        for one in accepted:
            self._settle_one(self.messages[one.seq], one)
        for message in [m for m in self.messages.values() if m.expires == OVERDUE and not m.attempts]:
            del self.messages[message.seq]
            priority = max(0, self.groups[message.group].priority)
            self.dead[message.seq] = DeadLetter(message, priority, "expired", message.error, self.time)
        for one in settlements:
            self.drain(one.group)
        return verdicts

    def verdicts(self, settlements: Sequence[OracleSettlement]) -> list[str]:
        """Return the verdicts without changing anything."""
        verdicts: list[str] = []
        done: set[int] = set()
        for one in settlements:
            verdicts.append(self._verdict(one, done))
            if one.how == "ack" and verdicts[-1] == ACCEPTED:
                done.add(one.seq)
        return verdicts

    def _verdict(self, one: OracleSettlement, done: set[int]) -> str:
        """Return one verdict. `done` has the messages that the same request acknowledges before."""
        if not self.owns(one):
            return LOST
        first = next(m for m in self.held_with(self.messages[one.seq]) if m.seq not in done)
        return EARLY if one.how == "ack" and first.seq != one.seq else ACCEPTED

    def _settle_one(self, message: Message, one: OracleSettlement) -> None:
        if one.how == "ack":
            del self.messages[one.seq]
        elif one.how == "dead":
            del self.messages[one.seq]
            priority = self.groups[one.group].priority
            self.dead[one.seq] = DeadLetter(message, priority, str(one.argument), one.error, self.time)
        elif one.how == "extend":
            for other in self.held_with(message):
                other.held_until = self.time + float(one.argument)
        else:
            self._release(message, one)

    def _give_back_rests(self, messages: list[Message]) -> None:
        """Unclaim the messages that follow these in their runs."""
        rest: dict[int, Message] = {}
        for message in messages:
            run = self.held_with(message)
            rest |= {other.seq: other for other in run[run.index(message) + 1 :]}
        for other in rest.values():
            other.holder, other.held_until = None, 0.0
            other.attempts -= 1

    def _release(self, message: Message, one: OracleSettlement) -> None:
        is_back = message.holder is None  # It went back with an earlier message of its run, which cost no attempt.
        message.holder, message.held_until = None, 0.0
        if one.how == "park":
            message.holder, message.held_until = PARKED, self.time + float(one.argument)
        elif one.how == "defer":
            message.due = self.time + float(one.argument)
        if one.how == "give back" or one.uncounted:
            message.attempts -= not is_back
        else:
            message.was_retried = True
        if one.uncounted:
            message.expires = None

    def drain(self, group: str) -> None:
        """Remove a group without messages, unless it is paused."""
        if group in self.groups and not self.groups[group].paused and self.head(group) is None:
            del self.groups[group]

    def forget(self, seq: int) -> None:
        """Free the dedup id of a removed message."""
        self.dedup = {name: known for name, known in self.dedup.items() if known.seq != seq}

    def publish(self, news: Sequence[New], window: float) -> list[int | None]:
        """Publish messages. Return the seq of each, or the first seq for a known dedup id."""
        if any(new.dedup is not None for new in news):
            # Expired ids are removed even if the ack was refused.
            self.dedup = {name: known for name, known in self.dedup.items() if known.until > self.time}
        base = self.last_seq
        seqs: list[int | None] = []
        for seq, new in enumerate(news, base + 1):
            if new.skipped:
                seqs.append(None)
                continue
            if new.dedup is not None and new.dedup in self.dedup:
                seqs.append(self.dedup[new.dedup].seq)
                continue
            waiting = self._waiting(new.group, new.key) if new.if_waiting else None
            if waiting is None:
                self._add(seq, new)
            else:
                self._meet(waiting, new)
            seqs.append(seq if waiting is None else waiting.seq)
            if new.dedup is not None:
                self.dedup[new.dedup] = Known(seq if waiting is None else waiting.seq, self.time + window)
        expiring = [self.time + new.delay + new.expires for new in news if new.expires is not None]
        self.next_timer = min([*expiring, *([] if self.next_timer is None else [self.next_timer])], default=None)
        for new in news:
            if new.skipped or self.head(new.group) is None:
                continue
            group = self.groups.setdefault(new.group, Group(new.priority, self.new_turn))
            if group.priority == NO_PRIORITY:
                group.priority = new.priority
        return seqs

    def _add(self, seq: int, new: New) -> None:
        due = self.time + new.delay
        message = Message(seq, new.group, new.event, new.rank, due, new.headers, self.time)
        message.key, message.expires = new.key, None if new.expires is None else due + new.expires
        self.messages[seq] = message
        self.last_seq = seq

    def _meet(self, waiting: Message, new: New) -> None:
        """Apply a publish to the message with its key that waits."""
        if waiting.holder not in (None, PARKED) and waiting.attempts:
            waiting.attempts, waiting.expires = waiting.attempts - 1, None
        self._end_expired(waiting.group)
        ready = max(waiting.due, self.time + new.delay, waiting.held_until if waiting.holder else 0)
        expires = None if new.expires is None else ready + new.expires
        if new.if_waiting == REPLACE:
            waiting.event, waiting.headers, waiting.expires = new.event, new.headers, expires
            waiting.attempts, waiting.error, waiting.was_retried = 0, None, False
        elif waiting.expires == OVERDUE:
            waiting.expires = expires
        elif waiting.expires is not None:
            waiting.expires = expires and max(waiting.expires, expires)

    def _waiting(self, group: str, key: str | None) -> Message | None:
        """Of the messages of a group with this key that wait, return the one that is delivered last."""
        over = {message.seq for message in self.expired(self.time) if not message.attempts}
        over |= {seq for seq, _ in self.steps}
        found = [m for m in self.of(group) if m.key == key and not self.in_work(m) and m.seq not in over]
        return max(found, key=Message.order, default=None)

    def _end_expired(self, group: str) -> None:
        """End the expired leases of a group, so that their holders cannot settle its messages."""
        for message in self.of(group):
            if not message.held_at(self.time):
                message.holder, message.held_until = None, 0.0

    def save_step(self, seq: int, result: str | None) -> None:
        """Save a step of a message. Without a result, its handler sleeps."""
        if result is None:
            self.steps[seq, "sleep"] = Step(None, self.messages[seq].held_until)
        else:
            self.steps[seq, "step"] = Step(result, self.time)

    def hand_out(self, token: str, visibility: float, groups: Iterable[str]) -> None:
        """Lease the heads of these groups."""
        for group in groups:
            head = self.head(group)
            assert head is not None
            self._hold(group, token, visibility, [head])

    def hand_out_run(self, token: str, visibility: float, group: str, limit: int, is_workers: bool) -> list[Message]:
        """Lease the first messages of this group, up to the first that is not due. Return them.

        In the run of a worker, a message is alone if it may have expired after a crash. One that has expired before any
        claim is left out.
        """
        run = list(itertools.takewhile(lambda message: message.due <= self.time, self.of(group)))[:limit]
        if is_workers:
            run = list(itertools.takewhile(lambda m: not (m.attempts and m.expires) or m.was_retried, run)) or run[:1]
        run = [message for message in run if message.attempts or message not in self.expired(self.time)]
        self._hold(group, token, visibility, run)
        self.runs.add(token)
        return run

    def _hold(self, group: str, token: str, visibility: float, messages: list[Message]) -> None:
        self._end_leases(group)
        for message in messages:
            message.holder, message.held_until = token, self.time + visibility
            message.attempts += 1
        self.groups[group].turn = self.turn

    def _end_leases(self, group: str) -> None:
        """End every earlier lease of a group, because it is claimed again."""
        for message in self.of(group):
            if message.holder != PARKED:
                message.holder, message.held_until = None, 0.0

    # -- other programs ----------------------------------------------------------------------------

    def pause(self, group: str | None) -> None:
        """Pause a group, even if it has no messages, or the whole queue."""
        if group is None:
            self.paused = True
        else:
            self.groups.setdefault(group, Group(NO_PRIORITY, self.new_turn)).paused = True

    def resume(self, group: str | None) -> None:
        """Resume a group or the queue."""
        if group is None:
            self.paused = False
        elif group in self.groups:
            self.groups[group].paused = False
            self.groups[group].priority = max(self.groups[group].priority, 0)
            self.drain(group)

    # -- publishers of harel -----------------------------------------------------------------------

    def plain_publish(self, group: str, event: str, priority: int) -> None:
        """Publish a message without a publish time."""
        self.last_seq += 1
        self.messages[self.last_seq] = Message(self.last_seq, group, event, 0, self.time, None, None)
        known = self.groups.setdefault(group, Group(priority, self.turn - 1))
        if known.priority < 0:
            known.priority = priority
