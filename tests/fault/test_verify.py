"""`rqfast verify` on nodes that differ, are down, hang or lag behind."""

from __future__ import annotations

import asyncio
import sqlite3
import threading
from collections.abc import Iterator
from contextlib import closing

import pytest

import rqfast
from rqfast.arguments.database_url import parse_database_url
from rqfast.sql.objects import REQUIRED
from rqfast.verify.report import DISAGREE, OK, UNKNOWN, Report
from rqfast.verify.run import verify
from tests.moving.stored.write import fill
from tests.support.cluster import Cluster, Node, wait_until

pytestmark = pytest.mark.cluster


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    """A separate cluster with messages in two queues."""
    with Cluster(3) as cluster:
        for queue in (None, "orders"):
            with rqfast.connect(cluster.url, queue=queue) as transport:
                transport.publish_many((f"g{n % 7}", {"n": n}) for n in range(2500))
                for lease in transport.claim_many("w", 60, 5):
                    transport.dead_letter(lease, "broken")
        cluster.wait_applied()
        yield cluster


def look(cluster: Cluster, *, wait: float = 10) -> Report:
    return asyncio.run(verify(parse_database_url(cluster.url), wait=wait))


def write_into(node: Node, *statements: str) -> None:
    """Write to one node's file, not the log."""
    with closing(sqlite3.connect(node.folder / "data" / "db.sqlite", timeout=10, isolation_level=None)) as file:
        for statement in statements:
            file.execute(statement)


def differences(report: Report) -> dict[str, str]:
    return {table.table: table.difference for table in report.tables if table.difference}


def test_nodes_that_hold_the_same(cluster: Cluster) -> None:
    report = look(cluster)
    assert (report.status, report.findings, report.untold) == (OK, [], [])
    assert report.queues == ["", "orders"]
    assert [len(set(table.sums.values())) for table in report.tables] == [1] * len(report.tables)
    [messages] = [table for table in report.tables if table.table == "rqfast_5_messages"]
    assert set(messages.rows.values()) == {2495} and len(messages.rows) == 3
    again = look(cluster)
    assert [table.sums for table in again.tables] == [table.sums for table in report.tables]


def test_the_first_row_that_differs_is_named(cluster: Cluster) -> None:
    one, two = cluster.followers()
    others = ", ".join(node.node_id for node in cluster.nodes if node is not one)
    write_into(
        one,
        "DELETE FROM rqfast_5_messages WHERE seq IN (1777,1900)",
        "UPDATE rqfast_5_orders_groups SET turn=turn+1,ready_at=1 WHERE group_id='g3'",
        "INSERT INTO rqfast_5_orders_dedup(id,seq,until) VALUES('x',1,1)",
        "DROP INDEX rqfast_5_g_running",
    )
    write_into(two, "DROP TABLE rqfast_5_orders_dead")
    report = look(cluster)
    assert report.status == DISAGREE
    found = differences(report)
    assert found["rqfast_5_messages"] == f"seq 1777: missing on node {one.node_id}, exists on nodes {others}"
    assert found["rqfast_5_places"].startswith("group_id 'g2': ") and f"node {one.node_id}" in found["rqfast_5_places"]
    assert found["rqfast_5_orders_groups"].startswith("group_id 'g3': ready_at, turn differs between ")
    assert f"node {one.node_id}" in found["rqfast_5_orders_groups"]
    assert found["rqfast_5_orders_dedup"].startswith("id 'x': missing on nodes ")
    assert (
        "rqfast_5_g_running" in found["indexes, views, triggers"]
        or "rqfast_5_orders_dead" in found["indexes, views, triggers"]
    )
    assert f"node {two.node_id}: no such table" in found["rqfast_5_orders_dead"]
    assert found.keys() == {
        "rqfast_5_messages", "rqfast_5_places", "rqfast_5_orders_groups", "rqfast_5_orders_dedup",
        "rqfast_5_orders_dead", "indexes, views, triggers",
    }  # fmt: skip


def test_a_node_that_is_away_is_named(cluster: Cluster) -> None:
    gone = cluster.followers()[0]
    gone.kill()
    report = look(cluster)
    assert report.status == UNKNOWN
    [untold] = report.untold
    assert untold.startswith(f"node {gone.node_id}: ") and ": down (" in untold
    assert differences(report) == {} and all(len(table.rows) == 2 for table in report.tables)
    write_into(cluster.followers()[1], "DELETE FROM rqfast_5_messages WHERE seq=9")
    assert look(cluster).status == DISAGREE, "what is known to be wrong outweighs what is not known"


def test_a_node_that_hangs_is_named(cluster: Cluster) -> None:
    hung = cluster.followers()[0]
    hung.pause()
    try:
        report = look(cluster)
    finally:
        hung.resume()
    assert report.status == UNKNOWN
    assert [untold.partition(":")[0] for untold in report.untold] == [f"node {hung.node_id}"]


def test_a_node_that_comes_back_has_the_same(cluster: Cluster) -> None:
    """The node starts from a snapshot and has stored no entry since."""
    node = cluster.followers()[0]
    assert node.request("POST", "/snapshot")[0] == 200
    node.kill()
    cluster.query("SELECT 1", level="strong")
    node.restart()
    cluster.wait_applied()
    leader = cluster.leader()
    leader.terminate()
    leader.restart()
    cluster.wait_leader()
    report = look(cluster, wait=20)
    assert (report.status, report.untold, differences(report)) == (OK, [], {})


def test_while_all_moves_it_cannot_be_told(cluster: Cluster) -> None:
    stop = threading.Event()

    def publish() -> None:
        with rqfast.connect(cluster.url, queue="orders") as transport:
            while not stop.is_set():
                transport.publish("g1", 1)

    thread = threading.Thread(target=publish)
    thread.start()
    try:
        entries = cluster.raft_entries()
        wait_until("the publisher's first entries", lambda: cluster.raft_entries() > entries + 10)
        report = look(cluster, wait=0.5)
    finally:
        stop.set()
        thread.join(30)
    assert (report.status, report.findings, report.tables) == (UNKNOWN, [], [])
    [untold] = report.untold
    assert "busy" in untold and all(f"node {node.node_id} applied " in untold for node in cluster.nodes)
    assert look(cluster).status == OK


def test_a_cluster_with_passwords() -> None:
    with Cluster(1, auth=("user", "p@ss:/%w")) as cluster:
        rqfast.connect(cluster.url).close()
        report = look(cluster)
        assert report.status == OK and "p@ss" not in repr(report) and "p%40ss" not in repr(report)
        with pytest.raises(rqfast.ConfigError) as caught:
            asyncio.run(verify(parse_database_url(cluster.url.replace("%25w", "wrong"))))
        assert "wrong" not in str(caught.value)


def test_without_a_leader_it_cannot_be_told(cluster: Cluster) -> None:
    for node in cluster.followers():
        node.kill()
    with pytest.raises(rqfast.Unavailable):
        asyncio.run(verify(parse_database_url(cluster.url), wait=2))


def test_a_difference_in_any_table_or_trigger_is_found(cluster: Cluster) -> None:
    with rqfast.connect(cluster.url, queue="all") as transport:
        fill(transport)
        transport.publish_many([("imported", 1)], resume="import")
    cluster.execute("INSERT INTO rqfast_5_all_workers VALUES('w',1,1,'{}')")
    cluster.execute("INSERT INTO rqfast_5_all_crashed VALUES('jobs/1',0,1,0,1)")
    cluster.execute("INSERT INTO rqfast_5_all_replayed VALUES(1,9e9,9e9,NULL)")
    cluster.execute("INSERT INTO rqfast_5_all_reports VALUES('digest',1,9e9,'[]')")
    cluster.wait_applied()
    assert look(cluster).status == OK
    follower = cluster.followers()[0]
    write_into(follower, "DROP TRIGGER rqfast_5_all_history_add")
    tables = [f"rqfast_5_all_{one.name}" for one in REQUIRED if one.kind == "table"]
    write_into(follower, *(f"DELETE FROM {table}" for table in tables))
    assert differences(look(cluster)).keys() == {*tables, "indexes, views, triggers"}
