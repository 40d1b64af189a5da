"""Tables of an older version are upgraded when a client opens the queue."""

from __future__ import annotations

import gzip
import sqlite3
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import rqfast
from rqfast import SchemaError
from rqfast.sql import migrations
from tests.moving.children import open_and_hang
from tests.support.cluster import Cluster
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
    for queue in QUEUES:
        check(file, queue)
    assert call("verify", "--url", str(file)).status == 0


@pytest.mark.cluster("one node")
def test_a_server_with_tables_of_version_1_is_upgraded(cluster: Cluster) -> None:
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
    assert version(file) == migrations.SCHEMA_VERSION


@pytest.mark.cluster("one node")
def test_ten_processes_upgrade_a_server_at_once(cluster: Cluster) -> None:
    open_together(Address(cluster.url, {"queue": "orders"}, "sync"))
    with rqfast.connect(cluster.url, queue="orders") as view:
        assert view.stats().messages == 7 + 4 * PROCESSES


def test_a_process_that_is_killed_during_the_upgrade(file: Path) -> None:
    """It leaves either the old tables or the new ones. The next process continues from there."""
    with closing(sqlite3.connect(file)) as db:
        # The index of the keys takes a while.
        db.execute(
            "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n WHERE i<?) "
            "INSERT INTO rqfast_orders_messages(group_id,event) SELECT 'held','0' FROM n",
            (MANY,),
        )
        db.commit()
    seen = set()
    for delay in (0.0, 0.01, 0.03, 0.1):
        process = ChildProcess(target=open_and_hang, args=(Address(str(file), {"queue": "orders"}, "sync"),))
        process.start()
        while process.is_alive() and not file.with_name("q.db-wal").exists():
            process.join(0.001)
        process.join(delay)
        process.kill()
        process.join(30)
        seen.add(version(file))
    assert seen <= {1, migrations.SCHEMA_VERSION}
    with rqfast.connect(file, queue="orders") as view:
        assert view.stats().messages == 7 + MANY
    assert call("schema", "check", "--url", str(file), "-q", "orders").status == 0


def test_tables_of_a_newer_version_are_refused_before_anything_is_written(file: Path) -> None:
    with closing(sqlite3.connect(file, isolation_level=None)) as db:
        db.execute("UPDATE rqfast_schema SET version=?", (migrations.SCHEMA_VERSION + 1,))
        before = db.execute("SELECT count(*) FROM sqlite_master").fetchone()
        for queue in QUEUES:
            with pytest.raises(SchemaError, match="upgrade rqfast in this process"):
                rqfast.connect(file, queue=queue)
        assert db.execute("SELECT count(*) FROM sqlite_master").fetchone() == before


@pytest.mark.slow
def test_checking_does_not_upgrade_but_the_command_for_it_does(file: Path) -> None:
    assert call("verify", "--url", str(file), "-q", "orders").status == 0
    assert version(file) == 1
    done = call("schema", "upgrade", "--url", str(file))
    assert (done.status, done.out) == (0, "Upgraded the tables of the default queue, queue orders.\n")
    done = call("schema", "upgrade", "--url", str(file))
    assert (done.status, done.out) == (0, "Nothing to do: there are no tables to upgrade.\n")
