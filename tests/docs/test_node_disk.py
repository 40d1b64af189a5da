"""What the manual recommends for the disk of a node is safe for a queue: the flags, and the repair of a slow node."""

import json
import os
import shlex
import shutil
import subprocess

import pytest

import rqfast
from tests.docs.pages import blocks
from tests.support.cluster import Cluster, wait_until
from tests.support.command import call
from tests.support.large_events import incompressible

pytest.importorskip("typer")

# The queue stores the rowids of groups, and orders by them.
ROWIDS = "SELECT rowid,group_id FROM rqfast_5_groups WHERE group_id<>'other' ORDER BY 1"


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
        # Since rqlite v10.11.0, each VACUUM is an entry of the log, and makes the comparison start again.
        assert call("verify", cluster.url, "--wait", "60").ok


def bloat(cluster):
    """Leave the log of each node with many free pages, as an import with 0.4.0 does."""
    with rqfast.connect(cluster.url, timeout=60, trim_log=False) as queue:
        queue.publish_many((f"customer-{number % 7}", number) for number in range(100))
        event = incompressible(100_000)
        for _ in range(28):
            queue.publish_many(("import", event) for _ in range(100))
            queue.purge("import")
        cluster.wait_applied()
        assert verify(cluster)["warnings"] == []
        queue.publish("customer-0", 100)
    cluster.wait_applied()
    for node in cluster.nodes:
        assert node.request("POST", "/snapshot?trailing_logs=1")[0] == 200


def verify(cluster):
    ran = call("verify", cluster.url, "--json")
    assert ran.ok
    return json.loads(ran.out)


def move_folder_away(node):
    node.terminate()
    (node.folder / "data").rename(node.folder / "old")


def check_repaired(cluster, node):
    assert node.raft()["log_size"] < 50_000_000
    with rqfast.connect(cluster.url, timeout=60) as queue:
        assert [message.event for message in queue.peek("customer-0", limit=100)] == [*range(0, 100, 7), 100]
        assert queue.stats().messages == 101


# A node's own snapshot would leave nothing new for that of the test.
FLAGS = ["-raft-snap-int", "1h", "-raft-leader-lease-timeout", "1s"]


@pytest.mark.slow
@pytest.mark.cluster
@pytest.mark.skipif(not shutil.which("curl"), reason="the manual uses curl")
def test_a_slow_single_node_is_repaired(tmp_path, monkeypatch):
    def run(title):
        [block] = [block for block in blocks("docs/operating/troubleshooting.md") if block.title == title]
        for line in block.text.replace("http://localhost:4001", cluster.url).splitlines():
            program, *arguments = shlex.split(line.removeprefix("$ "))
            if program == "rqfast":
                assert call(*arguments).ok
            else:
                subprocess.run([program, *arguments], env=os.environ | {"no_proxy": "*"}, check=True, timeout=60)

    monkeypatch.chdir(tmp_path)
    with Cluster(1, args=FLAGS) as cluster:
        bloat(cluster)
        ran = call("verify", cluster.url)
        assert ran.ok and "Warning: node 1 is slow" in ran.out and "/boot" in ran.out
        [node] = cluster.nodes
        run("back up a slow node")
        move_folder_away(node)
        node.restart()
        run("load it into the new node")
        node.kill()
        node.restart()
        assert verify(cluster)["warnings"] == []
        check_repaired(cluster, node)


@pytest.mark.slow
@pytest.mark.cluster("three nodes")
def test_slow_nodes_of_a_cluster_are_repaired():
    with Cluster(3, args=FLAGS) as cluster:
        bloat(cluster)
        for left, node in zip((3, 2, 1), [*cluster.followers(), cluster.leader()], strict=True):
            warnings = verify(cluster)["warnings"]
            assert len(warnings) == left and all("-join" in warning for warning in warnings)
            move_folder_away(node)
            node.args += ["-join", f"127.0.0.1:{cluster.leader().raft_port}"]
            node.restart()
            cluster.wait_applied()
            check_repaired(cluster, node)
        assert verify(cluster)["warnings"] == []
