"""Who takes over a queue, what a failure leaves, and what happens to a queue that 0.5.0 has shared."""

import gzip
import signal
import sqlite3
from contextlib import ExitStack, closing
from pathlib import Path
from urllib.parse import urlsplit

import pytest

import rqfast
from rqfast import ConfigError, SchemaError, Worker
from tests.cli.backups import backup, restore
from tests.moving.children import open_until_killed
from tests.moving.mixed import HAREL, NOT_ON_HUBS, REFUSED, MixedQueue, number_of
from tests.support.cluster import Cluster
from tests.support.command import call
from tests.support.databases import ClusterDatabase, EmbeddedDatabase
from tests.support.legacy_tables import OLD_TABLES, by_group, make_old, old_publish, order
from tests.support.processes import ChildProcess, join_all, open_and_use
from tests.support.proxy import Proxy, contains

PROCESSES = 10
SECONDS = 100.0
# Enough for the upgrade to take a while.
MANY = 50_000
FILL = (
    "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n WHERE i<?) "
    "INSERT INTO messages(group_id,event) SELECT 'g'||(i%1000), '{\"number\":'||i||'}' FROM n"
)
ON_SERVERS = pytest.mark.not_on("embedded", "hub on file", reason="in a file, the first program takes over")
IN_FILES = pytest.mark.not_on(
    "dev server", "one node", "three nodes", "hub on node", reason="on a server, only the command takes over"
)

# -- who takes over ----------------------------------------------------------------------------------


@ON_SERVERS
def test_on_a_cluster_only_the_command_takes_over_and_it_asks_first(move):
    old = move.open_old()
    old.publish("g", 1)
    held = old.claim(600)
    command = "`rqfast schema upgrade --queue prefix:harel`" if move.kind == HAREL else "`rqfast schema upgrade`"
    for create in (True, False):
        with pytest.raises(SchemaError, match=command):
            move.open(create=create)
    refused = move.command("schema", "upgrade")
    assert refused.status != 0 and "hold 1 message" in refused.out
    assert command in move.command("schema", "show").ok.out
    old.nack(held)
    assert move.command("schema", "upgrade").ok.out.startswith("Upgraded")
    assert order(move.open(decode=number_of)) == [("g", 1)]


@NOT_ON_HUBS
def test_a_program_that_may_not_create_takes_nothing_over(move):
    old = move.open_old()
    old.publish("g", 1)
    with pytest.raises(SchemaError, match="stop its workers, and run `rqfast schema upgrade"):
        move.open(create=False)
    assert move.command("stats").status == 1
    assert old.claim().group_id == "g"


@pytest.mark.parametrize("kind", [HAREL])
@pytest.mark.not_on("sync", reason="a worker always opens an async queue")
def test_a_worker_with_a_prefix_takes_over_like_any_program(move):
    old, seen = move.open_old(), []
    old.publish("g", 1)
    worker = Worker(move.url, prefix="harel")

    @worker.subscriber()
    def handle(event: dict):
        seen.append(event["kind"])

    if not move.in_file:
        with pytest.raises(SchemaError, match="`rqfast schema upgrade --queue prefix:harel`") as raised:
            worker.run(burst=True)
        assert not isinstance(raised.value, ConfigError)
        move.take_over()
    worker.run(burst=True)
    old.publish("g", 2)
    worker.run(burst=True)
    assert seen == ["1", "2"]


@pytest.mark.parametrize("kind", [HAREL])
def test_harel_can_publish_into_a_new_queue_with_a_prefix(move):
    view = move.open(decode=number_of)
    old = move.open_old()
    old.publish("g", 1)
    with pytest.raises(REFUSED, match="no such column"):
        old.claim()
    assert order(view) == [("g", 1)]


def test_tables_that_appear_next_to_the_default_queue_are_appended(any_q, caplog):
    view = any_q.open(decode=number_of)
    view.pause("paused")
    view.publish("g", 0)
    view.publish("delayed", 1, delay=3600)
    old = any_q.open_old()
    for n, group in enumerate(("g", "paused", "delayed", "new", "g")):
        old.publish(group, 10 + n, 1)
    if not any_q.in_file:
        any_q.open()
        assert "messages wait in 'messages'" in caplog.text and "`rqfast schema upgrade`" in caplog.text
    any_q.take_over()
    old.publish("g", 15)
    with pytest.raises(REFUSED, match="no such column"):
        old.claim()
    assert any_q.command("verify").ok
    assert by_group(view) == {"g": [0, 10, 14, 15], "delayed": [12], "new": [13]}
    assert view.stats().messages == 2


@pytest.fixture(params=["embedded", pytest.param("one node", marks=pytest.mark.cluster("one node"))])
def own(request, kind, tmp_path):
    """A queue in a database that a restore may replace."""
    with ExitStack() as stack:
        if request.param == "embedded":
            database = EmbeddedDatabase(tmp_path / "queue.db")
        else:
            database = ClusterDatabase(stack.enter_context(Cluster(1)))
        yield stack.enter_context(closing(MixedQueue(request.param, "sync", database, kind)))


@pytest.mark.slow
@pytest.mark.normal_run("embedded-older form", "embedded-harel", "one node-harel")
def test_a_restored_queue_has_the_publishers_of_its_backup(own, tmp_path):
    before, after = str(tmp_path / "before.db"), str(tmp_path / "after.db")
    old = own.open_old()
    old.publish("g", 1)
    assert backup(own.url, before).ok
    own.take_over().close()
    old.publish("g", 2)
    assert backup(own.url, after).ok
    assert own.command("schema", "finish").ok
    old.close()
    for file, events in ((after, [1, 2, 3]), (before, [1, 3])):
        assert restore(own.url, file).ok
        with closing(own.open_old()) as old, own.take_over() as view:
            old.publish("g", 3)
            assert by_group(view) == {"g": events}
        assert own.command("verify").ok


# -- races and failures ------------------------------------------------------------------------------


@pytest.mark.slow
@IN_FILES
def test_ten_processes_upgrade_at_once_while_old_ones_go_on(any_q):
    make_old(any_q)
    for n in range(50):
        old_publish(any_q, f"old {n % 5}", str(n))
    processes = [ChildProcess(target=open_and_use, args=(any_q.address, n), daemon=True) for n in range(PROCESSES)]
    for process in processes:
        process.start()
    published = 50
    while any(process.is_alive() for process in processes) and published < 400:
        old_publish(any_q, f"old {published % 5}", str(published))
        published += 1
    join_all(processes, SECONDS)
    seen = by_group(any_q.open())
    # Each process took one message from any group.
    assert sum(map(len, seen.values())) == published + 5 * PROCESSES - PROCESSES
    assert all(events == sorted(events) for events in seen.values())
    assert any_q.command("verify").ok


@pytest.mark.slow
@pytest.mark.skipif(not hasattr(signal, "SIGXFSZ"), reason="no limit on the size of files")
@pytest.mark.parametrize("most", [50_000, 800_000, 2_000_000])
def test_a_process_that_is_killed_in_the_midst_of_an_upgrade(tmp_path, most):
    """A transaction has begun to write to the file, but none of it remains."""
    with closing(MixedQueue("embedded", "sync", EmbeddedDatabase(tmp_path / "queue.db"))) as q:
        make_old(q)
        q.execute(FILL, MANY)
        process = ChildProcess(target=open_until_killed, args=(q.address, most), daemon=True)
        process.start()
        process.join(SECONDS)
        assert process.exitcode == -signal.SIGXFSZ
        old_publish(q, "g1", "0")
        view = q.open(decode=number_of)
        assert (view.stats().messages, view.stats().groups) == (MANY + 1, 1000)
        assert [message.event for message in view.peek("g1", 100)] == [*range(1, MANY, 1000), 0]


def upgrade(url):
    """Run the command in a child process."""
    assert call("schema", "upgrade", "--url", url).status == 0


@ON_SERVERS
@pytest.mark.parametrize("late", [False, True], ids=["delivered", "delivered after another's"])
@pytest.mark.not_on("three nodes", "hub on node", reason="one proxy, one node")
def test_a_client_that_is_killed_while_its_upgrade_is_on_the_way(any_q, late, monkeypatch):
    old = any_q.open_old()
    for n in range(10):
        old.publish("g", n)
    node = urlsplit(any_q.url)
    with Proxy(node.hostname, node.port) as proxy:
        proxy.addresses[node.netloc] = f"127.0.0.1:{proxy.port}"
        rule = (proxy.hold_request if late else proxy.stall)(contains("CREATE TRIGGER"))
        process = ChildProcess(target=upgrade, args=(proxy.url,), daemon=True)
        process.start()
        rule.wait(timeout=60)
        process.kill()
        process.join(30)
        view = any_q.take_over()
        view.ack(view.claim("w"))
        if late:
            rule.deliver()
    old.publish("g", 10)
    assert by_group(view) == {"g": list(range(1, 11))}


@pytest.mark.cluster("one node")
def test_a_server_that_is_killed_while_it_upgrades():
    with Cluster(1) as cluster:
        for statement in OLD_TABLES:
            cluster.execute(statement)
        cluster.execute(FILL, MANY)
        (server,) = cluster.nodes
        with Proxy("127.0.0.1", server.http_port) as proxy:
            proxy.addresses[f"127.0.0.1:{server.http_port}"] = f"127.0.0.1:{proxy.port}"
            rule = proxy.let_pass(contains("CREATE TRIGGER"))
            process = ChildProcess(target=upgrade, args=(proxy.url,))
            process.start()
            try:
                rule.wait(timeout=60)
                server.kill()
                server.restart()
            finally:
                join_all([process], SECONDS)
        with rqfast.connect(cluster.url) as queue:
            assert (queue.stats().messages, queue.stats().groups) == (MANY, 1000)


# -- queues that 0.5.0 has shared --------------------------------------------------------------------


def load_shared(move, folder):
    """Copy this queue from the database of write_shared.py. A restore would replace the database of a shared node."""
    path = folder / "shared.db"
    path.write_bytes(gzip.decompress(Path(__file__).with_name("shared-4.10.db.gz").read_bytes()))
    with closing(sqlite3.connect(path)) as db:
        objects = db.execute("SELECT type,name,sql FROM sqlite_master WHERE name NOT GLOB 'sqlite_*'").fetchall()
        batch = []
        for kind, name, text in sorted(objects, key=lambda one: one[0] != "table"):
            if name in ("rqfast_schema", "rqfast_database") or ("harel" in name) == (move.kind == HAREL):
                batch.append([text])
                rows = db.execute(f'SELECT * FROM "{name}"') if kind == "table" else ()
                batch += [[f'INSERT INTO "{name}" VALUES({",".join("?" * len(row))})', *row] for row in rows]
    batch.append(["DELETE FROM rqfast_schema WHERE queue<>?", move.queue or ""])
    if move.in_file:
        with closing(sqlite3.connect(move.database.path)) as db, db:
            for text, *values in batch:
                db.execute(text, values)
    else:
        move.database.cluster.execute_many(batch)


@pytest.mark.slow
@NOT_ON_HUBS
def test_a_shared_queue_keeps_its_publishers_through_the_upgrade(move, clock, tmp_path):
    load_shared(move, tmp_path)
    old, published = move.open_old(clock), []

    def use_old_client():
        published.append(number := 10 + len(published))
        for group in ("both", "paused", "delayed", "new"):
            old.publish(group, number, 1)
        if not move.in_file:  # In a file, 0.5.0 has stopped the workers.
            with pytest.raises(REFUSED, match=r"no such column|stop the workers of harel"):
                old.claim()

    move.upgrade_with_stops(use_old_client)
    assert move.command("verify").ok
    view = move.open(decode=number_of, clock=clock)
    leases = view.claim_many("w", 60, 10)
    assert {lease.group_id: lease.priority for lease in leases} == {"both": 2, "delayed": 0, "new": 1}
    for lease in leases:
        view.nack(lease)
    assert by_group(view) == {"both": [0, 1, 2, *published], "delayed": published, "new": published}
    view.resume("paused")
    clock.advance(101)
    assert by_group(view) == {"paused": [1, *published], "delayed": [1]}


@NOT_ON_HUBS
def test_a_shared_queue_that_was_finished_stays_finished(move, clock, tmp_path):
    load_shared(move, tmp_path)
    for (name,) in move.sql("SELECT name FROM sqlite_master WHERE type='trigger' AND name GLOB 'rqfast_*old_*'"):
        move.execute(f'DROP TRIGGER "{name}"')
    view = move.take_over(clock=clock)
    with pytest.raises(REFUSED, match="rqfast has taken over this queue"):
        move.open_old().publish("both", 3)
    assert by_group(view) == {"both": [0, 1, 2]}
