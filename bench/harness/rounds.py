"""Decide how many rounds a comparison gets. A noisy ratio gets more, within a bound on the time."""

from __future__ import annotations

import time
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple, TypeVar

from .ratio import Ratio

S = TypeVar("S", bound=Hashable)

# The share of the extra time for ratios that already show which side is better.
DECIDED_SHARE = 1 / 3


class Pair(NamedTuple):
    """Two sides, and the function that takes the compared figure from the result of a round."""

    ours: Any
    theirs: Any
    figure: Callable[[Any], float | None] = float

    def ratio(self, results: Mapping[Any, Sequence[Any]]) -> Ratio:
        """Return the ratio of the rounds so far."""
        figures = (map(self.figure, results.get(side, ())) for side in (self.ours, self.theirs))
        return Ratio(*([value for value in side if value is not None] for side in figures))


@dataclass
class Schedule:
    """The rounds of comparisons. After its planned rounds, each may begin more for `extra_seconds`."""

    extra_seconds: float = 0
    clock: Callable[[], float] = time.monotonic

    def rounds(self, planned: int, ratios: Callable[[], Iterable[Ratio]]) -> Iterator[int]:
        """Yield the number of each round. `ratios` returns those of the rounds so far."""
        yield from range(planned)
        number, end = planned, self.clock()
        while noisy := [ratio for ratio in ratios() if ratio.is_noisy]:
            share = 1 if any(ratio.includes_one for ratio in noisy) else DECIDED_SHARE
            if self.clock() - end >= share * self.extra_seconds:
                return
            yield number
            number += 1

    def turns(self, planned: int, results: Mapping[S, Sequence[Any]], pairs: Sequence[Pair]) -> Iterator[S]:
        """Yield the side to run next. The caller adds its result to `results`, or removes a side that has failed.

        The order changes in each round. Only the sides of noisy ratios run in the extra rounds.
        """
        for number in self.rounds(planned, lambda: (pair.ratio(results) for pair in pairs)):
            noisy = {side for pair in pairs if pair.ratio(results).is_noisy for side in (pair.ours, pair.theirs)}
            sides = [side for side in results if number < planned or side in noisy]
            yield from sides[::-1] if number % 2 else sides


# The schedule of this run. `--extra-seconds` sets its bound.
schedule = Schedule()
