"""Decides how many messages a subscription claims. It does no I/O.

The counts are messages, or runs if the subscription has `run=` without `batch=`.
"""

from __future__ import annotations

import math
import random
import time
from typing import Any

from .._core import AHEAD_BYTES, Lease, event_size
from ..dispatch.holding import READ_INTERVAL, KnownLimits
from .delivery import Delivery
from .subscription import Subscription

# Without prefetch=, a subscription holds what its handlers finish in this many seconds.
HORIZON = 0.05
# Such a message goes back if it has not started after this many seconds.
MAX_ADAPTIVE_WAIT = 0.1
# Larger requests are hardly faster. Batches of runs have a higher limit, because each message costs less.
MAX_MESSAGES, MAX_RUN_BATCH_MESSAGES = 1000, 2000
# With each request, the room grows by at least this many messages. If it is too large, it shrinks by this factor.
MIN_GROWTH, SHRINK = 16, 0.75
# Until it is too large for the first time, it grows by this fraction of its size.
FIRST_GROWTH = 0.5
# The pace is an average over about this many seconds of work.
PACE_SECONDS = 0.1
# Nothing is claimed ahead if the limits were not read within this many seconds.
MAX_LIMITS_AGE = 4 * READ_INTERVAL

# If the handlers will be done within this many seconds, the next request waits for them.
LINGER = 0.002
# The same for batches of runs, whose requests take longer.
RUN_BATCH_LINGER = 0.016

# With prefetch=, a message goes back after this part of `visibility`, because another worker may have time for it.
MAX_WAIT_FRACTION = 1 / 3
# The free places then stay empty for a multiple of `visibility`. It is random, so that not all are filled at once.
MIN_EMPTY, MAX_EMPTY = 1.0, 4.0


class Room:
    """Room for one message or batch in each slot, and for no more.

    Attributes:
        slots: how many calls of the handler run at once.
        max_wait: how long a message may wait for a slot, in seconds.
        linger: how long a request may wait for the handlers, in seconds.
        may_wait: whether the last result of `wanted` may be claimed at any later time.
        needs_limits: whether messages are held, or would be.
    """

    def __init__(self, subscription: Subscription, concurrency: int) -> None:
        self._batch = subscription.batch or 1
        self.slots: int = max(1, concurrency // self._batch)
        self.max_wait: float = MAX_ADAPTIVE_WAIT
        self.linger: float = RUN_BATCH_LINGER if subscription.run and subscription.batch else LINGER
        self.may_wait: bool = True
        self.needs_limits: bool = False
        self._base = self.slots * self._batch
        self._calls = self._seconds = 0.0
        self._has_one_group = False

    def wanted(self, running: int, waiting: int, settled: list[Delivery], busy_seconds: float) -> int:
        """Return how many messages to claim now.

        Args:
            running: how many slots are in use.
            waiting: how many other messages the subscription keeps after this request.
            settled: the messages that this request settles.
            busy_seconds: for how long any slot was in use since the last call.
        """
        calls = sum([one.size for one in settled if one.has_started])
        if calls:
            kept = math.exp(-busy_seconds / PACE_SECONDS)
            self._calls, self._seconds = self._calls * kept + calls, self._seconds * kept
        self._seconds += busy_seconds
        count = self._free(running * self._batch + waiting, calls)
        if self._has_one_group and calls == 1 and self._batch == 1:
            # A single claim has a faster form. If another group is ready by now, it has the next turn.
            count, self.may_wait = min(count, 1), True
        return max(0, count - count % self._batch)

    def _free(self, taken: int, calls: int) -> int:
        return self._base - taken

    def seconds_for(self, count: int) -> float:
        """Return how long the handlers will take for this many messages."""
        return count * self._seconds / self._calls if self._calls else math.inf

    def on_claimed(self, wanted: int, claimed: list[Delivery], settled: list[Delivery]) -> None:
        """Learn from a claim and the settlements of its request."""
        self._has_one_group = (
            len(claimed) == len(settled) == 1 and claimed[0].message.group_id == settled[0].message.group_id
        )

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

    def _free(self, taken: int, calls: int) -> int:
        self._empty = [(until, count) for until, count in self._empty if until > time.monotonic()]
        room = self._base + max(0, self._ahead - sum(count for _, count in self._empty))
        if self._was_late:
            # With any free place, this request would take the same messages again.
            surplus, self._was_late = max(0, room - max(self._base, taken)), False
            self._empty.append((time.monotonic() + self._visibility * random.uniform(MIN_EMPTY, MAX_EMPTY), surplus))
            room -= surplus
        # One half is claimed while the other one is handled.
        return min(room - taken, max(self._base, min(room // 2, MAX_MESSAGES)))

    def on_late(self, count: int) -> None:
        self._was_late = True


class AdaptiveRoom(Room):
    """Room for what the handlers finish in `HORIZON` seconds.

    It shrinks when no other group is left in the queue, and then grows slowly. So other workers find some.
    """

    def __init__(self, subscription: Subscription, concurrency: int, limits: KnownLimits) -> None:
        super().__init__(subscription, concurrency)
        self._limits = limits
        self._max_messages = MAX_MESSAGES if subscription.run is None else MAX_RUN_BATCH_MESSAGES
        self._room = self._base
        self._taken = 0
        self._has_backlog = self._has_met_end = False
        self._mean_bytes = 1.0
        self._groups: list[str] = []

    def _free(self, taken: int, calls: int) -> int:
        self._taken = taken
        count = free = self._base - taken
        # Only a request with new outcomes claims ahead. Otherwise the handlers or the messages may have changed.
        if calls and self._has_backlog:
            self._room = max(self._base, min(self._room + self._growth(), self._largest()))
            is_quick = self.seconds_for(self._room) < self.linger
            # One half is claimed while the other one is handled, unless that takes no time.
            count = max(free, min(self._room - taken, self._room if is_quick else max(self._base, self._room // 2)))
        self.may_wait = count <= max(0, free)
        return count

    def _growth(self) -> int:
        return max(self._base, MIN_GROWTH, 0 if self._has_met_end else int(self._room * FIRST_GROWTH))

    def _largest(self) -> int:
        largest = min(HORIZON / max(self.seconds_for(1), 1e-9), self._max_messages, AHEAD_BYTES / self._mean_bytes)
        self.needs_limits = largest >= self._base + 1
        if time.monotonic() - self._limits.read_at > MAX_LIMITS_AGE:
            return 0
        prefixes = self._limits.prefixes
        if limited := prefixes and sum(map(prefixes.match, self._groups)):
            # Each message under a limit must find a slot at once.
            largest = min(largest, self._base * len(self._groups) / limited)
        return int(largest)

    def on_claimed(self, wanted: int, claimed: list[Delivery], settled: list[Delivery]) -> None:
        super().on_claimed(wanted, claimed, settled)
        groups = [one.message.group_id for one in claimed]
        # A group that was just settled has the last turn. So it only comes again if no other one is ready.
        count = sum([one.size for one in claimed])
        has_all = count < wanted or not {one.message.group_id for one in settled}.isdisjoint(groups)
        self._has_backlog = count >= min(wanted, self._base) and not self._has_one_group
        if has_all and settled:
            # In a small room, the next growth would undo the factor alone, and other workers would get too little.
            shrunk = int(min(self._room, self._taken + count) * SHRINK) - MIN_GROWTH // 2
            self._room = max(self._base, shrunk)
            self._has_met_end = self._room > self._base
        if claimed:
            self._groups = groups
            size = sum([_payload_size(one.message) for one in claimed])
            self._mean_bytes = max(1.0, size / len(claimed), self._mean_bytes * SHRINK)

    def admit(self, claimed: list[Delivery]) -> list[Delivery]:
        prefixes = self._limits.prefixes
        if not prefixes or self.may_wait:
            return claimed
        limited = [one for one in claimed if prefixes.match(one.message.group_id)]
        for one in limited:
            one.goes_first = True
        surplus = set(limited[self._base :])
        return [one for one in claimed if one not in surplus]

    def on_late(self, count: int) -> None:
        self._room = max(self._base, self._room // 2)


def _payload_size(message: Any) -> int:
    if type(message) is Lease:
        return event_size(message)
    return len(message.raw) if isinstance(message.raw, str | bytes) else 0


def make_room(subscription: Subscription, concurrency: int, visibility: float, limits: KnownLimits) -> Room:
    """Return the room that the options of a subscription ask for."""
    if subscription.prefetch:
        return FixedRoom(subscription, concurrency, visibility)
    # A run is already claimed ahead, unless it goes to the handler in one call.
    is_plain_run = subscription.run is not None and subscription.batch is None
    if subscription._adapts and subscription.max_attempts != 1 and concurrency > 1 and not is_plain_run:
        return AdaptiveRoom(subscription, concurrency, limits)
    return Room(subscription, concurrency)
