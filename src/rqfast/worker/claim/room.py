"""Decides how many messages a subscription claims. It does no I/O.

The counts are messages, or runs if the subscription has `run=` without `batch=`.
"""

from __future__ import annotations

import math
import random
import time
from dataclasses import dataclass
from typing import NamedTuple

from ..._core import AHEAD_BYTES
from ...dispatch.claims.claim_size import payload_size
from ...dispatch.claims.holding import READ_INTERVAL, KnownLimits
from ..delivery import Delivery
from ..outcomes import ACK, is_plain_ack
from ..subscription import Subscription

# Without prefetch=, a subscription has at least what its handlers finish in this many seconds. See `AdaptiveRoom`.
HORIZON = 0.05
# If a call of the handler takes this many round trips, its slot is busy enough without messages claimed ahead.
SLOW_TRIPS = 5
# Larger requests are hardly faster. Batches of runs have a higher limit, because each message costs less.
MAX_MESSAGES, MAX_RUN_BATCH_MESSAGES = 1000, 2000
# A worker's share is how many messages it may have at once. If a claim shows that no other group is ready, the share
# shrinks by this factor. Otherwise one quick worker would keep all groups, and other workers would get none.
SHRINK = 0.75
# After it has shrunk, the share grows by at least this many messages each time that the worker has claimed all of it.
MIN_GROWTH = 32
# Until the share has shrunk, or if it is no larger than the slots, it grows by this many for each claimed message.
FIRST_GROWTH = 7
# A large room is claimed in this many portions, so that database, network and handlers all have one to work on.
PORTIONS, MIN_PORTION = 3, 64
# Quick handlers mostly wait for the database. It is faster with larger portions, whose messages share more pages.
QUICK_PORTIONS = 2
# If no round trip was shorter than this many seconds, the network needs a portion of its own.
NEAR_TRIP = 0.02
# The handlers' time for a message is averaged over about this many seconds of work, plus `SLOW_TRIPS` round trips.
PACE_SECONDS = 0.1
# Nothing is claimed ahead if the queue's limits were not read within this many seconds. A message that waits in the
# worker could use up a place of a limit that the worker does not know of.
MAX_LIMITS_AGE = 4 * READ_INTERVAL

# If the handlers will be done within this many seconds, the next request waits for them.
LINGER = 0.002
# `LINGER` for subscriptions with both `batch=` and `run=`, whose requests take longer.
RUN_BATCH_LINGER = 0.016

# With prefetch=, a message goes back after this part of `visibility`, because another worker may have time for it.
MAX_WAIT_FRACTION = 1 / 3
# After prefetched messages have gone back, their places stay empty for a multiple of `visibility` between these two.
# The multiple is random, so that not all places are filled again at once.
MIN_EMPTY, MAX_EMPTY = 1.0, 4.0


@dataclass(frozen=True, slots=True)
class Wanted:
    """The size of a claim.

    Attributes:
        taken: how much of the room was in use.
        is_ahead: whether it is for handlers that have just been quick. Then it must not wait for messages.
    """

    size: int = 0
    taken: int = 0
    is_ahead: bool = False


class Settled(NamedTuple):
    """A summary of the settlements that have left with a claim.

    That claim may wait for long. The deliveries would keep their events and tracebacks in memory meanwhile.

    Attributes:
        sizes: how many messages the last delivery of each group stood for.
    """

    deliveries: int
    sizes: dict[str, int]
    are_plain_acks: bool

    @classmethod
    def of(cls, deliveries: list[Delivery]) -> Settled:
        sizes = {one.message.group_id: one.size for one in deliveries}
        are_plain_acks = all(is_plain_ack(one.outcome) for one in deliveries if one.outcome is not ACK)
        return cls(len(deliveries), sizes, are_plain_acks)


class Room:
    """Room for one message or batch in each slot, and for no more.

    Attributes:
        slots: how many calls of the handler run at once.
        max_wait: how long a message may wait for a slot, in seconds.
        linger: how long a request may wait for the handlers, in seconds.
        needs_limits: whether messages are held, or would be.
        has_more: whether the last result of `wanted` was only a portion, so that another claim should follow.
        is_quick: whether it claims ahead from a near database, and handlers finish `MAX_MESSAGES` within `HORIZON`.
    """

    def __init__(self, subscription: Subscription, concurrency: int) -> None:
        self._batch = subscription.batch or 1
        self.slots: int = max(1, concurrency // self._batch)
        self.max_wait: float = 2 * HORIZON
        self.linger: float = RUN_BATCH_LINGER if subscription.run and subscription.batch else LINGER
        self.needs_limits: bool = False
        self.has_more: bool = False
        self.is_quick: bool = False
        self._base = self.slots * self._batch
        self._calls = self._seconds = 0.0
        self._has_one_group = False

    def wanted(self, running: int, waiting: int, settled: list[Delivery], slot_seconds: float, trip: float) -> Wanted:
        """Return how many messages to claim now.

        Args:
            running: how many slots are in use.
            waiting: how many other messages the subscription keeps after this request, or has asked for.
            settled: the messages that this request settles.
            slot_seconds: for how long the slots were in use since the last call, added up.
            trip: the round trip, in seconds.
        """
        calls = sum([one.size for one in settled if one.has_started])
        if calls:
            kept = math.exp(-slot_seconds / self.slots / (PACE_SECONDS + SLOW_TRIPS * trip))
            self._calls, self._seconds = self._calls * kept + calls, self._seconds * kept
        self._seconds += slot_seconds
        taken = running * self._batch + waiting
        size = self._free(taken, calls, trip)
        if self._has_one_group and calls == 1 and self._batch == 1:
            # The last claim only got the next message of the group that was just settled. Ask for one message, because
            # such a claim has faster SQL. If another group has become ready, it is first in turn and is not missed.
            size = min(size, 1)
        size = max(0, size - size % self._batch)
        return Wanted(size, taken, self._is_ahead(size, taken))

    def _free(self, taken: int, calls: int, trip: float) -> int:
        return self._base - taken

    def _is_ahead(self, size: int, taken: int) -> bool:
        return False

    def seconds_for(self, count: int) -> float:
        """Return how long the handlers will take for this many messages."""
        in_a_row = max(count / self.slots, min(count, self._batch))
        return in_a_row * self._seconds / self._calls if self._calls else math.inf

    def on_claimed(self, wanted: Wanted, claimed: list[Delivery], settled: Settled) -> None:
        """Learn from a claim and the settlements of its request."""
        self._has_one_group = len(claimed) == settled.deliveries == 1 and claimed[0].message.group_id in settled.sizes

    def admit(self, claimed: list[Delivery]) -> list[Delivery]:
        """Return those of these messages that may wait for a slot."""
        return claimed

    def on_late(self, count: int) -> None:
        """Learn that messages went back, because they had waited for too long."""


class FixedRoom(Room):
    """The room of `prefetch=` with a number."""

    def __init__(self, subscription: Subscription, concurrency: int, visibility: float) -> None:
        super().__init__(subscription, concurrency)
        self.max_wait = visibility * MAX_WAIT_FRACTION
        self.needs_limits = True
        self._visibility = visibility
        self._ahead = math.ceil(subscription.prefetch / (subscription.batch or subscription.run or 1)) * self._batch
        # Each pair has a monotonic time, and the number of places that stay empty until then.
        self._empty: list[tuple[float, int]] = []
        self._was_late = False

    def _free(self, taken: int, calls: int, trip: float) -> int:
        self._empty = [(until, count) for until, count in self._empty if until > time.monotonic()]
        room = self._base + max(0, self._ahead - sum(count for _, count in self._empty))
        if self._was_late:
            # Messages have just gone back because they waited too long. Keep the free places empty for a while, or this
            # request would claim the same messages again.
            surplus, self._was_late = max(0, room - max(self._base, taken)), False
            self._empty.append((time.monotonic() + self._visibility * random.uniform(MIN_EMPTY, MAX_EMPTY), surplus))
            room -= surplus
        # One half is claimed while the other one is handled.
        return min(room - taken, max(self._base, min(room // 2, MAX_MESSAGES)))

    def on_late(self, count: int) -> None:
        self._was_late = True


class AdaptiveRoom(Room):
    """Room for what the handlers finish within its *reach*, which is a time.

    The reach is one call, one round trip and `HORIZON`. It is at most `SLOW_TRIPS` round trips, and at least `HORIZON`.
    The room is also limited to the worker's *share* of the groups. That shrinks when no other group is left in the
    queue, and then grows slowly. So other workers find some.
    """

    def __init__(self, subscription: Subscription, concurrency: int, limits: KnownLimits) -> None:
        super().__init__(subscription, concurrency)
        self.needs_limits = True
        self._limits = limits
        self._max_messages = MAX_MESSAGES if subscription.run is None else MAX_RUN_BATCH_MESSAGES
        self._room = self._base
        self._share: float = self._base
        self._has_met_end = False
        self._mean_bytes = 1.0
        self._is_near = False
        self._groups: list[str] = []

    def _free(self, taken: int, calls: int, trip: float) -> int:
        # Claim ahead only with new outcomes, or in their further portions. Later, the handlers may be slower.
        if not (calls or self.has_more):
            return self._base - taken
        call = max(self.seconds_for(self._batch), 1e-9)
        reach = max(HORIZON, min(call + trip + HORIZON, SLOW_TRIPS * trip))
        largest = min(self._base * reach / call, self._max_messages, AHEAD_BYTES / self._mean_bytes)
        self.max_wait, self.needs_limits = reach + HORIZON, largest >= self._base + 1
        self._room = max(self._base, int(min(largest, self._share, self._under_limits())))
        self._is_near |= 0 < trip < NEAR_TRIP
        self.is_quick = self._is_near and self.seconds_for(MAX_MESSAGES) < HORIZON
        portions = QUICK_PORTIONS if self.is_quick else PORTIONS
        # A claim has whole batches. Rounding down would make more and smaller requests.
        portion = max(self._base, MIN_PORTION, math.ceil(self._room / portions / self._batch) * self._batch)
        self.has_more = self._room - taken > portion
        return min(self._room - taken, portion)

    def _is_ahead(self, size: int, taken: int) -> bool:
        return size > max(0, self._base - taken)

    def _under_limits(self) -> float:
        """Return the largest room in which each message under a limit finds a slot at once."""
        if time.monotonic() - self._limits.read_at > MAX_LIMITS_AGE:
            return 0
        limited = sum(map(self._limits.prefixes.match, self._groups)) if self._limits.prefixes else 0
        return self._base * len(self._groups) / limited if limited else math.inf

    def on_claimed(self, wanted: Wanted, claimed: list[Delivery], settled: Settled) -> None:
        super().on_claimed(wanted, claimed, settled)
        groups = [one.message.group_id for one in claimed]
        count = sum([one.size for one in claimed])
        # A group that was just settled goes behind all other ready groups. So if the claim got it again, or got less
        # than it asked for, no other group is ready, and the share must shrink.
        freed = settled.sizes
        if count < wanted.size or not freed.keys().isdisjoint(groups):
            left = 0 if count < wanted.size else sum([freed[group] for group in freed.keys() - groups])
            # Subtract a constant too. A small share would win back with its next growth all that `SHRINK` takes, and
            # other workers would get too few groups.
            self._share = max(self._base, min(self._share, (wanted.taken + count + left) * SHRINK - MIN_GROWTH / 4))
            self._has_met_end = self._share > self._base
        else:
            growth = max(MIN_GROWTH, 2 * self._base) / self._share if self._has_met_end else FIRST_GROWTH
            self._share = min(self._share + count * growth, self._max_messages)
        if claimed:
            self._groups = groups + self._groups[: max(0, self._base - len(groups))]
            size = sum([payload_size(one.message) for one in claimed])
            self._mean_bytes = max(1.0, size / len(claimed), self._mean_bytes * SHRINK)

    def admit(self, claimed: list[Delivery]) -> list[Delivery]:
        prefixes = self._limits.prefixes
        if not prefixes:
            return claimed
        limited = [one for one in claimed if prefixes.match(one.message.group_id)]
        for one in limited:
            one.goes_first = True
        surplus = set(limited[self._base :])
        return [one for one in claimed if one not in surplus]

    def on_late(self, count: int) -> None:
        self._share = self._room = max(self._base, self._room // 2)


def make_room(subscription: Subscription, concurrency: int, visibility: float, limits: KnownLimits) -> Room:
    """Return the room that the options of a subscription ask for."""
    if subscription.prefetch:
        return FixedRoom(subscription, concurrency, visibility)
    # A run is already claimed ahead, unless it goes to the handler in one call.
    is_plain_run = subscription.run is not None and subscription.batch is None
    if subscription._adapts and subscription.max_attempts != 1 and concurrency > 1 and not is_plain_run:
        return AdaptiveRoom(subscription, concurrency, limits)
    return Room(subscription, concurrency)
