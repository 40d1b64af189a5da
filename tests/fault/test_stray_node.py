"""A node that lost its disk and forms its own cluster. No client mistakes it for the real one."""

from __future__ import annotations

import asyncio
import logging
import shutil
from collections.abc import Iterator

import pytest

import rqfast
from rqfast.arguments.database_url import parse_database_url
from rqfast.verify.report import OK
from rqfast.verify.run import verify
from tests.fault.queues import repair
from tests.support.cluster import Cluster, Node
from tests.support.ports import NOWHERE, closed_port
from tests.support.proxy import Proxy, contains
from tests.support.views import queue_name

pytestmark = pytest.mark.cluster


def address(*nodes: Node) -> str:
    return "http://" + ",".join(node.url.removeprefix("http://") for node in nodes)


def events(cluster: Cluster, queue: str) -> list[str]:
    """The messages of a queue, by seq."""
    return [row[0] for row in cluster.query(f"SELECT event FROM rqfast_5_{queue}_messages ORDER BY seq")]


def restart_empty(node: Node) -> None:
    """Start a node that has lost its disk, at its address and without -join."""
    node.kill()
    shutil.rmtree(node.folder / "data")
    node._join = []
    node.restart()


@pytest.fixture(scope="module")
def stray() -> Iterator[Node]:
    with Cluster(1) as cluster:
        yield cluster.nodes[0]


@pytest.fixture
def real(mortal_nodes: Cluster) -> Iterator[Cluster]:
    repair(mortal_nodes)
    yield mortal_nodes
    repair(mortal_nodes)


def tables(node: Node) -> bytes:
    """The tables in the node's own copy of the database."""
    return node.request("POST", "/db/query?level=none", b'["SELECT name FROM sqlite_master"]')[1]


@pytest.mark.parametrize("identity", ["known", "new"])
def test_a_new_client_uses_the_cluster_that_most_addresses_belong_to(
    real: Cluster, stray: Node, identity: str, caplog: pytest.LogCaptureFixture
) -> None:
    queue = queue_name()
    if identity == "known":
        rqfast.connect(real.url, queue=queue).close()
    else:
        real.execute("DROP TABLE IF EXISTS rqfast_database")
        real.wait_applied()
    before = tables(stray)
    with caplog.at_level(logging.WARNING, "rqfast"):
        for n in range(5):
            with rqfast.connect(address(stray, *real.nodes[:2]), queue=queue) as transport:
                transport.publish("g", n)
    assert events(real, queue) == [str(n) for n in range(5)]
    assert tables(stray) == before
    warnings = [record.getMessage() for record in caplog.records if "another database" in record.getMessage()]
    assert warnings and all(text.startswith(stray.url) for text in warnings), caplog.text


@pytest.mark.steady_clock
def test_without_a_majority_nothing_is_created(real: Cluster, stray: Node) -> None:
    queue, before = queue_name(), tables(stray)
    with pytest.raises(rqfast.Unavailable, match="no database has most of the 2 addresses") as caught:
        rqfast.connect(address(stray, real.nodes[0]), queue=queue, connect_retries=2)
    assert stray.url in str(caught.value) and real.nodes[0].url in str(caught.value)
    assert tables(stray) == before
    assert real.query("SELECT name FROM sqlite_master WHERE name=?", f"rqfast_5_{queue}_messages") == []


def test_addresses_that_do_not_answer_do_not_count(real: Cluster, stray: Node) -> None:
    """A client works if only one of its three addresses can be reached."""
    queue = queue_name()
    with rqfast.connect(
        f"{NOWHERE},127.0.0.1:{closed_port()}," + real.urls[0][len("http://") :], queue=queue
    ) as transport:
        transport.publish("g", 1)
    assert events(real, queue) == ["1"]


@pytest.mark.steady_clock
def test_a_stray_node_that_answers_alone_is_not_used(stray: Node) -> None:
    """The nodes of the real cluster are down, so the stray node is the only one that answers."""
    before = tables(stray)
    with pytest.raises(rqfast.Unavailable, match="no database has most of the 3 addresses"):
        rqfast.connect(f"{NOWHERE},127.0.0.1:{closed_port()},{stray.url[len('http://') :]}", connect_retries=2)
    assert tables(stray) == before


def test_verify_ignores_a_stray_node_with_the_id_of_a_member(real: Cluster, stray: Node) -> None:
    rqfast.connect(real.url, queue=queue_name()).close()
    real.wait_applied()
    report = asyncio.run(verify(parse_database_url(address(*real.nodes, stray))))
    assert (report.status, report.findings, report.untold) == (OK, [], [])


def test_an_open_client_stays_with_its_database_when_the_leader_dies(real: Cluster, stray: Node) -> None:
    queue = queue_name()
    with rqfast.connect(address(stray, *real.nodes), queue=queue) as transport:
        transport.publish("g", 0)
        # A client that knew only this address created the same queue on the stray node.
        rqfast.connect(stray.url, queue=queue).close()
        real.wait_leader().kill()
        for n in range(1, 20):
            transport.publish("g", n)
    assert events(real, queue) == [str(n) for n in range(20)]


def test_a_leader_restarts_empty_at_its_address() -> None:
    queue = queue_name()
    with Cluster(3) as cluster, rqfast.connect(cluster.url, queue=queue, timeout=30) as transport:
        transport.publish("g", 0)
        leader = cluster.wait_leader()
        restart_empty(leader)
        with rqfast.connect(cluster.url, queue=queue) as new:
            for n in range(1, 20):
                (new if n % 2 else transport).publish("g", n)
        cluster.nodes.remove(leader)
        try:
            assert events(cluster, queue) == [str(n) for n in range(20)]
        finally:
            cluster.nodes.append(leader)


@pytest.mark.steady_clock
def test_an_open_client_does_not_use_the_database_that_replaced_its_own() -> None:
    queue = queue_name()
    with Cluster(1) as cluster, rqfast.connect(cluster.url, queue=queue, timeout=1) as transport:
        transport.publish("g", "old")
        restart_empty(cluster.nodes[0])
        for step in (lambda: transport.publish("g", "lost"), transport.stats):
            with pytest.raises(rqfast.Unavailable, match="another database"):
                step()
        assert b"rqfast" not in tables(cluster.nodes[0])
        with rqfast.connect(cluster.url, queue=queue) as other:
            other.publish("g", "new")
        for step in (lambda: transport.publish("g", "lost"), lambda: transport.claim("w"), transport.stats):
            with pytest.raises(rqfast.Unavailable, match="another database"):
                step()
        assert events(cluster, queue) == ['"new"']


@pytest.fixture
def balancer(real: Cluster) -> Iterator[Proxy]:
    """A load balancer in front of the real cluster. Tests answer single requests as a stray node would."""
    with Proxy("127.0.0.1", real.wait_leader().http_port) as proxy:
        yield proxy


FROM_RQLITE = [("X-Rqlite-Version", "v8.43.4"), ("Content-Type", "application/json")]


def test_a_refusal_by_a_stray_node_behind_a_load_balancer_doubles_nothing(real: Cluster, balancer: Proxy) -> None:
    """The first copy of a publish arrives late. The second one reaches the stray node."""
    queue = queue_name()
    refusal = f'{{"results":[{{"error":"NOT NULL constraint failed: rqfast_5_{queue}_lane.n"}}]}}'.encode()
    with rqfast.connect(balancer.url, queue=queue, discover=False, timeout=20) as transport:
        transport.publish("g", 0)
        late = balancer.hold_request(contains("late"))
        balancer.answer(200, refusal, contains("late"), headers=FROM_RQLITE)
        transport.publish("g", "late")
        late.deliver()
        transport.publish("g", 1)
    assert events(real, queue) == ["0", '"late"', "1"]


def test_errors_of_a_stray_node_behind_a_load_balancer_are_not_raised(real: Cluster, balancer: Proxy) -> None:
    queue = queue_name()
    texts = (
        f"no such table: rqfast_5_{queue}_lane",
        "no such table: rqfast_database",
        "NOT NULL constraint failed: rqfast_database.id",
    )
    with rqfast.connect(balancer.url, queue=queue, discover=False, timeout=20) as transport:
        for text in texts:
            balancer.answer(200, f'{{"results":[{{"error":"{text}"}}]}}'.encode(), headers=FROM_RQLITE)
            transport.publish("g", text)
            balancer.answer(200, f'{{"results":[{{"error":"{text}"}}]}}'.encode(), lambda _: True, headers=FROM_RQLITE)
            assert transport.stats().messages == texts.index(text) + 1
    assert len(events(real, queue)) == len(texts)
