"""Large requests make rqfast cut the nodes' Raft logs, unless that could harm a node or is not wanted."""

import asyncio
import json
import logging
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import rqfast
from tests.support.cluster import Cluster, wait_until
from tests.support.command import call
from tests.support.hub import HubInThread
from tests.support.large_events import incompressible
from tests.support.newer_rqlite import NewerRqlite
from tests.support.proxy import Proxy, contains

pytestmark = [pytest.mark.cluster, pytest.mark.slow]

MB = 1_000_000
# A log is cut at 130 MB.
LARGE = 170
EVENT = incompressible(100_000)
# The nodes take no snapshots of their own, which would make the counts depend on the time.
FLAGS = ["-raft-snap-int", "1h"]


def connect(url, **options):
    return rqfast.connect(url, timeout=60, **options)


def send(queue, megabytes, event=EVENT):
    """Fill the log, and keep the database small."""
    for _ in range(megabytes // 10):
        assert len(queue.publish_many(("g", event) for _ in range(100))) == 100
        queue.purge(everything=True)


def used(node):
    raft = node.raft()
    return (raft["log_size"] - raft["bolt"]["FreeAlloc"]) / MB


def counter(node, name):
    return json.loads(node.request("GET", "/debug/vars")[1])["store"][name]


def snapshots(node):
    return counter(node, "num_user_snapshots") + counter(node, "num_user_snapshots_failed")


def wait_for_cut(node):
    wait_until("a cut", lambda: snapshots(node) and used(node) < 130)


def warnings(caplog):
    return [record.getMessage() for record in caplog.records if "Raft log" in record.getMessage()]


def is_cut(exchange):
    return exchange.path.startswith("/snapshot")


@pytest.fixture
def single():
    with Cluster(1, args=FLAGS) as cluster:
        yield cluster


@pytest.fixture
def node(single):
    return single.nodes[0]


@pytest.fixture
def three():
    with Cluster(3, args=[*FLAGS, "-raft-leader-lease-timeout", "1s"]) as cluster:
        yield cluster


@pytest.fixture
def proxy(node):
    with Proxy("127.0.0.1", node.http_port, remember=20) as proxy:
        yield proxy


def test_an_import_keeps_the_log_of_each_node_small(three, caplog):
    with connect(three.followers()[0].url) as queue:
        queue.publish("kept", 1)
        queue.publish_many(("g", EVENT) for _ in range(10 * LARGE))
        for node in three.nodes:
            wait_for_cut(node)
        assert queue.stats().messages == 10 * LARGE + 1
    three.wait_applied()
    assert [counter(node, "num_restores") for node in three.nodes] == [0, 0, 0]
    assert warnings(caplog) == []


@pytest.mark.parametrize("how", ["kill", "pause"])
@pytest.mark.normal_run("kill")
def test_the_logs_stay_while_a_node_is_away(three, how, caplog):
    away, other = three.followers()
    leader = three.leader()
    with connect(three.url) as queue:
        getattr(away, how)()
        send(queue, LARGE)
        assert (snapshots(leader), snapshots(other)) == (0, 0)
        away.restart() if how == "kill" else away.resume()
        three.wait_applied()
        wait_until("a cut", lambda: send(queue, 10) or all(map(snapshots, three.nodes)), 200)
    assert counter(away, "num_restores") == 0
    assert warnings(caplog) == []


def test_behind_a_proxy_that_hides_the_nodes_it_warns_once(three, caplog):
    with (
        Proxy("127.0.0.1", three.leader().http_port, remember=20) as proxy,
        connect(proxy.url, discover=False) as queue,
    ):
        send(queue, LARGE + 50)
    assert [snapshots(node) for node in three.nodes] == [0, 0, 0]
    [warning] = warnings(caplog)
    assert "only 1 of the 3 nodes" in warning and "Name each node in the URL" in warning


def test_a_single_node_may_advertise_another_database(node, proxy):
    with Cluster(1) as near, Proxy("127.0.0.1", near.nodes[0].http_port) as other:
        proxy.addresses = {f"127.0.0.1:{node.http_port}": f"127.0.0.1:{other.port}"}
        with connect(proxy.url) as queue:
            send(queue, LARGE)
            wait_for_cut(node)
        assert other.seen(is_cut) == []


def test_a_compressed_log_is_cut_by_its_real_size(node):
    with NewerRqlite("127.0.0.1", node.http_port, remember=20) as proxy, connect(proxy.url, discover=False) as queue:
        send(queue, LARGE, "x" * 100_000)
        assert used(node) < 30 and snapshots(node) == 0
        send(queue, LARGE)
        wait_for_cut(node)


def test_short_programs_cut_the_log_together(node):
    """None of them sends as much as a look at the log needs."""
    for _ in range(LARGE // 3):
        with connect(node.url) as queue:
            queue.publish_many(("g", EVENT) for _ in range(30))
    wait_for_cut(node)
    assert snapshots(node) == 1


def test_many_programs_at_once_cause_one_cut(node):
    def program(number):
        with connect(node.url, queue=f"q{number % 8}") as queue:
            queue.publish_many(("g", EVENT) for _ in range(130))

    with ThreadPoolExecutor(16) as pool:
        list(pool.map(program, range(16)))
    wait_for_cut(node)
    # The second one is due if the programs have sent 50 MB during the first.
    assert snapshots(node) <= 2


def test_a_huge_log_is_cut_only_if_it_still_grows(single, node):
    with connect(node.url, trim_log=False) as queue:
        send(queue, 320)
    # A backup of a node with a larger log has such a row.
    single.execute("INSERT INTO rqfast_5_lane(lane,n,at,base) SELECT 'trim-log',0,t,2e9 FROM rqfast_5_state")
    for _ in range(2):
        with connect(node.url) as queue:
            send(queue, 10)
        assert snapshots(node) == 0
    with connect(node.url) as queue:
        send(queue, 70)
        wait_for_cut(node)


def test_a_cut_waits_for_a_snapshot_that_a_node_has_begun(node, proxy):
    def is_busy_at_first(body):
        if not turn.hits or len(busy) == 3:
            return body
        assert snapshots(node) == 0
        busy.append(body)
        return json.dumps(json.loads(body) | {"snapshot_cas": {"owner": "snapshot"}}).encode()

    busy, turn = [], proxy.let_pass(contains("trim-log"))
    proxy.rewrite(is_busy_at_first, lambda exchange: exchange.path.startswith("/status"), count=None)
    with connect(proxy.url, discover=False) as queue:
        wait_until("a turn", lambda: send(queue, 10) or turn.hits, 200)
        wait_for_cut(node)
    assert len(busy) == 3


@pytest.mark.parametrize("reply", ["lost", "without rows"])
def test_a_client_that_does_not_learn_of_its_turn_leaves_the_cut_to_a_later_one(node, proxy, reply, caplog):
    if reply == "lost":
        turn = proxy.cut_after(contains("trim-log"))
    else:
        turn = proxy.rewrite(lambda body: b'{"results":[{"rows_affected":1}]}', contains("trim-log"))
    with connect(proxy.url, discover=False) as queue:
        wait_until("a turn", lambda: send(queue, 10) or turn.hits, 200)
    assert snapshots(node) == 0
    with connect(node.url) as queue:
        send(queue, 70)
        wait_for_cut(node)
    assert warnings(caplog) == []


def test_tasks_and_background_calls_count(node):
    async def main():
        async with rqfast.connect_async(node.url, timeout=60) as queue:
            for _ in range(LARGE // 10):
                await asyncio.gather(*(queue.publish(f"g{n}", EVENT) for n in range(50)))
                for _ in range(50):
                    await queue.publish_soon("g", EVENT)

    asyncio.run(main())
    wait_for_cut(node)


def test_the_requests_of_a_worker_count(node):
    with connect(node.url) as queue:
        queue.publish_many((f"g{n}", n) for n in range(10 * LARGE))
    worker = rqfast.Worker(node.url, timeout=60)

    @worker.subscriber(prefix="g", transactional=True)
    async def handle(event, ctx: rqfast.Context):
        ctx.publish(("results", EVENT))

    worker.run(burst=True)
    wait_for_cut(node)


@pytest.mark.parametrize("trim_log", [True, False])
def test_a_hub_cuts_the_log_unless_a_client_objects(node, trim_log):
    connect(node.url).close()
    with HubInThread(node.url) as hub, connect(node.url, hub=hub.address, trim_log=trim_log) as queue:
        # A hub takes no larger ones.
        event = incompressible(60_000)
        for _ in range(16 * LARGE):
            queue.publish("g", event)
        assert hub.hub.status()["requests"] > 15 * LARGE
    if trim_log:
        wait_for_cut(node)
    assert snapshots(node) == trim_log


def test_light_traffic_asks_nothing(proxy):
    with connect(proxy.url, discover=False) as queue:
        asked = proxy.let_pass(lambda exchange: not exchange.path.startswith("/db/"), count=None)
        queue.publish_many((f"g{n}", "x" * 300) for n in range(10_000))
        for _ in range(300):
            queue.publish("g", "x" * 3000)
            queue.ack(queue.claim())
    assert asked.hits == []


def test_the_option_and_the_variable_turn_it_off(node, proxy, monkeypatch, tmp_path):
    asked = proxy.let_pass(lambda exchange: exchange.path.startswith(("/status", "/snapshot")), count=None)
    monkeypatch.setenv("RQFAST_DISCOVER", "0")
    with connect(proxy.url, trim_log=False) as queue:
        send(queue, LARGE)
    worker = rqfast.Worker(proxy.url, timeout=60, trim_log=False)

    @worker.subscriber(group="work", transactional=True)
    async def handle(event, ctx: rqfast.Context):
        ctx.publish(("results", event))

    monkeypatch.setenv("RQFAST_TRIM_LOG", "0")
    lines = (json.dumps({"group_id": "work", "event": EVENT}) + "\n").encode() * 150
    assert call("publish", "--url", proxy.url, stdin=lines).ok
    monkeypatch.delenv("RQFAST_TRIM_LOG")
    assert worker.run(burst=True).acked == 150
    assert asked.hits == []
    with connect(tmp_path / "queue.db", trim_log=False) as queue:
        assert queue.publish("g", 1) == 1


def test_a_wrong_value_is_refused(node, monkeypatch):
    with pytest.raises(rqfast.ConfigError, match="trim_log= must be True or False, got 'no'"):
        connect(node.url, trim_log="no")
    monkeypatch.setenv("RQFAST_TRIM_LOG", "never")
    with pytest.raises(rqfast.ConfigError, match="RQFAST_TRIM_LOG must be 0 or 1"):
        connect(node.url)


@pytest.mark.parametrize("missing", ["snapshot", "status"])
def test_without_a_permission_it_warns_once(missing, tmp_path, caplog):
    permissions = [name for name in ("execute", "query", "status", "snapshot") if name != missing]
    users = [
        {"username": "test", "password": "test", "perms": ["all"]},
        {"username": "app", "password": "secret", "perms": permissions},
    ]
    (tmp_path / "users.json").write_text(json.dumps(users))
    with Cluster(1, args=[*FLAGS, "-auth", str(tmp_path / "users.json")], auth=("test", "test")) as cluster:
        for megabytes in (LARGE, 60):
            with connect(cluster.nodes[0].url, auth=("app", "secret")) as queue:
                send(queue, megabytes)
        assert snapshots(cluster.nodes[0]) == 0
    [warning] = warnings(caplog)
    assert f'the permission "{missing}"' in warning and "trim_log=False" in warning and "secret" not in warning


def test_a_cut_that_fails_or_hangs_fails_no_call_and_no_close(proxy, caplog):
    failing = proxy.answer(500, b"checkpoint failed", is_cut)
    hanging = proxy.stall(is_cut, delivered=False)
    with connect(proxy.url, discover=False) as queue:
        wait_until("two cuts", lambda: send(queue, 10) or hanging.hits, 200)
        queue.publish("g", 1)
    assert len(failing.hits) == 1
    assert [record for record in caplog.records if record.levelno >= logging.WARNING] == []


CLOSING = """
import sys, rqfast
queue = rqfast.connect(sys.argv[1], discover=False, timeout=60)
queue.publish_many(("g", "x" * 100_000) for _ in range(100))
rqfast.backends.rqlite.log_trimmer.CLOSE_SECONDS = 60
try:
    print("closing", flush=True)
    queue.close()
except KeyboardInterrupt:
    print("interrupted")
"""


@pytest.mark.skipif(sys.platform == "win32", reason="it sends SIGINT")
def test_ctrl_c_while_close_waits_for_a_cut_leaves_nothing_open(proxy):
    look = proxy.stall(lambda exchange: exchange.path.startswith("/status"), delivered=False)
    command = [sys.executable, "-X", "dev", "-c", CLOSING, proxy.url]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as program:
        assert program.stdout.readline() == "closing\n"
        look.wait()
        time.sleep(0.5)
        program.send_signal(signal.SIGINT)
        out, errors = program.communicate(timeout=60)
    assert out == "interrupted\n"
    assert "nclosed" not in errors and "Traceback" not in errors
