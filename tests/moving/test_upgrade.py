"""rqfast upgrades a legacy client's database, in many processes at once or in one that is killed."""

from __future__ import annotations

import signal
import sqlite3
import threading
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest

from bench.reference import Event
from tests.moving.children import open_and_hang, open_until_killed
from tests.moving.mixed import MixedQueue, triggers
from tests.support.backends import COLOURS
from tests.support.cluster import Cluster
from tests.support.databases import EmbeddedDatabase
from tests.support.legacy_tables import OLD_TABLES, make_old, old_publish, order
from tests.support.processes import ChildProcess, join_all, open_and_use
from tests.support.proxy import Proxy, contains
from tests.support.views import Address, Row, View

PROCESSES = 10
SECONDS = 100.0
# Enough for the upgrade to take a while.
MANY = 50_000
FILL = (
    "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i+1 FROM n WHERE i<?) "
    "INSERT INTO messages(group_id,event) SELECT 'g'||(i%1000), '{\"number\":'||i||'}' FROM n"
)


def registry(q: MixedQueue) -> list[Row]:
    """The registered queues."""
    there = q.sql("SELECT count(*) FROM sqlite_master WHERE name='rqfast_schema'")
    return q.sql("SELECT queue FROM rqfast_schema") if there != [(0,)] else []


@pytest.mark.slow
def test_ten_processes_upgrade_at_once_while_old_ones_go_on(any_q: MixedQueue) -> None:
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
    assert registry(any_q) == [("",)]
    assert triggers(any_q) == 9
    seen = order(any_q.open())
    # Each process took one message from any group.
    assert len(seen) == published + 5 * PROCESSES - PROCESSES
    for group in {group for group, _ in seen}:
        events = [event for its_group, event in seen if its_group == group]
        assert events == sorted(events), group


@pytest.mark.skipif(not hasattr(signal, "SIGXFSZ"), reason="no limit on the size of files")
@pytest.mark.parametrize("colour", COLOURS)
@pytest.mark.parametrize("most", [50_000, 200_000, 800_000])
def test_a_process_that_is_killed_in_the_midst_of_an_upgrade(tmp_path: Path, colour: str, most: int) -> None:
    """The transaction has begun to write to the file, but none of it remains."""
    with closing(MixedQueue("embedded", colour, EmbeddedDatabase(tmp_path / "queue.db"))) as q:
        make_old(q)
        q.execute(FILL, MANY)
        process = ChildProcess(target=open_until_killed, args=(q.address, most), daemon=True)
        process.start()
        process.join(SECONDS)
        assert process.exitcode == -signal.SIGXFSZ
        assert registry(q) == []
        view = q.open()
        assert (registry(q), triggers(q)) == ([("",)], 9)
        lease = view.claim("w", 600)
        assert lease is not None
        assert q.sql("SELECT count(*) FROM messages") == [(MANY,)]
        assert q.sql('SELECT count(*) FROM "groups"') == [(1000,)]


@pytest.mark.parametrize("late", [False, True], ids=["delivered", "delivered after another's"])
@pytest.mark.not_on("three nodes", reason="one proxy, one node")
def test_a_client_that_is_killed_while_its_upgrade_is_on_the_way(q: MixedQueue, late: bool) -> None:
    make_old(q)
    for n in range(10):
        old_publish(q, "g", Event(n).model_dump_json())
    node = urlsplit(q.url)
    assert node.hostname is not None and node.port is not None
    with Proxy(node.hostname, node.port) as proxy:
        upgrade = contains("CREATE TRIGGER")
        rule = proxy.hold_request(upgrade) if late else proxy.stall(upgrade)
        address = Address(proxy.url, {"discover": False}, q.colour)
        process = ChildProcess(target=open_and_hang, args=(address,), daemon=True)
        process.start()
        rule.wait(timeout=60)
        process.kill()
        process.join(30)
        view = q.open(decode=Event.model_validate_json)
        check(q, view)
        if late:
            rule.deliver()
            check(q, view)


@pytest.mark.cluster("one node")
def test_a_server_that_is_killed_while_it_upgrades() -> None:
    with Cluster(1) as cluster:
        for statement in OLD_TABLES:
            cluster.execute(statement)
        cluster.execute(FILL, MANY)
        (server,) = cluster.nodes
        with Proxy("127.0.0.1", server.http_port) as proxy:
            rule = proxy.let_pass(contains("CREATE TRIGGER"))
            process = ChildProcess(target=open_and_use, args=(Address(proxy.url, {"discover": False}, "sync"), 0))
            process.start()
            try:
                rule.wait(timeout=60)
                server.kill()
                server.restart()
            finally:
                join_all([process], SECONDS)
        assert cluster.query("SELECT count(*) FROM messages") == [(MANY + 5 - 1,)]
        assert cluster.query(
            "SELECT count(*) FROM sqlite_master WHERE type='trigger' AND sql NOT LIKE '%INSTEAD OF%' "
            "AND name NOT LIKE '%tracebacks_drop' AND name NOT LIKE '%followers_lease' AND name NOT LIKE '%limit_ends'"
        ) == [(9,)]


def check(q: MixedQueue, view: View) -> None:
    """No message is missing or duplicated."""
    assert (registry(q), triggers(q)) == ([("",)], 9)
    lease = view.claim("w", 600)
    assert lease is not None
    count = q.sql("SELECT count(*), min(seq) FROM messages")[0]
    assert count[0] == 11 - lease.seq and count[1] == lease.seq
    view.ack(lease)


def test_rqfast_and_old_transports_open_at_once(q: MixedQueue) -> None:
    errors: list[BaseException] = []

    def open_one(number: int) -> None:
        try:
            transport: Any = q.open_plain() if number % 2 else q.open()
            transport.publish(f"g{number}", Event(number))
        except BaseException as error:
            errors.append(error)

    threads = [threading.Thread(target=open_one, args=(n,), daemon=True) for n in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join(60)
    assert errors == []
    assert sorted(group for group, _ in order(q.open())) == [f"g{n}" for n in range(8)]


def test_a_file_of_harel_0_6_is_taken_over_from_its_workers(tmp_path: Path) -> None:
    """Their claims would ignore pauses, delays and ranks, so they fail. Their publishes work."""
    with closing(MixedQueue("embedded", "sync", EmbeddedDatabase(tmp_path / "queue.db"))) as q:
        make_old(q)
        old_publish(q, "g", "1")
        view = q.open()
        old_publish(q, "g", "2")
        # The second step of a legacy claim. The first, a read, found this message.
        claim = "UPDATE messages SET locked_by='host', lock_expiry=9e9 WHERE seq=1"
        with pytest.raises(sqlite3.IntegrityError, match="stop the workers of harel"):
            q.execute(claim)
        assert order(view) == [("g", 1), ("g", 2)]
