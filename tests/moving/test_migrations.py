"""An upgrade can be interrupted and repeated, and several processes can run it at once."""

import gzip
import itertools
import shutil
import sqlite3
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import rqfast
from rqfast import SchemaError
from rqfast.sql.objects import SCHEMA_VERSION
from tests.moving.children import open_and_hang
from tests.moving.stored import OF_0_5, unpack
from tests.moving.stored.read import open_and_drain, sql
from tests.support.cluster import Cluster, wait_until
from tests.support.command import call
from tests.support.processes import ChildProcess, join_all, open_and_use
from tests.support.views import Address

# A file with the queues "" and "orders", made by the last rqfast whose tables had version 1. Each has groups in every
# state, a dead letter and a dedup id.
VERSION_1 = gzip.decompress(Path(__file__).with_name("version-1.db.gz").read_bytes())
MADE_AT = 1_700_000_000.0
QUEUES = (None, "orders")
PROCESSES = 10
MANY = 100_000


@pytest.fixture
def file(tmp_path: Path) -> Path:
    path = tmp_path / "q.db"
    path.write_bytes(VERSION_1)
    return path


@pytest.fixture
def cluster(file: Path) -> Iterator[Cluster]:
    """A node that has loaded the file."""
    with Cluster(1) as cluster:
        status, body = cluster.nodes[0].request("POST", "/db/load", file.read_bytes())
        assert status == 200, body
        yield cluster


def check(url: Any, queue: str | None) -> None:
    """Nothing has changed but the version, and new fields work."""
    with rqfast.connect(url, queue=queue, clock=lambda: MADE_AT) as view:
        stats = view.stats()
        assert (stats.messages, stats.ready, stats.running, stats.retrying, stats.delayed) == (7, 2, 1, 1, 1)
        assert (stats.paused, stats.dead) == (1, 1)
        assert [(message.event, message.key) for message in view.peek("ada")] == [({"n": 1}, None), ({"n": 2}, None)]
        assert view.publish("ada", {"n": 2}, dedup_id="d2") == 2
        seq = view.publish("new", {"n": 9}, key="order-9")
        assert [message.seq for message in view.find("order-9")] == [seq]
        assert view.redrive() == 1
        assert view.delete(seq)


def test_a_file_of_version_1_is_upgraded(file: Path) -> None:
    rqfast.connect(file, clock=lambda: MADE_AT).close()
    assert version(file) == SCHEMA_VERSION
    for queue in QUEUES:
        check(file, queue)
    assert call("verify", "--url", str(file)).status == 0


@pytest.mark.cluster("one node")
def test_only_the_command_upgrades_a_server(cluster: Cluster) -> None:
    rqfast.connect(cluster.url, queue="new").close()
    worker = rqfast.Worker(cluster.url)
    worker.subscriber(name="all")(lambda event: None)
    for opening in (lambda: rqfast.connect(cluster.url), lambda: worker.run(burst=True)):
        with pytest.raises(SchemaError, match=r"tables of version 1.*`rqfast schema upgrade`"):
            opening()
    assert "rqfast schema upgrade" in call("publish", "a", "1", "--url", cluster.url, "-q", "orders").err
    assert call("schema", "upgrade", "--url", cluster.url, "-q", "orders").ok
    assert cluster.query("SELECT queue,version FROM rqfast_schema") == [("", 1), ("new", 5), ("orders", 5)]
    assert call("schema", "upgrade", "--url", cluster.url).ok
    for queue in QUEUES:
        check(cluster.url, queue)


def version(path: Path) -> int:
    with closing(sqlite3.connect(path)) as db:
        return int(db.execute("SELECT version FROM rqfast_schema WHERE queue='orders'").fetchone()[0])


def open_together(address: Address) -> None:
    processes = [ChildProcess(target=open_and_use, args=(address, n)) for n in range(PROCESSES)]
    for process in processes:
        process.start()
    join_all(processes, 100)


def test_ten_processes_upgrade_at_once(file: Path) -> None:
    open_together(Address(str(file), {"queue": "orders"}, "sync"))
    with rqfast.connect(file, queue="orders") as view:
        assert view.stats().messages == 7 + 4 * PROCESSES
    assert version(file) == SCHEMA_VERSION


def add_backlog(file: Path) -> None:
    sql(
        str(file),
        f"WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n WHERE i<{MANY}) "
        "INSERT INTO rqfast_orders_messages(group_id,event) SELECT 'held',i FROM n",
    )


def check_backlog(url: Any) -> None:
    with rqfast.connect(url, queue="orders") as view:
        assert view.stats().messages == 7 + MANY
        events = rqfast.Database(view).query(
            "SELECT event FROM rqfast_5_orders_messages WHERE group_id='held' AND event NOT GLOB '{*' ORDER BY seq"
        )
    assert [int(event) for (event,) in events] == list(range(1, MANY + 1))
    assert call("schema", "check", "--url", str(url), "-q", "orders").status == 0


@pytest.mark.slow
@pytest.mark.cluster("one node")
def test_commands_upgrade_a_server_at_once_after_one_was_killed(file: Path) -> None:
    def moved() -> bool:
        has_table = cluster.query("SELECT 1 FROM sqlite_master WHERE name='rqfast_5_orders_messages'")
        return bool(has_table and cluster.query("SELECT 1 FROM rqfast_5_orders_messages LIMIT 1"))

    add_backlog(file)
    with Cluster(1) as cluster:
        assert cluster.nodes[0].request("POST", "/db/load", file.read_bytes())[0] == 200
        command = [sys.executable, "-m", "rqfast", "schema", "upgrade", "--url", cluster.url]
        with subprocess.Popen(command) as first:
            wait_until("the first rows have moved", moved, timeout=100)
            first.kill()
        others = [subprocess.Popen(command) for _ in range(3)]
        assert [one.wait(100) for one in others] == [0, 0, 0]
        check_backlog(cluster.url)


def test_a_process_that_is_killed_during_the_upgrade(file: Path) -> None:
    """The next process continues from there."""
    add_backlog(file)
    for delay in (0.0, 0.03, 0.1, 0.2):
        process = ChildProcess(target=open_and_hang, args=(Address(str(file), {"queue": "orders"}, "sync"),))
        process.start()
        while process.is_alive() and not file.with_name("q.db-wal").exists():
            process.join(0.001)
        process.join(delay)
        process.kill()
        process.join(30)
    check_backlog(file)


def test_an_upgrade_continues_after_each_of_its_transactions(tmp_path: Path) -> None:
    """Each attempt may commit one transaction more than the last. Until the end, nobody uses half a queue."""
    file = str(unpack(OF_0_5, tmp_path))
    sql(file, "CREATE TABLE allowed AS SELECT 0 AS transactions")
    sql(
        file,
        "CREATE TRIGGER interrupt BEFORE UPDATE ON rqfast_schema BEGIN "
        "SELECT RAISE(ABORT,'interrupted') FROM allowed WHERE transactions=0; "
        "UPDATE allowed SET transactions=transactions-1; END",
    )
    for allowed in itertools.count(1):
        sql(file, f"UPDATE allowed SET transactions={allowed}")
        done = call("schema", "upgrade", "--url", file, "-q", "orders")
        if done.status == 0:
            break
        assert "interrupted" in done.err and allowed < 100
        if allowed == 10:
            sql(file, "UPDATE allowed SET transactions=-1")
            assert "is not finished" in call("stats", "--url", file, "-q", "orders").err
            with rqfast.connect(file, queue="new") as other:
                other.publish("a", 1)
                with pytest.raises(rqfast.StatementError, match="rqfast schema upgrade"):
                    other.ack(other.claim(), publish=[rqfast.Message("a", 1, queue="orders")])
    assert allowed > 10
    open_and_drain(file, "orders", 4)


def test_an_upgrade_does_not_begin_without_disk_space(file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(shutil, "disk_usage", lambda _: (10**9, 10**9, 1000))
    assert "free disk space" in call("schema", "upgrade", "--url", str(file)).err
    with pytest.raises(SchemaError, match="free disk space"):
        rqfast.connect(file, queue="orders")
    assert version(file) == 1


def test_large_events_move_in_small_transactions(file: Path) -> None:
    for number, size in enumerate((3_000_000, 3_000_000, 3_000_000, 9_000_000, 10)):
        event = f"json_quote(printf('%.{size}c','x'))"
        sql(str(file), f"INSERT INTO rqfast_orders_messages(seq,group_id,event) VALUES({100 + number},'held',{event})")
    sql(str(file), "CREATE TABLE left_over(rows)")
    sql(
        str(file),
        "CREATE TRIGGER note AFTER UPDATE ON rqfast_schema WHEN NEW.queue='orders' BEGIN "
        "INSERT INTO left_over SELECT count(*) FROM rqfast_orders_messages WHERE seq>=100; END",
    )
    assert call("schema", "upgrade", "--url", str(file)).ok
    assert sql(str(file), "SELECT DISTINCT rows FROM left_over") == [(5,), (3,), (2,), (1,), (0,)]


def test_a_queue_without_its_messages_is_not_upgraded_and_the_others_are(file: Path, caplog: Any) -> None:
    sql(str(file), "DROP TABLE rqfast_orders_messages")
    check(file, None)
    assert "could not upgrade queue orders" in caplog.text
    with pytest.raises(SchemaError, match="rqfast_orders_messages missing: restore it from a backup"):
        rqfast.connect(file, queue="orders")
    assert version(file) == 1


def test_tables_of_a_newer_version_are_refused_before_anything_is_written(file: Path) -> None:
    with closing(sqlite3.connect(file, isolation_level=None)) as db:
        db.execute("UPDATE rqfast_schema SET version=?", (SCHEMA_VERSION + 1,))
        before = db.execute("SELECT count(*) FROM sqlite_master").fetchone()
        for queue in QUEUES:
            with pytest.raises(SchemaError, match="upgrade rqfast in this process"):
                rqfast.connect(file, queue=queue)
        assert db.execute("SELECT count(*) FROM sqlite_master").fetchone() == before


@pytest.mark.slow
def test_listing_subscriptions_upgrades_only_a_file_that_nobody_has_open(file: Path) -> None:
    with closing(sqlite3.connect(file)) as db:
        db.execute("PRAGMA journal_mode=WAL")
        db.execute("SELECT * FROM rqfast_schema").fetchall()
        assert "rqfast schema upgrade" in call("subscriptions", "--url", str(file)).err
    backup = file.with_name("before.db")
    assert call("backup", str(backup), "--url", str(file)).ok
    assert "rqfast schema upgrade" in call("subscriptions", "--url", str(backup)).err
    assert version(file) == version(backup) == 1
    assert call("subscriptions", "--url", str(file)).ok
    assert version(file) == SCHEMA_VERSION


def test_a_scrape_does_not_upgrade(file: Path, caplog: Any) -> None:
    prometheus = pytest.importorskip("rqfast.observe.prometheus")
    with closing(prometheus.QueueCollector(file, registry=None, timeout=60)) as collector:
        assert [one.samples[0].value for one in collector.collect() if one.name == "rqfast_up"] == [0]
    assert "rqfast schema upgrade" in caplog.text and version(file) == 1


@pytest.mark.slow
def test_checking_does_not_upgrade_but_the_command_for_it_does(file: Path) -> None:
    assert "rqfast schema upgrade" in call("verify", "--url", str(file), "-q", "orders").err
    assert version(file) == 1
    done = call("schema", "upgrade", "--url", str(file))
    assert (done.status, done.out) == (0, "Upgraded the tables of the default queue, queue orders.\n")
    done = call("schema", "upgrade", "--url", str(file))
    assert (done.status, done.out) == (0, "Nothing to do: there are no tables to upgrade.\n")
