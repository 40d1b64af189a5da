"""Workers with default options at a distance, against an older commit. The goals are for `--against c8c9c74`."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from tests.support.link import Delays
from tests.support.older import Older

from .harness.compare import RQFAST, Comparison
from .harness.distance import BASELINE, distant, sides_of
from .harness.launch import Program
from .harness.servers import CurrentServer, Server
from .harness.sizes import Sizes
from .programs import distance

# The title of each place, its nodes and its round trips.
PLACES = {
    "file": ("in a file", 0, Delays(0, 0)),
    "at_0ms": ("at 0 ms", 1, Delays(0, 0)),
    "at_20ms": ("at 20 ms", 1, Delays(20, 0)),
    "at_80ms": ("at 80 ms", 1, Delays(80, 0)),
    "apart": ("with nodes 20 ms apart", 3, Delays(2, 20)),
}
# Each has the seconds of a call, a number of messages, and a goal for each place.
CASES = {
    "50ms": (0.05, 600, (0.9, 0.95, 1.6, 2.7, 1.6)),
    "5ms": (0.005, 5000, (0.9, 0.95, 1.3, 4, 1.4)),
    "no_work": (0.0, 40_000, (0.9, 0.9, 1.4, 2, 1.3)),
}

pytestmark = [
    pytest.mark.timeout(1800),
    pytest.mark.against,
    pytest.mark.full,
    pytest.mark.only(1),
    pytest.mark.parametrize("place", PLACES),
]


@pytest.fixture
def server(current_server: CurrentServer, place: str) -> Iterator[Server]:
    """The nodes of this place."""
    _, nodes, delays = PLACES[place]
    with distant(current_server, nodes, delays) as server:
        yield server


@pytest.mark.parametrize("kind", ["async", "plain"])
@pytest.mark.parametrize("case", CASES)
def test_rate(
    comparison: Comparison, server: Server, sizes: Sizes, older: Older, place: str, case: str, kind: str
) -> None:
    seconds, messages, goals = CASES[case]
    # Three nodes get half as many messages, but here they have time for all.
    messages *= 2 if server.nodes > 1 else 1
    options = {"seconds": seconds, "is_plain": kind == "plain"}
    program = Program(distance.consume_backlog, messages, options, groups=10_000)
    goal = goals[list(PLACES).index(place)] if older.name == BASELINE else None
    title = f"{kind} handlers {f'of {seconds * 1000:g} ms' if seconds else 'without work'}, {PLACES[place][0]}"
    with comparison.of(sides_of(program, server, sizes, older)):
        comparison.add("older", title, RQFAST, older.name, older.name, goal)
