"""Database maintenance by a server under load: snapshots and planner statistics."""

from __future__ import annotations

import json
import sqlite3
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from tests.fault.queues import FaultyQueue, faulty_queue
from tests.fault.recorded import Crew
from tests.fault.threads import in_thread, joined
from tests.support.cluster import Cluster, Node, wait_until
from tests.support.views import View

LONG = 3.0  # seconds

pytestmark = pytest.mark.cluster


def read_for_long(node: Node, table: str, seconds: float) -> float:
    """Read the queue's tables until the node aborts the query. Return the seconds it took."""
    numbers = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n+1 FROM c)"
    body = json.dumps([f"{numbers} SELECT max(c.n), (SELECT count(*) FROM {table}) FROM c"]).encode()
    start = time.monotonic()
    status, reply = node.request("POST", f"/db/query?level=none&db_timeout={seconds:g}s", body, timeout=60)
    assert status == 200 and b'"error"' in reply, reply
    return time.monotonic() - start


def snapshot(node: Node) -> tuple[int, float]:
    """Trigger a snapshot. Return its status and duration (seconds)."""
    start = time.monotonic()
    return node.request("POST", "/snapshot", timeout=60)[0], time.monotonic() - start


@pytest.mark.parametrize("nodes", ["alone", "mortal"])
def test_a_snapshot_under_load_with_a_long_read_open(
    request: pytest.FixtureRequest, crew: Crew, nodes: str, record_property: Callable[[str, object], None]
) -> None:
    """Calls may be slower meanwhile, but none fails or takes effect twice."""
    q: FaultyQueue = request.getfixturevalue(nodes)
    crew.start(lambda: q.open(timeout=30))
    crew.wait_done(30)
    leader = q.cluster.leader()
    table = q.table("messages")
    read = in_thread(lambda: read_for_long(leader, table, LONG))
    crew.wait_done(5)
    made = [snapshot(leader)]
    assert joined(read, "a long read", 60) > LONG - 0.5
    crew.wait_done(20)
    made += [snapshot(node) for node in q.cluster.nodes]
    crew.wait_done(20)
    crew.finish(q.open(timeout=30))
    assert crew.unsure() == []
    assert 200 in [status for status, _ in made], made
    record_property("snapshots", made)
    record_property("longest call", round(crew.longest(), 3))


# -- PRAGMA optimize ---------------------------------------------------------------------------------------------


# A node updates the statistics with its next snapshot. Since rqlite v10.10.2, it does so at once, through the log.
NOTING = ["-auto-optimize-int", "100ms"]


@pytest.fixture
def noting() -> Iterator[tuple[Cluster, FaultyQueue]]:
    """A node that often updates planner statistics, and a queue on it."""
    with Cluster(1, args=NOTING) as cluster, faulty_queue("one node", "async", cluster) as q:
        yield cluster, q


def restart_with(node: Node, args: list[str]) -> None:
    node.terminate()
    node.args = args
    node.restart()


def test_notes_of_a_nearly_empty_queue_then_load(
    noting: tuple[Cluster, FaultyQueue], crew: Crew, tmp_path: Path
) -> None:
    """Old and new clients keep working, and their reads do not get larger."""
    cluster, q = noting
    old = q.open()
    for n in range(3):
        old.publish(f"few{n}", n, delay=3600)
    [node] = cluster.nodes

    def noted() -> bool:
        old.publish("few0", 1, delay=3600)
        snapshot(node)
        return has_notes()

    def has_notes() -> bool:
        [[there]] = q.sql("SELECT count(*) FROM sqlite_master WHERE name='sqlite_stat1'")
        return bool(there and q.sql("SELECT 1 FROM sqlite_stat1 WHERE tbl=?", q.table("messages")))

    wait_until("notes of the queue's tables", noted, every=0.2)
    # The statistics must stay outdated while the queue grows, and stay away after they were dropped.
    restart_with(node, [])
    old.publish_many((f"many{n % 2000}", n) for n in range(20_000))
    assert has_notes()
    steps = {"noted": steps_of_claims(q, old, tmp_path / "noted.db")}
    # Opening drops the stats.
    steps["not noted"] = steps_of_claims(q, q.open(), tmp_path / "not-noted.db")
    assert not has_notes()
    assert steps["noted"] < 2 * steps["not noted"], steps
    old.purge(everything=True)
    assert old.stats().messages == 0
    restart_with(node, NOTING)
    crew.start(q.open)
    wait_until("notes of the queue's tables", noted, every=0.2)
    crew.wait_done(100)
    old.purge("few0")
    crew.finish(q.open())
    assert crew.unsure() == []


def steps_of_claims(q: FaultyQueue, view: View, copy: Path) -> int:
    """Process 100 messages. Return the steps of SQLite for the same requests, on a copy with the node's statistics."""
    copy.write_bytes(q.cluster.leader().request("GET", "/db/backup", timeout=60)[1])
    earlier = len(q.proxy.seen())
    lease = view.claim("w", 600)
    for _ in range(100):
        assert lease is not None
        lease = view.claim("w", 600, ack=lease)
    assert lease is not None
    view.ack(lease)
    steps = bytearray()
    with closing(sqlite3.connect(copy)) as db:
        db.set_progress_handler(partial(steps.append, 0), 10)
        for request in q.proxy.seen()[earlier:]:
            for statement in json.loads(request.body) if b'"error":' not in request.reply else []:
                text, *parameters = statement[1:] if statement[0] is True else statement
                db.execute(text, parameters).fetchall()
    assert steps
    return len(steps)
