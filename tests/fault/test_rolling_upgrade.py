"""The servers of a cluster are upgraded to the next version, one by one, under load.

The new binary is RQFAST_RQLITED_NEXT, else `rqlited-next` on PATH.
"""

from __future__ import annotations

import asyncio
import filecmp
import os
import shutil
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from rqfast.arguments.database_url import parse_database_url
from rqfast.verify.report import OK
from rqfast.verify.run import verify
from tests.fault.recorded import Crew
from tests.support.cluster import Cluster, Node, find_rqlited
from tests.support.databases import ClusterDatabase
from tests.support.views import QueueUnderTest, queue_name

pytestmark = pytest.mark.cluster
NEXT = shutil.which(os.environ.get("RQFAST_RQLITED_NEXT") or "rqlited-next")


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    """Three nodes of the version that all other tests use."""
    if NEXT is None:
        pytest.skip("no second rqlited to upgrade to: name it in RQFAST_RQLITED_NEXT or put rqlited-next on PATH")
    if filecmp.cmp(NEXT, find_rqlited(), shallow=False):
        pytest.skip("the tests already use the next rqlited: name an older one in RQFAST_RQLITED")
    with Cluster(3) as cluster:
        yield cluster


def version(node: Node) -> str:
    """Return the node's SQLite version. It differs between the servers."""
    return str(node.request("POST", "/db/query?level=none", b'["SELECT sqlite_version()"]')[1])


def check_agree(cluster: Cluster) -> None:
    cluster.wait_applied()
    report = asyncio.run(verify(parse_database_url(cluster.url)))
    assert (report.status, report.findings, report.untold) == (OK, [], [])
    assert len(report.nodes) == 3 and len(report.tables) > 5


@pytest.mark.parametrize("leader_first", [True, False], ids=["leader first", "leader last"])
def test_nodes_are_upgraded_one_by_one_under_load(cluster: Cluster, tmp_path: Path, leader_first: bool) -> None:
    """No call fails. After each upgrade, all nodes have equal tables."""
    assert NEXT is not None
    q = QueueUnderTest("three nodes", "async", ClusterDatabase(cluster), queue_name())
    keep = q.open(timeout=30, queue=f"{q.queue}keep")
    keep.publish_many((f"g{n % 50}", {"n": n}) for n in range(500))
    lease = keep.claim("w", 600)
    assert lease is not None
    before = version(cluster.nodes[0])
    leader = cluster.leader()
    for node in sorted(cluster.nodes, key=lambda node: (node is leader) != leader_first):
        crew = Crew(tmp_path / node.node_id)
        # Each load reuses the dedup ids, so it needs its own queue.
        open_view = partial(q.open, timeout=30, queue=f"{q.queue}{node.node_id}")
        crew.start(open_view)
        crew.wait_done(20)
        node.terminate()
        node.binary = NEXT
        node.restart()
        keep.publish("after", node.node_id)
        crew.wait_done(20)
        crew.finish(open_view())
        assert crew.unsure() == []
        check_agree(cluster)
    assert {version(node) for node in cluster.nodes}.isdisjoint({before}), "no node was upgraded"
    keep.ack(lease)
    assert keep.stats().messages == 502
    cluster.leader().terminate()
    cluster.wait_leader()
    keep.publish("after", "the leader")
    assert keep.stats().messages == 503
    for node in cluster.nodes:
        if not node.running:
            node.restart()
    check_agree(cluster)
    q.close()
