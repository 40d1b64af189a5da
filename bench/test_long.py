"""A long import, its worker, and single calls on the nodes that carried both.

Short rounds end before a node's first snapshot, and while the tables are small. So the README's rates come from here.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import chain, pairwise
from operator import itemgetter
from typing import Any

import pytest

import rqfast
from rqfast.sql import Statements
from tests.support.cluster import Cluster, wait_until

from .harness.compare import PER_SECOND
from .harness.installed_peers import available, has_redis
from .harness.launch import Program
from .harness.measure import Cost
from .harness.report import Report, Row
from .harness.rounds import Pair, schedule
from .harness.servers import CurrentServer, Server, running
from .harness.sizes import QUICK, Sizes
from .harness.workload import Work, check_worked
from .ordinary import MANY, WORKER
from .peers.redis_streams import RedisStreams
from .programs import long, streams
from .reference import Event
from .sides import lone

pytestmark = [pytest.mark.timeout(1800)]
ON_FILES_TOO = True

GROUPS = 1000
# The chart has the rates of this many equal parts of an import.
PARTS = 12
# The check reads this many messages at a time.
PAGE = 100_000
# With its default flags, a node keeps this many requests in its log after a snapshot.
KEPT_REQUESTS = 10_240
USED, NEW = "used nodes", "new nodes"
LONE_MESSAGES, LONE_ROUNDS, LONE_GOAL = 30, 8, 0.7
MAX_LOG_MB = 300


def test_import_and_worker(
    server: Server, current_server: CurrentServer, report: Report, sizes: Sizes, pytestconfig: pytest.Config
) -> None:
    options = {"seconds": sizes.long}
    imported, _ = Program(long.publish_many, 0, options).launch(server, 0, GROUPS)
    worked, done = Program(long.consume_in_worker, 0, options).launch(server, 0, GROUPS)
    # On a busy machine, the tiny import of --quick can be too small for its worker.
    assert worked.seconds >= sizes.long or sizes is QUICK, "the worker ran out of messages"
    # In each group, the stored messages must continue where the worker has stopped.
    check_worked(server, None, Work(imported.messages, GROUPS), chain(done, stored(server)), left=None)
    for what, cost in ((MANY, imported), (WORKER, worked)):
        report.add(row_of(server.name, what, cost, sizes.long))
    if server.nodes and isinstance(cluster := server.database, Cluster):
        push_out_of_the_log(server, cluster, sizes.scaled(KEPT_REQUESTS))
        with running(server.nodes, delays=current_server.delays) as new:
            rounds = pytestconfig.option.rounds or max(2, round(LONE_ROUNDS * sizes.factor))
            compare_single_calls(server, new, report, rounds)
        size = max((node.folder / "data" / "raft.db").stat().st_size for node in cluster.nodes) / 1e6
        report.add(Row("used", server.name, "the largest `raft.db`", "", "MB", [size], [], MAX_LOG_MB, at_most=True))


@pytest.mark.only(0)
def test_import_into_redis(server: Server, report: Report, sizes: Sizes) -> None:
    if not has_redis(report):
        pytest.skip("Redis is not installed: pip install '.[peers]'")
    with ExitStack() as stack:
        [address] = available(stack, report, (RedisStreams,)).values()
        program = Program(streams.publish_in_pipelines, 0, {"url": f"redis://{address}", "seconds": sizes.long})
        cost, _ = program.launch(server, 0, GROUPS)
    report.add(row_of(RedisStreams.name, MANY, cost, sizes.long))


def row_of(place: str, what: str, cost: Cost, seconds: float) -> Row:
    """Return the rate of a whole run. An import also has the rates of its parts."""
    extra = {"seconds": seconds, "messages": cost.messages, "rates": rates_over_time(cost) if cost.progress else []}
    return Row("long", place, what, "", PER_SECOND, [cost.rate], [], None, extra=extra)


def rates_over_time(cost: Cost) -> list[float]:
    """Return the rate in each part of the time. The messages of a reply are spread over the time since the last one."""
    points = [(0.0, 0), *cost.progress, (cost.seconds, cost.messages)]

    def count_at(moment: float) -> float:
        after = bisect_left(points, moment, 1, len(points) - 1, key=itemgetter(0))
        (start, low), (end, high) = points[after - 1 : after + 1]
        return low + (high - low) * (moment - start) / (end - start)

    step = cost.seconds / PARTS
    return [(high - low) / step for low, high in pairwise(count_at(part * step) for part in range(PARTS + 1))]


def stored(server: Server) -> Iterator[tuple[str, int]]:
    """Yield the group and number of each message in the default queue, in the order of publishing."""
    table, last = Statements(None).names["messages"], 0
    select = f"SELECT seq, group_id, event->>'number' FROM \"{table}\" WHERE seq>? ORDER BY seq LIMIT {PAGE}"
    while page := server.query(select, last):
        yield from ((group, number) for _, group, number in page)
        last = page[-1][0]


def connect(server: Server) -> Any:
    """Open a second queue, as another user of the nodes would."""
    return rqfast.connect(server.url, queue="other", decode=Event.model_validate_json)


def push_out_of_the_log(server: Server, cluster: Cluster, requests: int) -> None:
    """Make single calls, and then a snapshot on each node. Only then does an import slow a node down.

    Each commit of a node's log also writes the list of its free pages, which an old import makes long.
    See `Tx.Commit` in bbolt's tx.go, and `New` in store/log/log.go of rqlite v10.2.7.
    """
    goal = cluster.raft_entries() + requests
    with connect(server) as queue:
        while cluster.raft_entries() < goal:
            lone.rates_of(queue, LONE_MESSAGES)

    def have_snapshots() -> bool:
        late = [node for node in cluster.nodes if int(node.raft()["last_snapshot_index"]) < goal]
        for node in late:
            node.request("POST", "/snapshot")
        return not late

    wait_until("a snapshot on each node", have_snapshots, timeout=300, every=0.2)


def compare_single_calls(used: Server, new: Server, report: Report, rounds: int) -> None:
    """Add the rates of single calls on both clusters, which take turns."""
    pairs = {work: Pair(USED, NEW, itemgetter(work)) for work in (lone.PUBLISH, lone.CLAIM_AND_ACK)}
    rates: dict[str, list[dict[str, float]]] = {USED: [], NEW: []}
    with connect(used) as on_used, connect(new) as on_new:
        for side in schedule.turns(rounds, rates, list(pairs.values())):
            rates[side].append(lone.rates_of(on_used if side == USED else on_new, LONE_MESSAGES))
    for work, pair in pairs.items():
        ours, theirs = map(list, pair.ratio(rates))
        report.add(Row("used", used.name, f"{work}, one call at a time", NEW, PER_SECOND, ours, theirs, LONE_GOAL))
