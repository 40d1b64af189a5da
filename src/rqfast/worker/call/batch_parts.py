"""Decides which messages of a batch get the next call. It does no I/O."""

from __future__ import annotations

import random
from collections import OrderedDict
from collections.abc import Hashable
from itertools import count

from ..delivery import Delivery, State
from ..settle.failures import MAX_REMEMBERED

# After this many failed calls in a row, halving stops. Calls for single messages, or probes, look for one that works.
# After the second number, the round ends.
PROBE_AFTER, MAX_FAILURES = 10, 20
# The same for the messages that have failed alone, in a round without any success.
PROBE_AFTER_ALONE, MAX_ALONE = 2, 5
# The calls of a round while the target is down: the whole batch and two probes. More could use up a rate limit.
CALLS_WHILE_DOWN = 3


def run_of(delivery: Delivery) -> Hashable:
    """Return what a message shares with those that must keep their order. Rows of one group can be independent."""
    return delivery if delivery.subscription.run is None else delivery.group_id


def heads_of(deliveries: list[Delivery]) -> list[Delivery]:
    """Return the first of these messages of each run."""
    heads: dict[Hashable, Delivery] = {}
    for one in deliveries:
        heads.setdefault(run_of(one), one)
    return list(heads.values())


class FailedGroups:
    """The groups of a subscription in which a message has failed alone.

    A round has too few calls to try each group of a large batch. This lets the next round continue with the others.

    Attributes:
        spent: the failed calls of a round so far, and those of them with one message. The key is the seq of the
            message behind a `RetryAfter`. That message comes again at once, so its next batch continues the count.
        is_down: a round has found no message that works, and no call has succeeded since.
    """

    def __init__(self) -> None:
        self._last_failures: OrderedDict[Hashable, int] = OrderedDict()
        self._counter = count(1)
        self.spent: dict[Hashable, tuple[int, int]] = {}
        self.is_down: bool = False

    def last_failure(self, delivery: Delivery) -> int:
        """Return the serial number of the last failure in a message's group, or 0 if there was none."""
        return self._last_failures.get(_key(delivery), 0)

    def add(self, delivery: Delivery) -> None:
        self.remove(delivery)
        self._last_failures[_key(delivery)] = next(self._counter)
        if len(self._last_failures) > MAX_REMEMBERED:
            self._last_failures.popitem(last=False)
        if len(self.spent) > MAX_REMEMBERED:
            self.spent.clear()  # Other workers have claimed these messages.

    def remove(self, delivery: Delivery) -> None:
        self._last_failures.pop(_key(delivery), None)


def _key(delivery: Delivery) -> Hashable:
    return delivery.group_id if delivery.subscription.inbox is None else delivery.message.seq


class BatchParts:
    """The lists that still need a call. Each run keeps its order in them."""

    def __init__(self, batch: list[Delivery], failed: FailedGroups) -> None:
        # The last one is next.
        self._parts = [batch]
        self._failed = failed
        self._failures = self._alone = 0
        self._max_failures = MAX_FAILURES
        self._has_failed = self._has_succeeded = self._is_probing = False
        self._behind_moved: list[Delivery] = []

    def __bool__(self) -> bool:
        return bool(self._parts)

    @property
    def is_target_down(self) -> bool:
        return self._failures >= self._max_failures or self._alone >= MAX_ALONE

    def on_success(self, part: list[Delivery]) -> None:
        self._failures, self._alone, self._max_failures = 0, 0, MAX_FAILURES
        self._has_succeeded, self._is_probing, self._failed.is_down = True, False, False
        for one in part if self._has_failed else ():
            self._failed.remove(one)

    def on_failure(self, part: list[Delivery], is_moved: bool) -> None:
        """Note a failed call. `is_moved` says that its message gets a `RetryAfter`."""
        if not self._has_failed:
            self._has_failed = True
            spent = [self._failed.spent.pop(one.message.seq, (0, 0)) for one in heads_of(part)]
            self._failures, self._alone = min(spent)
            if self._failed.is_down:
                self._max_failures, self._is_probing = CALLS_WHILE_DOWN, True
        self._failures += 1
        if len(part) == 1:
            self._alone += not self._has_succeeded
            self._failed.add(part[0])
        self._is_probing |= self._failures >= PROBE_AFTER or self._alone >= PROBE_AFTER_ALONE
        if is_moved:
            self._behind_moved += self._run_left(part[0])[:1]

    def on_end(self) -> None:
        for one in self._behind_moved:
            self._failed.spent[one.message.seq] = self._failures, self._alone
        # A batch of few groups runs out of messages before it reaches a bound.
        has_only_failed = not (self._has_succeeded or self._behind_moved) and self._failures >= CALLS_WHILE_DOWN
        self._failed.is_down |= self.is_target_down or has_only_failed

    def put(self, *parts: list[Delivery]) -> None:
        """Add lists that come next, in this order."""
        self._parts += filter(None, reversed(parts))

    def split(self, part: list[Delivery]) -> None:
        """Set the groups that have failed before apart from the others, or else make two halves."""
        failed = [one for one in part if self._failed.last_failure(one)]
        self._is_probing |= len(heads_of(failed)) > 1
        if 0 < len(failed) < len(part):
            self.put([one for one in part if not self._failed.last_failure(one)], failed)
        else:
            self.put(part[: len(part) // 2], part[len(part) // 2 :])

    def take(self) -> list[Delivery]:
        """Remove and return the next list. It may be empty."""
        if self._is_probing and (heads := heads_of(self._left())):
            # Chance decides between equals, because a worker that has just started knows of no failures.
            head = min(heads, key=lambda one: (self._failed.last_failure(one), random.random()))
            probe, *behind = self._run_left(head)
            run = {probe, *behind}
            self._parts = [rest for part in self._parts if (rest := [one for one in part if one not in run])]
            self.put([probe], behind)
        return [one for one in self._parts.pop() if one.state is not State.FINISHED]

    def take_all(self) -> list[Delivery]:
        left, self._parts = self._left(), []
        return left

    def _run_left(self, delivery: Delivery) -> list[Delivery]:
        return [one for one in self._left() if run_of(one) == run_of(delivery)]

    def _left(self) -> list[Delivery]:
        return [one for part in reversed(self._parts) for one in part if one.state is not State.FINISHED]
