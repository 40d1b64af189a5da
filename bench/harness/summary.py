"""The table with which the short comparison ends: both rates and their ratio, for each kind of work."""

from __future__ import annotations

import textwrap
from collections.abc import Iterator
from statistics import median
from typing import Any, NamedTuple

import pytest

from .report import digits

WIDTH = 100
OURS, THEIRS = "rqfast", "pure-python"
MISSING, FAILED = "-", "failed"
NO_SERVER = "without I/O"


class Figure(NamedTuple):
    """The messages a second of one side, or None if it was not timed."""

    place: str
    work: str
    side: str
    rate: float | None
    tasks: int | None = None


class Summary:
    """The figures of each entry. A failed entry shows none, even if it has finished its rounds."""

    def __init__(self) -> None:
        self._figures: dict[pytest.Item, list[Figure]] = {}
        self._failed: set[pytest.Item] = set()

    def record(self, item: pytest.Item, result: pytest.TestReport, place: str) -> None:
        """Record one phase of an entry. If a plugin runs the entry again, the last run counts."""
        if result.when == "setup":
            self._figures[item] = []
            self._failed.discard(item)
        elif result.when == "call":
            self._figures[item] = list(_figures_of(item, place))
        if result.failed:
            self._failed.add(item)

    def lines(self, doubts: list[str]) -> list[str]:
        """Return the table and its notes. `doubts` are the reasons why its figures mean little."""
        rates = [figure.rate for figures in self._figures.values() for figure in figures]
        table, notes = [], []
        if any(rates):
            table = _aligned([["work", OURS, THEIRS, "ratio", ""], *self._rows()])
            notes.append("Each rate is that of the median round.")
            notes += [f"These figures mean little, because {doubt}." for doubt in doubts]
        elif self._figures:
            notes.append("pytest-benchmark timed nothing.")
        if any("alternating" in line for line in table):
            notes.append("In alternating rows, the sides take turns, so a change in the machine's speed matters less.")
        if any(" task" in line for line in table):
            notes.append("In brackets is the number of tasks with which that side was fastest.")
        if self._failed:
            notes.append(f"{len(self._failed)} of {len(self._figures)} entries failed, so their rates are missing.")
        return table + [line for note in notes for line in textwrap.wrap(note, WIDTH)]

    def _rows(self) -> Iterator[list[str]]:
        found: dict[str, dict[str, dict[str, tuple[Figure, bool]]]] = {}
        # A plugin may have shuffled the entries.
        for item in sorted(self._figures, key=lambda item: (item.location[1], item.name)):
            for figure in self._figures[item]:
                if figure.rate or item in self._failed:
                    sides = found.setdefault(figure.place, {}).setdefault(figure.work, {})
                    sides[figure.side] = figure, item in self._failed
        for place in sorted(found, key=lambda place: (place == NO_SERVER, place)):
            yield [place, "", "", "", ""]
            for work, sides in found[place].items():
                yield [f"  {work}", *_cells(sides)]


def _figures_of(item: Any, place: str) -> Iterator[Figure]:
    if report := item.funcargs.get("report"):
        for row in report.data.get("rows", []):
            work = "alternating: " + row["what"].replace("`", "").replace(" in turn", "")
            yield Figure(place, work, OURS, median(row["ours"]))
            yield Figure(place, work, THEIRS, median(row["theirs"]))
    elif "work" in (info := item.funcargs["benchmark"].extra_info):
        rounds = getattr(item.funcargs["benchmark"], "stats", None)
        rate = info["messages"] / rounds["median"] if rounds and rounds["median"] else None
        yield Figure(place, info["work"], item.funcargs["side"], rate, info.get("tasks"))


def _cells(sides: dict[str, tuple[Figure, bool]]) -> list[str]:
    """Return both rates, their ratio and a remark. Each side has its figure, and whether it failed."""
    rates = {side: figure.rate for side, (figure, has_failed) in sides.items() if figure.rate and not has_failed}
    cells = [digits(rates[side]) if side in rates else FAILED if side in sides else MISSING for side in (OURS, THEIRS)]
    if THEIRS in rates and (tasks := sides[THEIRS][0].tasks):
        cells[1] = f"({tasks} task{'s' * (tasks > 1)}) {cells[1]}"
    if len(rates) < 2:
        return [*cells, MISSING, ""]
    ratio = rates[OURS] / rates[THEIRS]
    return [*cells, f"{digits(ratio)}x", "slower" if ratio < 1 else ""]


def _aligned(rows: list[list[str]]) -> list[str]:
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    return ["  ".join(map("{:{}{}}".format, row, "<>>><", widths)).rstrip() for row in rows]
