"""Measure the time, client CPU, Raft entries and requests of a round."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from statistics import median

from .servers import Server


@dataclass
class Cost:
    """The totals of one round. What was not measured is None.

    `how` names the chosen setting, such as the number of callers. `latencies` are those of some calls, in seconds.
    `imported` counts the rows of an import that ran meanwhile. `memory` is the peak of a program, in MB.
    `progress` has seconds since the start, each with the number of messages that were stored by then.
    """

    messages: int
    seconds: float = 0.0
    cpu: float | None = None
    server_cpu: float | None = None
    entries: int | None = None
    requests: int | None = None
    how: str = ""
    latencies: list[float] = field(default_factory=list)
    imported: int | None = None
    memory: float | None = None
    progress: list[tuple[float, int]] = field(default_factory=list)

    @property
    def rate(self) -> float:
        """Messages per second."""
        return self.messages / self.seconds

    def each(self, total: float | None, scale: float = 1.0) -> float | None:
        """Return one message's share of a total."""
        return None if total is None else total / self.messages * scale


@contextmanager
def measured(server: Server, messages: int, how: str = "") -> Iterator[Cost]:
    """Measure the body. Reading the server's counters is not timed."""
    cost = Cost(messages, how=how)
    before, server_cpu = server.counters(), server.cpu()
    start, cpu = time.perf_counter(), time.process_time()
    yield cost
    cost.seconds = time.perf_counter() - start
    cost.cpu = time.process_time() - cpu
    if server_cpu is not None and (now := server.cpu()) is not None:
        cost.server_cpu = now - server_cpu
    after = server.counters()
    cost.entries = None if after.entries < 0 else after.entries - before.entries
    cost.requests = None if after.requests < 0 else after.requests - before.requests


@dataclass(frozen=True)
class Spread:
    """The median, minimum and maximum of some values."""

    median: float
    low: float
    high: float

    @classmethod
    def of(cls, values: Sequence[float]) -> Spread:
        """Requires at least one value."""
        return cls(median(values), min(values), max(values))

    @property
    def half(self) -> float:
        """Half of the range, as a fraction of the median."""
        return (self.high - self.low) / 2 / self.median if self.median else 0.0


def quantile(values: Sequence[float], q: float) -> float:
    """Return the quantile `q`, between 0 and 1."""
    ordered = sorted(values)
    return ordered[min(len(ordered) - 1, int(q * len(ordered)))]


def middle(costs: Sequence[Cost]) -> Cost:
    """Return the round with the median rate."""
    return sorted(costs, key=lambda cost: cost.rate)[len(costs) // 2]
