"""Checks that the head of a group is claimed first, and that seqs follow the order of publishing.

A message that was published without a delay and never deferred is *plain*. Plain messages are ordered by seq. Other
messages are ordered by their due time, which is only known as an interval.
"""

from __future__ import annotations

import heapq
from collections.abc import Iterator, Sequence
from itertools import count, pairwise
from typing import NamedTuple

from .journal import DONE, SECOND, UNKNOWN, Call
from .timelines import NEVER, MessageHistory, ObservedLease, Settlement


class Position(NamedTuple):
    """The position of a message in its group for some time.

    Attributes:
        since, until: when the message was certainly in the queue at this position (ns).
        earliest, latest: when it may be due (ns).
    """

    since: int
    until: int
    seq: int
    plain: bool
    earliest: int
    latest: int
    message: MessageHistory


def _follow(message: MessageHistory, tolerance: int) -> tuple[list[Position], list[tuple[ObservedLease, Position]]]:
    """Return the positions of a message, and each of its leases with the position from which it was claimed."""
    positions: list[Position] = []
    leased: list[tuple[ObservedLease, Position]] = []
    delay = round(message.publishes[0][1].delay * SECOND)
    earliest, latest = message.begun + delay - tolerance, message.enqueued_at + delay + tolerance
    # While the message may be gone, `since` is NEVER.
    now = Position(message.enqueued_at, NEVER, message.seq or 0, not delay, earliest, latest, message)
    steps: list[tuple[int, int, ObservedLease | Settlement]] = [(lease.since, 0, lease) for lease in message.leases]
    for one in message.settlements:
        if one.may_be_applied and one.kind in ("ack", "dead_letter", "defer"):
            steps.append((one.call.begun, 1, one))
    is_gone = False
    for at, _, step in sorted(steps, key=lambda step: step[:2]):
        if isinstance(step, ObservedLease):
            now = now._replace(since=at) if now.since == NEVER else now
            leased.append((step, now))
            is_gone = False
        elif not (is_gone and step.result == UNKNOWN):
            positions.append(now._replace(until=at))
            if step.kind == "defer":
                now = _deferred(now, step, tolerance)
            else:
                now, is_gone = now._replace(since=NEVER), step.result == DONE
    return [one for one in (*positions, now) if one.since < one.until], leased


def _deferred(position: Position, settlement: Settlement, tolerance: int) -> Position:
    call = settlement.call
    delay = round(call.seconds * SECOND)
    since = NEVER if call.ended is None else call.ended
    earliest, latest = call.begun + delay - tolerance, min(NEVER, since + delay + tolerance)
    if settlement.result == UNKNOWN:
        earliest, latest = min(earliest, position.earliest), max(latest, position.latest)
    return position._replace(since=since, plain=False, earliest=earliest, latest=latest)


def order_violations(
    messages: Sequence[MessageHistory], tolerance: int
) -> Iterator[tuple[ObservedLease, MessageHistory]]:
    """Find leases in one group that certainly skipped its head, which is returned with them.

    Times may be off by `tolerance` (ns).
    """
    paths = [_follow(message, tolerance) for message in messages if message.was_enqueued]
    positions = sorted((one for path, _ in paths for one in path), key=lambda position: position.since)
    leased = sorted((pair for _, path in paths for pair in path), key=lambda pair: pair[0].call.begun)
    by_seq, by_due_time = _Waiting(), _Waiting()
    added = 0
    for lease, position in leased:
        while added < len(positions) and positions[added].since <= lease.call.begun:
            waiting = positions[added]
            if waiting.plain:
                by_seq.add(waiting.seq, waiting)
            by_due_time.add(waiting.latest, waiting)
            added += 1
        head = by_seq.first(lease) if position.plain else None
        if head is None or head.seq >= position.seq:
            head = by_due_time.first(lease)
            if head is None or head.latest >= position.earliest:
                continue
        yield lease, head.message


class _Waiting:
    """Positions of waiting messages, sorted by a key."""

    def __init__(self) -> None:
        self._heap: list[tuple[int, int, Position]] = []
        self._numbers = count()

    def add(self, key: int, position: Position) -> None:
        heapq.heappush(self._heap, (key, next(self._numbers), position))

    def first(self, lease: ObservedLease) -> Position | None:
        """Return the first position that existed during the whole claim, and is not earlier in the lease's run."""
        heap, later = self._heap, []
        ahead = {one.held.id for one in lease.run[: lease.place]}
        while heap and (heap[0][2].until <= lease.since or heap[0][2].message.id in ahead):
            entry = heapq.heappop(heap)
            if entry[2].until > lease.call.begun:
                later.append(entry)  # It may be the first one for the next lease.
        found = heap[0][2] if heap else None
        for entry in later:
            heapq.heappush(heap, entry)
        return found


def misnumbered(messages: Sequence[MessageHistory]) -> Iterator[tuple[MessageHistory, MessageHistory]]:
    """Find messages of one group with a greater seq than a message that was certainly published later."""
    known = [message for message in messages if message.was_enqueued and message.seq is not None]
    known.sort(key=lambda message: message.seq or 0)
    last: MessageHistory | None = None
    for message in known:
        if last is not None and message.enqueued_at <= last.begun:
            yield message, last
        if last is None or message.begun > last.begun:
            last = message


def unordered_publishes(call: Call) -> Iterator[tuple[str, int, int]]:
    """Find groups in a publish_many whose seqs do not rise. Return the group and the two seqs."""
    groups: dict[str, list[int]] = {}
    for sent in call.sent:
        if sent.result == DONE and sent.seq is not None and sent.trial == 1:
            groups.setdefault(sent.group, []).append(sent.seq)
    for group, seqs in groups.items():
        for before, after in pairwise(seqs):
            if after <= before:
                yield group, before, after
