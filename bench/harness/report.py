"""The rows of a report, each with both sides, their ratio and the goal."""

from __future__ import annotations

from dataclasses import asdict, dataclass, field
from typing import Any

from rich.console import Console
from rich.table import Table

from .measure import Cost, Spread, middle, quantile
from .ratio import Ratio


@dataclass
class Row:
    """One figure.

    Attributes:
        ours, theirs: one value per round. `theirs` is empty if the goal is absolute.
        goal: for the ratio ours/theirs, or for ours if `theirs` is empty. None if there is no goal.
        at_most: the goal is an upper bound.
    """

    group: str
    server: str
    what: str
    against: str
    unit: str
    ours: list[float]
    theirs: list[float]
    goal: float | None
    at_most: bool = False
    extra: dict[str, Any] = field(default_factory=dict)

    @property
    def ratio(self) -> float | None:
        """The ratio of the medians."""
        return Ratio(self.ours, self.theirs).value

    @property
    def ratio_text(self) -> str:
        """The ratio, with its interval if it is still noisy. It is empty without another side."""
        ratio = Ratio(self.ours, self.theirs)
        if ratio.value is None:
            return ""
        if ratio.is_noisy and ratio.interval:
            value, low, high = (digits(float(f"{one:.2g}")) for one in (ratio.value, *ratio.interval))
            return f"{value}x [{low} to {high}]"
        return f"{digits(ratio.value)}x"

    @property
    def reached(self) -> bool | None:
        """Whether the goal is reached, or None without a goal."""
        value = self.ratio if self.theirs else Spread.of(self.ours).median
        if self.goal is None or value is None:
            return None
        return value <= self.goal if self.at_most else value >= self.goal

    @property
    def loses(self) -> bool:
        """Whether rqfast's rate is lower, in all rounds or by the whole interval of the ratio."""
        if self.unit != "/s" or not self.theirs:
            return False
        interval = Ratio(self.ours, self.theirs).interval
        return max(self.ours) < min(self.theirs) or (interval is not None and interval[1] < 1)

    @property
    def gains(self) -> bool:
        """Whether rqfast's rate is higher, by the whole interval of the ratio if it has one."""
        ratio = Ratio(self.ours, self.theirs)
        return self.unit == "/s" and (ratio.value or 0) > 1 and not ratio.includes_one

    def cells(self) -> list[str]:
        """The text of each column."""
        times = "x" if self.theirs else ""
        goal = "" if self.goal is None else f"{'at most ' if self.at_most else ''}{self.goal:g}{times}"
        verdict = {None: "", True: "yes", False: "no"}[self.reached]
        theirs = spread_text(self.theirs, self.unit) if self.theirs else ""
        return [self.what, self.against, spread_text(self.ours, self.unit), theirs, self.ratio_text, goal, verdict]


def digits(value: float) -> str:
    """Format with three significant digits, or all digits from 100 up."""
    if value == 0 or abs(value) >= 100:
        return f"{value:,.0f}"
    return f"{value:.3g}"


def spread_text(values: list[float], unit: str) -> str:
    """Format median and spread."""
    spread = Spread.of(values)
    around = f" ±{spread.half:.0%}" if len(values) > 1 else ""
    return f"{digits(spread.median)} {unit}{around}"


class Report:
    """What one long comparison has found. `machine` is shared by all comparisons."""

    def __init__(self, machine: dict[str, str]) -> None:
        self.machine = machine
        self.data: dict[str, Any] = {}

    def add(self, row: Row) -> None:
        """Add a row to the tables."""
        self.data.setdefault("rows", []).append(asdict(row))


def print_tables(machine: dict[str, str], rows: list[Row]) -> None:
    """Print all tables."""
    console = Console(width=160)
    for name, value in machine.items():
        console.print(f"{name:>12}: {value}", highlight=False)
    for group in dict.fromkeys((row.group, row.server) for row in rows):
        table = Table("", "against", "rqfast", "other side", "ratio", "goal", "reached", title=", ".join(group))
        for row in rows:
            if (row.group, row.server) == group:
                table.add_row(*row.cells())
        console.print(table)


def costs_of(costs: dict[str, list[Cost]]) -> dict[str, Any]:
    """Return the costs per message of each side's median round."""
    found: dict[str, Any] = {}
    for side, rounds in costs.items():
        cost = middle(rounds)
        found[side] = {
            "rates": [round(one.rate, 1) for one in rounds],
            "how": cost.how,
            "raft_entries_a_message": cost.each(cost.entries),
            "requests_a_message": cost.each(cost.requests),
            "client_cpu_us_a_message": cost.each(cost.cpu, 1e6),
            "server_cpu_us_a_message": cost.each(cost.server_cpu, 1e6),
        }
        if cost.latencies:
            found[side] |= {f"p{p}_ms": round(quantile(cost.latencies, p / 100) * 1e3, 2) for p in (50, 99)}
    return found
