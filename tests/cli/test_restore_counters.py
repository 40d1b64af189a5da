"""Ids and fences still rise after a restore."""

import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

import rqfast
from tests.cli.backups import backup, behind_proxy, events, publish, restore
from tests.cli.backups import url as url
from tests.moving.stored import RELEASED, unpack
from tests.support.command import SECONDS, call, rqfast_command

QUEUES = ({}, {"queue": "shop"}, {"prefix": "harel"})


def handle(queue):
    """Return the id and the fence of a new message."""
    queue.resume()
    seq = queue.publish("counted", 1)
    lease = queue.claim(group_id="counted")
    queue.ack(lease)
    assert lease.seq == seq
    return seq, lease.fence


def handle_in(url, *queues):
    numbers = []
    for options in queues:
        with rqfast.connect(url, **options) as queue:
            numbers += handle(queue)
    return numbers


def have_risen(before, after):
    return all(old < new for old, new in zip(before, after, strict=True))


def sql(file, script):
    with closing(sqlite3.connect(file)) as db:
        db.executescript(script)


def test_they_rise_in_every_queue_and_for_a_connected_client(url):
    handle_in(url, *QUEUES)
    assert backup(url).ok
    with rqfast.connect(url, queue="shop") as queue:
        for _ in range(2):
            before, own = handle_in(url, *QUEUES), handle(queue)
            assert restore(url).ok
            assert have_risen(own, handle(queue)) and have_risen(before, handle_in(url, *QUEUES))
    assert call("verify", url).ok


def test_they_rise_in_queues_that_the_backup_lacks(url):
    sql("own.db", "CREATE TABLE t(a)")
    handle_in("shop.db", {"queue": "shop"})
    handle_in(url, *QUEUES)
    before = handle_in(url, *QUEUES)
    # No program opens a queue in between.
    for file in ("own.db", "own.db", "shop.db"):
        assert restore(url, file).ok
    assert backup(url).ok
    with closing(sqlite3.connect("backup.db")) as db:
        assert db.execute("SELECT queue FROM rqfast_schema").fetchall() == [("shop",)]
    assert have_risen(before, handle_in(url, *QUEUES))
    assert call("verify", url).ok


def test_a_backup_that_is_further_keeps_its_numbers(url):
    handle_in("further.db", {})
    sql("further.db", "UPDATE sqlite_sequence SET seq=10000000000")
    sql("further.db", "UPDATE rqfast_5_state SET turn=10000000000")
    before = handle_in("further.db", {})
    handle_in(url, {})
    assert restore(url, "further.db").ok
    assert have_risen(before, handle_in(url, {}))


@pytest.mark.parametrize("version", RELEASED, ids=str)
def test_they_rise_with_a_backup_of_an_older_format(version):
    handle_in("q.db", {})
    sql("q.db", "UPDATE sqlite_sequence SET seq=5000000; UPDATE rqfast_5_state SET turn=5000000")
    before = handle_in("q.db", {})
    assert restore("q.db", str(unpack(version, Path.cwd()))).ok
    assert have_risen(before, handle_in("q.db", {}))


def test_they_rise_with_a_backup_of_legacy_tables():
    sql(
        "legacy.db",
        """
        CREATE TABLE messages(seq INTEGER PRIMARY KEY AUTOINCREMENT, group_id TEXT NOT NULL, event TEXT NOT NULL,
            locked_by TEXT, lock_expiry REAL);
        CREATE TABLE groups(group_id TEXT PRIMARY KEY, last_claimed_at REAL NOT NULL DEFAULT 0.0,
            priority INT NOT NULL DEFAULT 0);
        INSERT INTO messages(group_id,event) VALUES('a','1');
        """,
    )
    before = [handle_in("q.db", {}) for _ in range(5)][-1]
    assert restore("q.db", "legacy.db").ok and restore("q.db", "legacy.db").ok
    assert have_risen(before, handle_in("q.db", {})) and events("q.db") == [1]


@pytest.mark.parametrize(
    "damage",
    [
        "DROP TABLE rqfast_5_state",
        "UPDATE rqfast_5_state SET turn=9223372036854775807",
        "UPDATE sqlite_sequence SET seq=9223372036854775807 WHERE name='rqfast_5_messages'",
        "UPDATE rqfast_schema SET queue='it''s' WHERE queue=''",
    ],
)
def test_a_damaged_queue_does_not_affect_the_restore(damage):
    handle_in("q.db", *QUEUES)
    assert backup("q.db").ok
    before = handle_in("q.db", {"queue": "shop"})
    sql("q.db", damage)
    assert restore("q.db").ok
    assert handle_in("q.db", {}) and have_risen(before, handle_in("q.db", {"queue": "shop"}))
    assert call("verify", "q.db").ok


def test_own_tables_keep_the_ids_of_the_backup():
    publish("q.db", 1)
    sql("q.db", "CREATE TABLE chat_messages(id INTEGER PRIMARY KEY AUTOINCREMENT)")
    assert backup("q.db").ok
    sql("q.db", "INSERT INTO chat_messages VALUES(7)")
    assert restore("q.db").ok
    with closing(sqlite3.connect("q.db")) as db:
        assert db.execute("INSERT INTO chat_messages DEFAULT VALUES").lastrowid == 1


@pytest.mark.cluster("one node")
def test_they_rise_beyond_the_calls_during_the_upload():
    def is_load(exchange):
        return exchange.path.startswith("/db/load") and bool(exchange.body)

    with behind_proxy() as proxy, ThreadPoolExecutor() as pool, rqfast.connect(proxy.url, timeout=SECONDS) as queue:
        assert backup(proxy.url).ok
        held = proxy.delay(None, is_load)
        slow = pool.submit(rqfast_command, Path.cwd(), "restore", "backup.db", "--yes", "--url", proxy.url)
        proxy.wait_seen(is_load, timeout=SECONDS)
        before = [handle(queue) for _ in range(3)][-1]
        held.release()
        assert slow.result().returncode == 0
        assert have_risen(before, handle(queue))
