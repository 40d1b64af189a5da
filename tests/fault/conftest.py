"""Queues behind fault proxies."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.fault.queues import FaultyQueue, ReusedQueue, faulty_queue, repair
from tests.fault.recorded import Crew
from tests.support.cluster import Cluster
from tests.support.devserver import DevCluster, DevServer


@pytest.fixture(scope="module")
def reused_queues() -> dict[Cluster, ReusedQueue]:
    """With this fixture, `q` and `one` exist before they are opened. They are as empty as new queues."""
    return {}


def reused_on(cluster: Cluster, request: pytest.FixtureRequest) -> ReusedQueue | None:
    """Return the module's queue on this cluster, if the test uses `reused_queues`."""
    if "reused_queues" not in request.fixturenames:
        return None
    queues: dict[Cluster, ReusedQueue] = request.getfixturevalue("reused_queues")
    if cluster not in queues:
        queues[cluster] = ReusedQueue(cluster)
    return queues[cluster]


@pytest.fixture(
    params=[
        pytest.param((engine, colour), id=f"{engine}-{colour}", marks=pytest.mark.cluster(engine))
        for engine in ("one node", "three nodes")
        for colour in ("sync", "async")
    ]
)
def q(request: pytest.FixtureRequest) -> Iterator[FaultyQueue]:
    """A queue behind proxies on the shared servers, for network faults only."""
    engine, colour = request.param
    cluster = request.getfixturevalue(engine.replace(" ", "_"))
    with faulty_queue(engine, colour, cluster, reused_on(cluster, request)) as q:
        yield q


@pytest.fixture
def one(request: pytest.FixtureRequest, one_node: Cluster) -> Iterator[FaultyQueue]:
    """The same on one node, async only, for tests that do not depend on the backend."""
    with faulty_queue("one node", "async", one_node, reused_on(one_node, request)) as q:
        yield q


@pytest.fixture
def three_nodes_q(three_nodes: Cluster) -> Iterator[FaultyQueue]:
    """The same on three nodes."""
    with faulty_queue("three nodes", "async", three_nodes) as q:
        yield q


# -- nodes that tests may kill -----------------------------------------------------------------------------


@pytest.fixture(scope="module")
def mortal_nodes() -> Iterator[Cluster]:
    """Three nodes that tests may kill and pause. Each user repairs them first."""
    with Cluster(3) as cluster:
        yield cluster


@pytest.fixture(scope="session")
def mortal_node() -> Iterator[Cluster]:
    """One such node."""
    with Cluster(1) as cluster:
        yield cluster


@pytest.fixture
def mortal(mortal_nodes: Cluster) -> Iterator[FaultyQueue]:
    """A queue on three nodes that the test may kill."""
    repair(mortal_nodes)
    with faulty_queue("three nodes", "async", mortal_nodes) as q:
        yield q
        repair(mortal_nodes)


@pytest.fixture
def alone(mortal_node: Cluster) -> Iterator[FaultyQueue]:
    """A queue on one node that the test may kill."""
    repair(mortal_node)
    with faulty_queue("one node", "async", mortal_node) as q:
        yield q
        repair(mortal_node)


# -- all backends and load ---------------------------------------------------------------------------------

EACH_ENGINE = [
    pytest.param("dev server"),
    pytest.param("one node", marks=pytest.mark.cluster("one node")),
    pytest.param("three nodes", marks=pytest.mark.cluster("three nodes")),
]


@pytest.fixture(params=EACH_ENGINE)
def any_q(request: pytest.FixtureRequest) -> Iterator[FaultyQueue]:
    """A queue behind proxies on each HTTP backend. Some are async, others sync."""
    engine = request.param
    if engine == "dev server":
        server: DevServer = request.getfixturevalue("dev_server")
        cluster: Cluster | DevCluster = DevCluster(server)
    else:
        cluster = request.getfixturevalue(engine.replace(" ", "_"))
    with faulty_queue(engine, "sync" if engine == "one node" else "async", cluster) as q:
        yield q


@pytest.fixture(params=EACH_ENGINE[:2])
def blocking(request: pytest.FixtureRequest) -> Iterator[FaultyQueue]:
    """A queue with blocking transports, behind the proxy of a single server."""
    engine = request.param
    server = request.getfixturevalue(engine.replace(" ", "_"))
    with faulty_queue(engine, "sync", DevCluster(server) if engine == "dev server" else server) as q:
        yield q


@pytest.fixture
def crew(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Crew:
    """A load whose history is checked.

    The checker measures leases in real time, so the queue must use real time too. The clock of `within` falls behind
    on a busy machine and catches up at the end of its block. That would shorten the leases that began in the block.
    """
    monkeypatch.setattr("rqfast.backends.clock.time", SimpleNamespace(**vars(time)))
    return Crew(tmp_path / "crew")
