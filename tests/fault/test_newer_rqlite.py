"""rqfast on nodes behind a proxy that imitates rqlite v10.11.2."""

import json

import pytest

import rqfast
from tests.support.cluster import Cluster
from tests.support.command import call
from tests.support.newer_rqlite import NewerRqlite
from tests.support.proxy import ProxiedCluster, Proxy

pytestmark = pytest.mark.cluster("one node")


@pytest.fixture(scope="module")
def cluster():
    with Cluster(1) as cluster:
        with rqfast.connect(cluster.url, timeout=60) as queue:
            queue.publish("g", 1)
        yield cluster


@pytest.fixture
def newer(cluster):
    with ProxiedCluster(cluster, kind=NewerRqlite) as proxied:
        yield proxied


def test_verify_skips_a_check_that_the_node_refuses(newer):
    ran = call("verify", newer.url).ok
    assert "Skipped: SQLite's integrity check on node 1, because its rqlite does not allow it." in ran.lines
    assert ran.lines[-1].startswith("Found no problem") and "damaged" not in ran.out and "restore" not in ran.out
    [report] = call("verify", newer.url, "--json").ok.json
    assert (report["result"], report["findings"], report["untold"], len(report["skipped"])) == ("agree", [], [], 1)
    assert newer.writes() == []


@pytest.mark.parametrize(
    ("result", "status", "line"),
    [
        ({"values": [["ok"]]}, 0, "Found no problem in"),
        ({"values": [["row 7 missing from index i"]]}, 1, "Problem: the database of node 1 is damaged: row 7"),
        ({"error": "database disk image is malformed"}, 1, "Problem: the database of node 1 is damaged"),
        ({"error": "database is locked"}, 2, "Not checked: the integrity of the database of node 1: database is"),
        ({"error": "no such collation sequence: mine"}, 2, "Not checked: the integrity of the database of node 1"),
    ],
)
def test_verify_advises_a_restore_only_for_damage(cluster, result, status, line):
    with Proxy("127.0.0.1", cluster.nodes[0].http_port) as proxy:
        proxy.answer(200, json.dumps({"results": [result]}).encode(), lambda sent: b"integrity_check" in sent.body)
        ran = call("verify", proxy.url)
    assert ran.status == status and line in ran.out
    assert ("restore" in ran.out, "Skipped" in ran.out) == (status == 1, False)


def test_calls_need_no_counts(newer):
    with rqfast.connect(newer.url, queue="counts", timeout=60) as queue:
        seqs = [queue.publish(f"g{n % 2}", n) for n in range(5)]
        seqs += queue.publish_many(("g0", "x" * 5000) for _ in range(5))
        seqs.append(queue.publish("g1", "once", dedup_id="a"))
        assert queue.publish("g1", "once", dedup_id="a") == seqs[-1]
        handled = []
        while lease := queue.claim():
            handled.append(lease.seq)
            queue.ack(lease)
    assert sorted(handled) == seqs == list(range(seqs[0], seqs[0] + 11))


def test_errors_with_a_second_field_keep_their_meaning(newer):
    [proxy] = newer.proxies
    with rqfast.connect(newer.url, queue="errors", timeout=60) as queue:
        # The node refuses the second copy of this request with an error.
        proxy.cut_after()
        seq = queue.publish("g", 1)
        assert b'"error_v2"' in b"".join(exchange.reply for exchange in newer.writes())
        assert [message.seq for message in queue.peek("g")] == [seq]
        lease = queue.claim()
        with pytest.raises(rqfast.StatementError, match="no such table: nope"):
            queue.ack(lease, with_statements=[["DELETE FROM nope"]])
        queue.ack(lease)
        assert queue.stats().messages == 0
