"""A database of each released version opens whole. `stored/write.py` shows what is in them."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

import rqfast
from rqfast.sql.objects import CURRENT, Version
from tests.moving.stored import RELEASED, unpack
from tests.moving.stored.read import drain, open_and_drain, sql
from tests.moving.stored.write import (
    HOUR,
    LARGE_EVENT,
    LONE,
    MOVED,
    PERIOD,
    QUEUES,
    REVISED,
    UNFINISHED,
    WAITING_GROUPS,
    WRITTEN_AT,
)
from tests.support.cluster import Cluster
from tests.support.command import call

pytestmark = pytest.mark.parametrize("version", RELEASED, ids=str)


@pytest.fixture
def file(version: Version, tmp_path: Path) -> str:
    return str(unpack(version, tmp_path))


def dump(file: str) -> list[str]:
    with closing(sqlite3.connect(file)) as db:
        return list(db.iterdump())


def open_and_drain_revised(url: str) -> None:
    now = WRITTEN_AT
    with rqfast.connect(url, queue=REVISED, create=False, clock=lambda: now) as queue:
        [dead] = queue.dead_letters()
        assert dead.traceback is not None and 'raise ValueError("no such customer")' in dead.traceback
        assert [worker.name for worker in queue.workers()] == ["writer"]
        assert drain(queue) == {}
        now += HOUR + 1
        limited = {"limited/running": [(0, 2)], "limited/asked": [(0, 1)], "limited/other": [(0, 1)]}
        assert drain(queue) == {"retried": [(0, 2)], **limited}
        # The schedule runs at 12:00. The queue's time was 08:00 when the time of day went back to 07:00.
        now = WRITTEN_AT + 5 * HOUR - 1
        assert drain(queue) == {}
        now += 2
        assert drain(queue) == {"scheduled": [(0, 1)]}
        assert queue.redrive() == 1
        assert drain(queue) == {"failing": [(0, 1)]}


def open_and_drain_unfinished(url: str) -> None:
    now = WRITTEN_AT
    with rqfast.connect(url, queue=UNFINISHED, create=False, clock=lambda: now) as queue:
        queue.publish_many([("imported", number) for number in range(21)], resume="import")
        freed = []
        while leases := queue.claim_many(limit=WAITING_GROUPS) or queue.claim_many():
            freed += [lease.group_id for lease in leases]
            queue.ack_many(leases)
        assert sorted(freed) == sorted(f"freed/{number}" for number in range(WAITING_GROUPS))
        now += HOUR + 1
        imported = [*((number, 2) for number in range(20)), (20, 1)]
        assert drain(queue) == {"imported": imported, "compressed": [(LARGE_EVENT, 1)]}
        # It has crashed while it ran alone, so no handler gets it again.
        queue.resume("crashing")
        worker = rqfast.Worker(url, queue=UNFINISHED, clock=lambda: now)
        worker.subscriber(group="crashing", max_attempts=2, dead_letter=True)(lambda event: None)
        assert worker.run(burst=True).acked == 0
        assert [one.group_id for one in queue.dead_letters()] == ["crashing"]


def open_and_replay_moved(url: str) -> None:
    with rqfast.connect(url, queue=MOVED, create=False, clock=lambda: WRITTEN_AT + HOUR) as queue:
        assert [(one.state, one.moved_to) for one in queue.history("bill")] == [("dead", "failed-bills")]
        assert [one.event for one in queue.history("code")] == ["long", "short"]
        # A replay leaves out the message that was moved, and the one that has expired.
        assert queue.replay(**PERIOD) == 1
        assert drain(queue) == {"code": [("long", 1)], "failed-bills": [("failed", 1)]}


def open_and_drain_lone(url: str) -> None:
    now = WRITTEN_AT + HOUR - 1
    with rqfast.connect(url, queue=LONE, create=False, clock=lambda: now) as queue:
        assert drain(queue) == {}
        now += 2
        assert drain(queue) == {"parked": [(4, 2), *((number, 1) for number in range(5, 10))]}
        now += HOUR
        assert drain(queue) == {"extended": [(0, 2)]}


def versions(file: str) -> set[Version]:
    return {Version(*row[1:]) for row in sql(file, "SELECT * FROM rqfast_schema")}


@pytest.mark.slow
def test_an_upgrade_reaches_the_current_version_and_keeps_the_state_of_revision_1(file: str, version: Version) -> None:
    reads = [
        f"SELECT * FROM rqfast_{REVISED}_day_offset",
        f"SELECT * FROM rqfast_{REVISED}_tracebacks",
        f"SELECT * FROM rqfast_{REVISED}_selections",
        f"SELECT seq, retried FROM rqfast_{REVISED}_messages WHERE retried",
        f"SELECT group_id, asked FROM rqfast_{REVISED}_groups WHERE asked",
    ]
    if version >= Version(4, 5):
        messages = f"rqfast_{UNFINISHED}_messages"
        [(columns,)] = sql(file, f"SELECT group_concat(name) FROM pragma_table_info('{messages}')")
        crashes = f"SELECT {columns} FROM {messages} WHERE crashes AND started"
        reads += [f"SELECT * FROM rqfast_{UNFINISHED}_trials" if version == Version(4, 5) else crashes]
        reads += [f"SELECT * FROM rqfast_{UNFINISHED}_{table}" for table in ("imports", "followers", "ended")]
    if version >= Version(4, 9):
        reads += [f"SELECT seq, expires, reason, moved_to FROM rqfast_{MOVED}_history"]
    before = {read: sql(file, read) for read in reads if version >= Version(4, 1)}
    assert all(before.values()) and versions(file) == {version}
    assert call("schema", "upgrade", "--url", file).ok
    assert versions(file) == {CURRENT}
    assert {read: sql(file, read) for read in before} == before
    assert call("verify", "--url", file).ok


def test_a_file_is_opened_and_drained(file: str, version: Version) -> None:
    assert versions(file) == {version}
    for name in QUEUES:
        open_and_drain(file, name, version.number)
    if version >= Version(4, 1):
        open_and_drain_revised(file)
    if version >= Version(4, 5):
        open_and_drain_unfinished(file)
    if version >= Version(4, 9):
        open_and_replay_moved(file)
        open_and_drain_lone(file)
    assert sql(file, "SELECT * FROM rqfast_paused") == [("mail",)]
    assert versions(file) == {CURRENT}
    assert call("verify", "--url", file).ok


@pytest.mark.cluster("one node")
def test_a_server_is_checked_opened_and_drained(file: str, version: Version) -> None:
    with Cluster(1) as cluster:
        status, body = cluster.nodes[0].request("POST", "/db/load", Path(file).read_bytes())
        assert status == 200, body
        assert call("verify", "--url", cluster.url).ok
        if version.number < 4:
            assert [queue["messages"] for queue in call("queues", "--url", cluster.url, "--json").ok.json] == [14, 14]
        assert cluster.query("SELECT DISTINCT version FROM rqfast_schema") == [(version.number,)]
        for name in QUEUES:
            open_and_drain(cluster.url, name, version.number)
        if version >= Version(4, 1):
            open_and_drain_revised(cluster.url)
        if version >= Version(4, 5):
            open_and_drain_unfinished(cluster.url)
        if version >= Version(4, 9):
            open_and_replay_moved(cluster.url)
            open_and_drain_lone(cluster.url)
        assert call("verify", "--url", cluster.url).ok


@pytest.mark.slow
@pytest.mark.parametrize("command", ["verify", "verify --repair", "schema check", "schema check -q orders"])
def test_sound_tables_pass_the_checks_and_stay_as_they_are(file: str, command: str) -> None:
    before = dump(file)
    assert call(*command.split(), "--url", file).ok
    assert dump(file) == before


@pytest.mark.slow
def test_damage_is_repaired_without_an_upgrade(file: str) -> None:
    before = dump(file)
    sql(file, "DROP INDEX rqfast_g_pri")
    sql(file, "UPDATE groups SET ready_at=4e9 WHERE group_id='ranked'")
    assert call("schema", "check", "--url", file).status == 1
    [report] = call("verify", "--url", file, "--json").json
    assert [found["subject"] for found in report["findings"]] == ["rqfast_g_pri", "ranked"]
    assert call("verify", "--repair", "--url", file).ok
    assert sorted(dump(file)) == sorted(before)


@pytest.mark.slow
def test_counting_messages_leaves_the_version_and_gives_the_same_figures(file: str, version: Version) -> None:
    def counted() -> list[dict[str, Any]]:
        found = call("queues", "--url", file, "--json").ok.json + call("stats", "--url", file, "--json").ok.json
        return [{key: value is None if key.endswith("_age") else value for key, value in one.items()} for one in found]

    # Whatever the date is, the default queue has groups in every state. The other one stays paused.
    sql(file, "UPDATE rqfast_state SET paused=0")
    sql(file, f"UPDATE messages SET lock_expiry=lock_expiry*2, due=iif(due>{WRITTEN_AT + 60},due*2,due)")
    before = counted()
    assert all(before[0][state] for state in ("ready", "running", "retrying", "delayed", "paused", "dead")), before
    assert sql(file, "SELECT DISTINCT version FROM rqfast_schema") == [(version.number,)]
    assert call("schema", "upgrade", "--url", file).ok
    assert counted() == before


def test_an_old_history_can_be_replayed(file, version, caplog):
    period = {"since": datetime.fromtimestamp(0, UTC), "until": datetime.fromtimestamp(WRITTEN_AT + HOUR, UTC)}
    with rqfast.connect(file, queue="orders", create=False, clock=lambda: WRITTEN_AT) as queue:
        queue.keep_history(HOUR)
        handled = [(one.seq, one.raw) for one in reversed(queue.history("handled")) if one.state == "done"]
        assert bool(handled) == (version.number >= 3)
        assert queue.replay("handled", **period) == len(handled)
        assert [(one.seq, one.raw) for one in queue.peek("handled")] == handled
    assert "the history begins at" in caplog.text
    if version >= Version(4, 7):
        with rqfast.connect(file, queue=REVISED, create=False, clock=lambda: WRITTEN_AT) as queue:
            assert queue.replay("replayed", **PERIOD) == 0
            assert queue.replay("replayed", **period | {"until": datetime(2100, 1, 1, tzinfo=UTC)}) == 1
            queue.ack(queue.claim(group_id="replayed"))
            assert queue.replay("replayed", **PERIOD) == 0
    assert call("verify", "--url", file).ok
