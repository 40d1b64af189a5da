"""Decides which messages of a batch get the next call. It does no I/O."""

from __future__ import annotations

from collections.abc import Hashable

from ..delivery import Delivery, State

# After this many failed parts in a row, single messages from all over the batch show whether anything works.
PROBE_AFTER = 2
# After this many, the target counts as down. It takes more if a call of this batch has succeeded.
DOWN_AFTER, DOWN_AFTER_SUCCESS = 5, 12
# Multiples of this fraction are spread evenly between 0 and 1.
GOLDEN_RATIO = 0.618


def run_of(delivery: Delivery) -> Hashable:
    """Return what a message shares with those that must keep their order. Rows of one group can be independent."""
    return delivery if delivery.subscription.run is None else delivery.group_id


def heads_of(deliveries: list[Delivery]) -> list[Delivery]:
    """Return the first of these messages of each run."""
    heads: dict[Hashable, Delivery] = {}
    for one in deliveries:
        heads.setdefault(run_of(one), one)
    return list(heads.values())


class BatchParts:
    """The lists that still need a call. Each run keeps its order in them."""

    def __init__(self, batch: list[Delivery]) -> None:
        # The last one is next.
        self._parts = [batch]
        self._failures = 0
        self._max_failures = DOWN_AFTER

    def __bool__(self) -> bool:
        return bool(self._parts)

    @property
    def is_target_down(self) -> bool:
        return self._failures >= self._max_failures

    def on_success(self) -> None:
        self._failures, self._max_failures = 0, DOWN_AFTER_SUCCESS

    def on_failure(self) -> None:
        """Note a failed call whose messages are not split."""
        self._failures += 1

    def put(self, *parts: list[Delivery]) -> None:
        """Add lists that come next, in this order."""
        self._parts += filter(None, reversed(parts))

    def split(self, part: list[Delivery]) -> None:
        self.put(part[: len(part) // 2], part[len(part) // 2 :])

    def take(self) -> list[Delivery]:
        """Remove and return the next list. It may be empty."""
        if self._failures < PROBE_AFTER or not (heads := heads_of(self._left())):
            return [one for one in self._parts.pop() if one.state is not State.FINISHED]
        probe = heads[int(self._failures * GOLDEN_RATIO % 1 * len(heads))]
        self._parts = [rest for part in self._parts if (rest := [one for one in part if one is not probe])]
        return [probe]

    def take_all(self) -> list[Delivery]:
        left, self._parts = self._left(), []
        return left

    def _left(self) -> list[Delivery]:
        return [one for part in reversed(self._parts) for one in part if one.state is not State.FINISHED]
