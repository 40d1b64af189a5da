"""The delay from a publish to its handler while both run, against an older commit. The goals are for c8c9c74."""

from __future__ import annotations

import pytest

from tests.support.older import Older

from .harness.compare import RQFAST, Comparison
from .harness.distance import BASELINE, CORES, IMPORT, MEDIAN, TAIL, sides_of
from .harness.launch import Program
from .harness.report import Report, Row
from .harness.servers import Server
from .harness.sizes import Sizes
from .programs import live

pytestmark = [pytest.mark.timeout(1800), pytest.mark.against, pytest.mark.full, pytest.mark.only(1)]

# Each has a title, a program, and the goals of its figures.
CASES = {
    "quiet": ("2 messages a second", Program(live.consume_live, 40, {"rate": 2}), {MEDIAN: 1 / 3}),
    "steady": ("200 messages a second", Program(live.consume_live, 1200, {"rate": 200}), {}),
    "busy": ("2,000 messages a second", Program(live.consume_live, 12_000, {"rate": 2000}), {}),
    "import": (
        "200 messages a second, next to an import",
        Program(live.consume_live, 1200, {"rate": 200, "has_import": True}, drains=False),
        {MEDIAN: 0.5, IMPORT: 0.8},
    ),
}
# The most that the polls of a quiet queue may cost.
QUIET_CORES = 0.1


@pytest.mark.parametrize("case", CASES)
def test_delay(comparison: Comparison, report: Report, server: Server, sizes: Sizes, older: Older, case: str) -> None:
    title, program, goals = CASES[case]
    with comparison.of(sides_of(program, server, sizes, older)):
        for figure in (MEDIAN, TAIL, IMPORT):
            goal = goals.get(figure) if older.name == BASELINE else None
            comparison.add("older", title, RQFAST, older.name, older.name, goal, figure)
    if case == "quiet" and (cores := comparison.values(RQFAST, CORES)):
        report.add(Row("older", server.name, f"{title}: {CORES}", "", "cores", cores, [], QUIET_CORES, True))
