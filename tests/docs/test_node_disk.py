"""The flags of rqlite that docs/reference/storage.md recommends for the disk are safe for a queue."""

import pytest

import rqfast
from tests.docs.pages import blocks
from tests.support.cluster import Cluster, wait_until
from tests.support.command import call

pytest.importorskip("typer")

# The queue stores the rowids of groups, and orders by them.
ROWIDS = "SELECT rowid,group_id FROM groups WHERE group_id<>'other' ORDER BY 1"


@pytest.mark.cluster("three nodes")
def test_a_short_log_and_vacuum_keep_the_nodes_equal() -> None:
    [flags] = [
        block.text.split() for block in blocks("docs/reference/storage.md") if block.title == "flags for a small disk"
    ]
    args = [*flags, "-auto-vacuum-int", "1s", "-raft-leader-lease-timeout", "1s"]
    with Cluster(3, args=args) as cluster, rqfast.connect(cluster.url, timeout=60) as queue:
        queue.publish_many((f"customer-{number}", "x" * 10_000) for number in range(300))
        for _ in range(290):
            queue.ack(queue.claim())
        groups = cluster.query(ROWIDS)
        late = cluster.followers()[0]
        late.terminate()
        missed = cluster.raft_entries()
        for number in range(1400):
            queue.publish("other", number)

        def has_dropped_the_entries() -> bool:
            queue.publish("other", "x" * 10)
            return int(cluster.leader().raft()["last_snapshot_index"]) > missed + 1300

        wait_until("a snapshot", has_dropped_the_entries, 60, every=0)
        late.restart()
        cluster.wait_applied()
        assert "database vacuumed" in cluster.leader().log.read_text()
        assert cluster.query(ROWIDS) == groups
        assert call("verify", cluster.url).ok
