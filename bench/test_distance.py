"""Producers at a distance from one node, against an older commit. The goals are for `--against c8c9c74`."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.link import Delays
from tests.support.older import Older

from .harness.compare import RQFAST, Comparison
from .harness.distance import BASELINE, distant, sides_of
from .harness.launch import Program
from .harness.report import Report, Row
from .harness.servers import CurrentServer, Server
from .harness.sizes import Sizes
from .programs import distance, single

ROUND_TRIPS = (0, 20, 80)

pytestmark = [
    pytest.mark.timeout(1800),
    pytest.mark.against,
    pytest.mark.full,
    pytest.mark.only(1),
    pytest.mark.parametrize("round_trip", ROUND_TRIPS, ids="at_{}ms".format),
]

RESUME = {"resume": "orders"}
# Each has a title, a program, and a goal for each round trip.
CASES = {
    "one_group": ("`publish_many`, one group", Program(single.publish_many, 200_000, groups=1), (1, 1.7, 3.5)),
    "resume_small": ("`resume=`, 1,000 groups", Program(single.publish_many, 200_000, RESUME), (1, 1.4, 2.5)),
    "resume_1KB": (
        "`resume=`, events of 1 KB",
        Program(single.publish_many, 30_000, RESUME, size=1000),
        (1, 1.7, 3.5),
    ),
    "many_groups": ("`publish_many`, 1,000 groups", Program(single.publish_many, 200_000), (0.9, 0.9, 1.4)),
}
RANDOM_CALLS = Program(distance.publish_at_random, 500, {"rate": 200}, groups=100)
MEDIAN = "median of a call"


@pytest.fixture
def server(current_server: CurrentServer, round_trip: int) -> Iterator[Server]:
    """A node at this distance."""
    with distant(current_server, 1, Delays(round_trip, 0)) as server:
        yield server


@pytest.mark.parametrize("case", CASES)
def test_rate(comparison: Comparison, server: Server, sizes: Sizes, older: Older, round_trip: int, case: str) -> None:
    title, program, goals = CASES[case]
    goal = goals[ROUND_TRIPS.index(round_trip)] if older.name == BASELINE else None
    with comparison.of(sides_of(program, server, sizes, older)):
        comparison.add("older", f"{title}, at {round_trip} ms", RQFAST, older.name, older.name, goal)


def test_random_calls(
    comparison: Comparison, report: Report, server: Server, sizes: Sizes, older: Older, round_trip: int
) -> None:
    title = f"200 random `await publish` a second, at {round_trip} ms"
    with comparison.of(sides_of(RANDOM_CALLS, server, sizes, older)):
        comparison.add("older", title, RQFAST, older.name, older.name, 1, MEDIAN)
    if round_trip == max(ROUND_TRIPS) and (medians := comparison.values(RQFAST, MEDIAN)):
        trips = [median / round_trip for median in medians]
        report.add(Row("older", server.name, f"{title}: {MEDIAN}", "", "round trips", trips, [], 1.2, True))
