"""Run all sides of a comparison in turn."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace

from .measure import Cost, quantile
from .report import Report, Row, costs_of
from .rounds import Pair, schedule
from .servers import Server

RQFAST = "rqfast"
LEGACY = "pure-Python transport"
PER_SECOND = "/s"
# The unit of each figure, and its value in a round.
FIGURES: dict[str, tuple[str, Callable[[Cost], float | None]]] = {
    "rate": (PER_SECOND, lambda cost: cost.rate),
    "server CPU": ("µs", lambda cost: cost.each(cost.server_cpu, 1e6)),
    "client CPU": ("µs", lambda cost: cost.each(cost.cpu, 1e6)),
    "peak memory": ("MB", lambda cost: cost.memory),
    "median of a call": ("ms", lambda cost: quantile(cost.latencies, 0.5) * 1e3),
    "99th percentile of a call": ("ms", lambda cost: quantile(cost.latencies, 0.99) * 1e3),
    "median delay": ("ms", lambda cost: quantile(cost.latencies, 0.5) * 1e3),
    "99th percentile of the delay": ("ms", lambda cost: quantile(cost.latencies, 0.99) * 1e3),
    "rate of the import": (PER_SECOND, lambda cost: cost.imported and cost.imported / cost.seconds),
    "cores of the server": ("cores", lambda cost: cost.server_cpu and cost.server_cpu / cost.seconds),
}

Sides = dict[str, Callable[[], Cost]]


def rounds_of(rounds: int, sides: Sides) -> dict[str, list[Cost]]:
    """Run the sides in turn, to compare the rate of `RQFAST` with each other one."""
    costs: dict[str, list[Cost]] = {name: [] for name in sides}
    pairs = [Pair(RQFAST, name, lambda cost: cost.rate) for name in sides if name != RQFAST]
    for name in schedule.turns(rounds, costs, pairs):
        costs[name].append(sides[name]())
    return costs


def add_rates(
    report: Report,
    group: str,
    server: Server,
    what: str,
    costs: dict[str, list[Cost]],
    goals: Mapping[str, float | None],
) -> None:
    """Add a row for each other side, with both rates and the goal."""
    ours = [cost.rate for cost in costs[RQFAST]]
    for side, goal in goals.items():
        theirs = [cost.rate for cost in costs[side]]
        against = f"{side}, {costs[side][0].how}" if costs[side][0].how else side
        row = Row(group, server.name, what, against, PER_SECOND, ours, theirs, goal)
        row.extra = costs_of(costs)
        report.add(row)


class Comparison:
    """Several sides that take turns, and the rows about them. A side that fails loses only its own rows."""

    def __init__(self, report: Report, server: Server, rounds: int) -> None:
        self._report, self._server, self._rounds = report, server, rounds
        self._costs: dict[str, list[Cost]] = {}
        self._rows: list[tuple[Row, Pair, bool]] = []

    @contextmanager
    def of(self, sides: Mapping[str, Callable[[], Cost]]) -> Iterator[None]:
        """Let the block name the rows. Then run the rounds that they need, and raise the errors of the sides."""
        self._costs, self._rows = {name: [] for name in sides}, []
        yield
        errors = []
        for name in schedule.turns(self._rounds, self._costs, [pair for _, pair, _ in self._rows]):
            try:
                self._costs[name].append(sides[name]())
            except Exception as error:
                error.add_note(f"side: {name}")
                errors.append(error)
                del self._costs[name]
        for row, pair, stands_alone in self._rows:
            row.ours, row.theirs = map(list, pair.ratio(self._costs))
            if row.ours and (row.theirs or stands_alone):
                row.extra = costs_of(self._costs)[pair.ours]
                self._report.add(row if row.theirs else replace(row, against="", goal=None))
        if errors:
            raise ExceptionGroup("some sides failed", errors)

    def add(
        self,
        group: str,
        what: str,
        ours: str,
        theirs: str,
        against: str,
        goal: float | None = None,
        figure: str = "rate",
        stands_alone: bool = False,
    ) -> None:
        """Add a row if the figure is measured for both sides. With `stands_alone`, our side is enough."""
        unit, value = FIGURES[figure]
        what = what if figure == "rate" else f"{what}: {figure}"
        row = Row(group, self._server.name, what, against, unit, [], [], goal, at_most=unit != PER_SECOND)
        self._rows.append((row, Pair(ours, theirs, value), stands_alone))

    def add_older(self, what: str, ours: str, theirs: str, commit: str) -> None:
        """Add the rows against an older commit."""
        for figure in ("rate", "server CPU", "client CPU"):
            self.add("older", what, ours, theirs, commit, figure=figure)

    def add_program(self, what: str, side: str, goal: float | None = None) -> None:
        """Add a row to the table of ordinary programs."""
        self.add("programs", what, side, LEGACY, LEGACY, goal, stands_alone=True)

    def values(self, side: str, figure: str) -> list[float]:
        """Return a figure of each round. Call this after the block of `of`."""
        return [value for value in map(FIGURES[figure][1], self._costs.get(side, [])) if value is not None]
