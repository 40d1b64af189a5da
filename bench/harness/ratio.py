"""The ratio of two sides, and how certain their rounds make it."""

from __future__ import annotations

from collections.abc import Sequence
from math import exp, sqrt
from statistics import fmean, median, variance
from typing import NamedTuple

# An interval may always reach the first factor away from its ratio, and never the second.
FINE, COARSE = 1.1, 1.5
# The variance of a median is about this many times that of a mean.
MEDIAN_VARIANCE = 1.5


class Ratio(NamedTuple):
    """The value of each round on both sides. One side may have more rounds."""

    ours: Sequence[float]
    theirs: Sequence[float]

    @property
    def value(self) -> float | None:
        """The ratio of the medians, if there is one."""
        return median(self.ours) / median(self.theirs) if all(self) and median(self.theirs) else None

    @property
    def interval(self) -> tuple[float, float] | None:
        """An approximate 90% confidence interval, by Welch's method. Each side needs two rounds."""
        if min(map(len, self)) < 2 or (value := self.value) is None or value <= 0:
            return None
        errors = [_squared_error(side) for side in self]
        if not any(errors):
            return value, value
        freedom = sum(errors) ** 2 / sum(error**2 / (len(side) - 1) for error, side in zip(errors, self, strict=True))
        factor = exp(_student(freedom) * sqrt(sum(errors)))
        return value / factor, value * factor

    @property
    def is_noisy(self) -> bool:
        """Whether the interval is too wide. Between `FINE` and `COARSE`, it may reach halfway to 1x."""
        if (interval := self.interval) is None or (value := self.value) is None:
            return False
        return interval[1] / value > min(COARSE, max(FINE, sqrt(value), sqrt(1 / value)))

    @property
    def includes_one(self) -> bool:
        """Whether either side could be the better one."""
        return (interval := self.interval) is not None and interval[0] <= 1 <= interval[1]


def _squared_error(values: Sequence[float]) -> float:
    """Return the square of the median's relative standard error. The median of two values is their mean."""
    return variance(values) / fmean(map(abs, values)) ** 2 / len(values) * (MEDIAN_VARIANCE if len(values) > 2 else 1)


def _student(freedom: float) -> float:
    """Return the 95th percentile of Student's t distribution, to within 1%."""
    return 1.645 + 1.524 / freedom + 1.42 / freedom**2 + 0.983 / freedom**3 + 0.74 / freedom**4
