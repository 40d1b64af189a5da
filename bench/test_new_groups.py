"""Messages that each have a new group, in an empty queue and in a large one. The goals are for `--against aed4fd5`."""

from __future__ import annotations

from dataclasses import replace
from functools import partial

import pytest

from tests.support.older import Older

from .harness.compare import RQFAST, Comparison
from .harness.distance import sides_of
from .harness.launch import Program
from .harness.report import Report, Row
from .harness.servers import Server
from .harness.sizes import Sizes
from .ordinary import MANY, WORKER
from .programs import imports, single

GROUP = "new groups"
pytestmark = [pytest.mark.only(0, 1), pytest.mark.timeout(1800)]
ON_FILES_TOO = True

BASELINE = "aed4fd5"
GOAL, NO_WORSE = 1.3, 0.9
MEMORY, MAX_MEGABYTES = "peak memory", 150
PROGRAMS = {
    MANY: Program(imports.publish, 2 * imports.SORTED_ROWS, groups=None),
    WORKER: Program(imports.consume, imports.SORTED_ROWS, groups=None),
}


def add_older(comparison: Comparison, older: Older, what: str, goal: float) -> None:
    comparison.add("older", what, RQFAST, older.name, older.name, goal if older.name == BASELINE else None)
    for figure in ("server CPU", "client CPU", MEMORY):
        comparison.add("older", what, RQFAST, older.name, older.name, figure=figure)


@pytest.mark.against
def test_worker(comparison: Comparison, server: Server, sizes: Sizes, older: Older) -> None:
    program = Program(single.consume_in_worker, 40_000, groups=None)
    with comparison.of(sides_of(program, server, sizes, older)):
        add_older(comparison, older, f"{WORKER}, a new group each", GOAL if server.nodes else NO_WORSE)


@pytest.mark.against
def test_import(comparison: Comparison, server: Server, report: Report, sizes: Sizes, older: Older) -> None:
    what = f"{MANY} next to {sizes.other_groups:,} groups"
    with comparison.of(sides_of(replace(PROGRAMS[MANY], other_groups=sizes.other_groups), server, sizes, older)):
        add_older(comparison, older, what, NO_WORSE if server.nodes else GOAL)
    if peaks := comparison.values(RQFAST, MEMORY):
        report.add(Row("older", server.name, f"{what}: highest peak", "", "MB", [max(peaks)], [], MAX_MEGABYTES, True))


@pytest.mark.parametrize("title", PROGRAMS, ids=["producer", "consumer"])
def test_sorted(comparison: Comparison, server: Server, sizes: Sizes, title: str) -> None:
    large = replace(PROGRAMS[title], other_groups=sizes.other_groups)
    programs = {"empty": PROGRAMS[title], "large": large, "sorted": replace(large, options={"is_sorted": True})}
    with comparison.of({side: partial(program.run, server, sizes) for side, program in programs.items()}):
        what = f"{title} next to {sizes.other_groups:,} groups"
        comparison.add(GROUP, what, "large", "empty", "no other groups")
        comparison.add(GROUP, f"{what}, rows sorted {imports.SORTED_ROWS:,} at a time", "sorted", "large", "unsorted")
