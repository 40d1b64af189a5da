"""Rates and delays at several round trips to one node, next to Redis Streams over the same kind of link."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace
from functools import partial

import pytest

from tests.support.link import Delays

from .harness.compare import RQFAST, Comparison, Sides
from .harness.distance import MEDIAN, TAIL, distant
from .harness.installed_peers import has_redis, on_redis
from .harness.launch import Program
from .harness.machine import on_all_cores
from .harness.report import Report
from .harness.servers import CurrentServer, Server
from .harness.sizes import Sizes
from .peers.redis_streams import RedisStreams
from .programs import distance, live, single, streams

pytestmark = [pytest.mark.timeout(1800), pytest.mark.only(1)]

REDIS = RedisStreams.name
# The README's programs have as many groups.
GROUPS = 10_000
TASKS = 64
# The calls of each task by the round trip in milliseconds. A round then takes about a second.
CALLS = {0: 200, 5: 120, 20: 50, 80: 15}
LIVE_SECONDS = 6


@pytest.fixture
def server(current_server: CurrentServer, round_trip: int) -> Iterator[Server]:
    """A node that is named after its distance. Its relay may use both cores, like that of Redis."""
    with ExitStack() as stack:
        with on_all_cores():
            server = stack.enter_context(distant(current_server, 1, Delays(round_trip, 0)))
        server.name = f"{round_trip} ms"
        yield server


@pytest.fixture
def rounds(pytestconfig: pytest.Config, sizes: Sizes) -> int:
    """The smaller number of planned rounds, because each program runs at several distances."""
    return pytestconfig.option.rounds or min(sizes.rounds)


def sides_of(ours: Program, theirs: Program, server: Server, sizes: Sizes, report: Report, round_trip: int) -> Sides:
    """Return both programs, or only ours if Redis is missing."""
    sides: Sides = {RQFAST: partial(ours.run, server, sizes)}
    if has_redis(report):
        sides[REDIS] = partial(on_redis, theirs, server, sizes, report, round_trip)
    return sides


@pytest.mark.parametrize("round_trip", CALLS, ids="at_{}ms".format)
def test_rates(comparison: Comparison, server: Server, sizes: Sizes, report: Report, round_trip: int) -> None:
    many = Program(single.publish_many, 100_000, groups=GROUPS)
    tasks = Program(single.publish_in_tasks, TASKS * CALLS[round_trip], {"tasks": TASKS}, GROUPS)
    worker = Program(distance.consume_backlog, 30_000, {"seconds": 0, "is_plain": False}, GROUPS)
    for title, ours, theirs in (
        ("`publish_many`", many, replace(many, function=streams.consume_after_pipelines)),
        (f"`await publish` in {TASKS} tasks", tasks, replace(tasks, function=streams.consume_after_tasks)),
        ("the README's worker", worker, replace(worker, function=streams.consume_backlog, options={})),
    ):
        with comparison.of(sides_of(ours, theirs, server, sizes, report, round_trip)):
            comparison.add("distance", title, RQFAST, REDIS, REDIS, stands_alone=True)


@pytest.mark.parametrize("round_trip", [0, 20], ids="at_{}ms".format)
def test_delays(comparison: Comparison, server: Server, sizes: Sizes, report: Report, round_trip: int) -> None:
    for rate in (200, 2000):
        # In the first second the load is not yet steady, because the worker was idle.
        skip = sizes.scaled(rate * LIVE_SECONDS) // LIVE_SECONDS
        ours = Program(live.consume_live, rate * LIVE_SECONDS, {"rate": rate, "skip": skip}, GROUPS)
        theirs = replace(ours, function=streams.consume_live)
        with comparison.of(sides_of(ours, theirs, server, sizes, report, round_trip)):
            for figure in (MEDIAN, TAIL):
                comparison.add("live", f"{rate:,} a second", RQFAST, REDIS, REDIS, figure=figure, stands_alone=True)
