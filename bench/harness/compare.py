"""Run all sides in turn on one server."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager

from .measure import Cost, quantile
from .report import Report, Row, costs_of
from .servers import Server

RQFAST = "rqfast"
LEGACY = "pure-Python transport"
PER_SECOND = "/s"
# The unit of each figure, and its value in a round.
FIGURES: dict[str, tuple[str, Callable[[Cost], float | None]]] = {
    "rate": (PER_SECOND, lambda cost: cost.rate),
    "server CPU": ("µs", lambda cost: cost.each(cost.server_cpu, 1e6)),
    "client CPU": ("µs", lambda cost: cost.each(cost.cpu, 1e6)),
    "median of a call": ("ms", lambda cost: quantile(cost.latencies, 0.5) * 1e3),
    "99th percentile of a call": ("ms", lambda cost: quantile(cost.latencies, 0.99) * 1e3),
    "median delay": ("ms", lambda cost: quantile(cost.latencies, 0.5) * 1e3),
    "99th percentile of the delay": ("ms", lambda cost: quantile(cost.latencies, 0.99) * 1e3),
    "rate of the import": (PER_SECOND, lambda cost: cost.imported and cost.imported / cost.seconds),
    "cores of the server": ("cores", lambda cost: cost.server_cpu and cost.server_cpu / cost.seconds),
}

Sides = dict[str, Callable[[], Cost]]


def rounds_of(rounds: int, sides: Sides) -> dict[str, list[Cost]]:
    """Run each side once per round, and rqfast last."""
    costs: dict[str, list[Cost]] = {name: [] for name in sides}
    for name in sorted(sides, key=lambda name: name == RQFAST) * rounds:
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

    @contextmanager
    def of(self, sides: Mapping[str, Callable[[], Cost]]) -> Iterator[None]:
        """Run all rounds, let the block add rows, and then raise the errors of the sides."""
        self._costs = {name: [] for name in sides}
        errors = []
        for number in range(self._rounds):
            for name in list(self._costs)[:: -1 if number % 2 else 1]:
                try:
                    self._costs[name].append(sides[name]())
                except Exception as error:
                    error.add_note(f"side: {name}")
                    errors.append(error)
                    del self._costs[name]
        yield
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
    ) -> None:
        """Add a row if the figure was measured for both sides."""
        values = self.values(ours, figure), self.values(theirs, figure)
        if all(values):
            is_cost = FIGURES[figure][0] != PER_SECOND
            what = what if figure == "rate" else f"{what}: {figure}"
            row = Row(group, self._server.name, what, against, FIGURES[figure][0], *values, goal, is_cost)
            self._report.add(row)

    def add_older(self, what: str, ours: str, theirs: str, commit: str) -> None:
        """Add the rows against an older commit."""
        for figure in ("rate", "server CPU", "client CPU"):
            self.add("older", what, ours, theirs, commit, figure=figure)

    def add_program(self, what: str, side: str, goal: float | None = None) -> None:
        """Add a row to the table of ordinary programs."""
        if ours := self.values(side, "rate"):
            theirs = self.values(LEGACY, "rate")
            against, goal = (LEGACY, goal) if theirs else ("", None)
            row = Row("programs", self._server.name, what, against, PER_SECOND, ours, theirs, goal)
            row.extra = costs_of(self._costs)[side]
            self._report.add(row)

    def values(self, side: str, figure: str) -> list[float]:
        """Return a figure of each round, or nothing if the side failed."""
        return [value for value in map(FIGURES[figure][1], self._costs.get(side, [])) if value is not None]
