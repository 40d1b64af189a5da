"""Compare the time of single claims on two queues, one claim at a time."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import zip_longest

from .measure import quantile
from .ratio import Ratio
from .report import Report, Row
from .rounds import schedule

WARM = 10
MS = 1e3
BLOCKS, MAX_BLOCK = 5, 60


def repeated(run: Callable[[], list[list[float]]]) -> list[list[float]]:
    """Return the times of each side's calls from `run`. Repeat it while the ratio of the first two sides is noisy."""
    times: list[list[float]] = []
    for _ in schedule.rounds(1, lambda: [Ratio(blocks_of(times[0]), blocks_of(other)) for other in times[1:2]]):
        times[:] = [old + new for old, new in zip_longest(times, run(), fillvalue=[])]
    return times


def in_turn(count: int, *calls: Callable[[], float]) -> list[list[float]]:
    """Return at least `count` results of each call, without those that warm it up."""

    def run() -> list[list[float]]:
        sides: list[tuple[Callable[[], float], list[float]]] = [(call, []) for call in calls]
        for n in range(WARM + count):
            for call, times in sides[::-1] if n % 2 else sides:
                times.append(call())
        return [times[WARM:] for _, times in sides]

    return repeated(run)


def blocks_of(values: Sequence[float]) -> list[float]:
    """Return the medians of five or more parts, in ms. Each counts as a round."""
    size = max(1, min(MAX_BLOCK, len(values) // BLOCKS))
    return [quantile(values[k * size : (k + 1) * size], 0.5) * MS for k in range(len(values) // size)]


def add_claims(
    report: Report,
    group: str,
    server: str,
    what: str,
    against: str,
    ours: Sequence[float],
    theirs: Sequence[float],
    *,
    goal: float | None = 1.5,
) -> None:
    """Add a row for the medians."""
    extra = {f"p{p}_ms": round(quantile(ours, p / 100) * MS, 3) for p in (50, 99)} | {
        "max_ms": round(max(ours) * MS, 3)
    }
    report.data[what] = extra
    row = Row(group, server, what, against, "ms", blocks_of(ours), blocks_of(theirs), goal, at_most=True, extra=extra)
    report.add(row)
