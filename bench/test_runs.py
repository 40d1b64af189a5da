"""Compare runs of 100 with single claims, for one busy group on one rqlited, by hand and in a worker."""

from __future__ import annotations

import time
import uuid
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from rqfast import connect
from tests.support.cluster import NO_SERVER, Cluster, find_rqlited

from .harness.compare import PER_SECOND, RQFAST, add_rates, rounds_of
from .harness.measure import Cost
from .harness.report import Report, Row
from .harness.rounds import Pair, schedule
from .harness.servers import Server
from .harness.sizes import Sizes
from .harness.workload import Work, fill, queue_on
from .sides import subscribed

LIMIT = 100
ROUNDS = 5
# Messages handled per round. BEHIND more stay in the queue.
SINGLE = 500
RUNS = 20_000
BEHIND = 5_000
WITHOUT = "without `run=`"

Side = Callable[[Any, int], list[Any]]


def single_then(view: Any, count: int) -> list[Any]:
    """Claim, then acknowledge."""
    done = []
    while len(done) < count:
        lease = view.claim("w")
        view.ack(lease)
        done.append(lease.event["number"])
    return done


def single_with(view: Any, count: int) -> list[Any]:
    """Acknowledge in the commit of the next claim."""
    done = []
    lease = view.claim("w")
    while len(done) < count:
        done.append(lease.event["number"])
        lease = view.claim("w", ack=lease)
    return done


def run_then(view: Any, count: int) -> list[Any]:
    """Claim a run, then acknowledge it as a list."""
    done = []
    while len(done) < count:
        run = view.claim_run("w", 30, LIMIT)
        assert view.ack_many(run) == []
        done += [lease.event["number"] for lease in run]
    return done


def run_with(view: Any, count: int) -> list[Any]:
    """Acknowledge in the commit of the next run."""
    done = []
    run = view.claim_run("w", 30, LIMIT)
    while len(done) < count:
        done += [lease.event["number"] for lease in run]
        run = view.claim_run("w", 30, LIMIT, ack=run)
    return done


SIDES: dict[str, tuple[Side, int]] = {
    "claim, then ack": (single_then, SINGLE),
    "claim with the last ack": (single_with, SINGLE),
    "claim_run, then ack_many": (run_then, RUNS),
    "claim_run with the last acks": (run_with, RUNS),
}


@pytest.fixture(scope="module")
def node() -> Iterator[Cluster]:
    """One rqlited."""
    if find_rqlited() is None:
        pytest.skip(NO_SERVER)
    with Cluster(1) as cluster:
        yield cluster


def rate(cluster: Cluster, side: Side, count: int) -> tuple[float, float]:
    """Return messages per second and Raft entries per message. Check the order."""
    with connect(cluster.url, queue=f"q{uuid.uuid4().hex[:12]}") as view:
        view.publish_many(Work(count + BEHIND, 1).rows())
        entries, start = cluster.raft_entries(), time.perf_counter()
        done = side(view, count)
        seconds = time.perf_counter() - start
        assert done == list(range(len(done))) and len(done) >= count
        return len(done) / seconds, (cluster.raft_entries() - entries) / len(done)


@pytest.mark.timeout(600)
@pytest.mark.full
def test_one_hot_group(report: Report, node: Cluster) -> None:
    found: dict[str, list[tuple[float, float]]] = {name: [] for name in SIDES}
    names = list(SIDES)
    pairs = [Pair(run, single, lambda result: result[0]) for single, run in (names[::2], names[1::2])]
    for name in schedule.turns(ROUNDS, found, pairs):
        found[name].append(rate(node, *SIDES[name]))
    rates = {name: [one for one, _ in results] for name, results in found.items()}
    for name, results in found.items():
        report.data[name] = {
            "messages a second": [round(one) for one, _ in results],
            "Raft entries a message": round(results[-1][1], 3),
        }
    for run, single, _ in pairs:
        report.add(Row("runs", "1 node", run, single, PER_SECOND, rates[run], rates[single], None))


@pytest.mark.timeout(600)
@pytest.mark.full(3)
def test_worker(server: Server, report: Report, sizes: Sizes, rounds: int) -> None:
    """Compare a worker with `run=` with one that claims each message alone."""

    def work_off(messages: int, run: int | None) -> Cost:
        work = Work(messages, 1)
        with queue_on(server) as queue:
            fill(server, queue, work)
            return subscribed.work_off(server, queue, work, 1, run_limit=run)

    costs = rounds_of(
        rounds,
        {WITHOUT: lambda: work_off(sizes.worked_alone, None), RQFAST: lambda: work_off(sizes.scaled(8000), LIMIT)},
    )
    add_rates(report, "runs", server, f"a worker with `run={LIMIT}`, one group", costs, {WITHOUT: 20})
