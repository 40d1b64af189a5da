"""A database of each released version opens whole. `stored/write.py` shows what is in them."""

import json
import sqlite3
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

import rqfast
from rqfast.sql.objects import SCHEMA_VERSION
from tests.moving.stored import RELEASED, Version, unpack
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

each_version = pytest.mark.parametrize("version", RELEASED, ids=str)

MESSAGE = "seq, group_id, event, rank, due, headers, published_at, key, expires, error"
# The version that added a side table or a column, a read of it, and the read that finds the same after the upgrade.
MERGED = [
    (Version(4, 1), "SELECT seconds FROM rqfast_revised_day_offset", "SELECT day_offset FROM rqfast_5_revised_state"),
    (Version(4, 1), "SELECT * FROM rqfast_revised_tracebacks", "SELECT seq, traceback FROM rqfast_5_revised_dead"),
    (Version(4, 5), "SELECT *, 1 FROM rqfast_unfinished_ended", "SELECT prefix, ended FROM rqfast_5_unfinished_limits"),
    (
        Version(4, 1),
        "SELECT seq, retried FROM rqfast_revised_messages WHERE retried",
        "SELECT seq, failures FROM rqfast_5_revised_notes WHERE failures",
    ),
    (
        Version(4, 6),
        f"SELECT {MESSAGE}, attempts, started, crashes, ifnull(retried - forgiven, 0), locked_by "
        "FROM rqfast_unfinished_messages WHERE crashes AND started",
        f"SELECT {MESSAGE}, attempts, started, crashes, failures, token FROM rqfast_5_unfinished_queued "
        "JOIN (SELECT seq, started, crashes, failures FROM rqfast_5_unfinished_notes) USING (seq) "
        "WHERE crashes AND started",
    ),
    (
        Version(4, 5),
        "SELECT head, group_id, token, until FROM rqfast_unfinished_followers UNION "
        "SELECT value, group_id, token, until FROM rqfast_unfinished_followers, json_each(seqs) ORDER BY 1",
        "SELECT seq, group_id, token, lease_end FROM rqfast_5_unfinished_queued WHERE token GLOB '*+*' ORDER BY 1",
    ),
]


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
        assert queue.workers() == []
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


def versions(file: str) -> set[int]:
    return {version for (version,) in sql(file, "SELECT version FROM rqfast_schema")}


@pytest.mark.slow
@each_version
def test_an_upgrade_reaches_the_current_version_and_keeps_the_state_of_revision_1(file: str, version: Version) -> None:
    reads = [f"SELECT group_id, asked FROM rqfast_{REVISED}_groups WHERE asked"]
    if version >= Version(4, 5):
        reads += [f"SELECT * FROM rqfast_{UNFINISHED}_imports"]
    if version >= Version(4, 9):
        reads += [f"SELECT seq, expires, reason, moved_to FROM rqfast_{MOVED}_history"]
    before = {read: sql(file, read) for read in reads if version >= Version(4, 1)}
    merged = {new: sql(file, old) for since, old, new in MERGED if version >= since}
    assert all(before.values()) and all(merged.values()) and versions(file) == {version.number}
    assert call("schema", "upgrade", "--url", file, "--yes").ok
    assert versions(file) == {SCHEMA_VERSION}
    assert {read: sql(file, read.replace("rqfast_", "rqfast_5_")) for read in before} == before
    assert {read: sql(file, read) for read in merged} == merged
    assert call("verify", "--url", file).ok


@each_version
def test_a_file_is_opened_and_drained(file: str, version: Version) -> None:
    assert versions(file) == {version.number}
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
    assert versions(file) == {SCHEMA_VERSION}
    assert call("verify", "--url", file).ok


@pytest.mark.cluster("one node")
@each_version
def test_a_server_is_upgraded_opened_and_drained(file: str, version: Version) -> None:
    with Cluster(1) as cluster:
        status, body = cluster.nodes[0].request("POST", "/db/load", Path(file).read_bytes())
        assert status == 200, body
        for name in QUEUES:
            with pytest.raises(rqfast.SchemaError, match="run `rqfast schema upgrade`"):
                rqfast.connect(cluster.url, queue=name)
        assert cluster.query("SELECT DISTINCT version FROM rqfast_schema") == [(version.number,)]
        assert call("schema", "upgrade", "--url", cluster.url, "--yes").ok
        assert call("verify", "--url", cluster.url).ok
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
@each_version
def test_commands_that_only_read_refuse_old_tables_and_name_the_upgrade(file):
    before = dump(file)
    for command in (
        "verify", "verify --repair", "schema check", "schema check -q orders", "stats", "queues", "groups", "peek a",
        "find a", "history", "workers", "limits", "imports list", "schedules list", "dead list",
        "dead errors", "dead show 1",
    ):  # fmt: skip
        done = call(*command.split(), "--url", file)
        assert done.status != 0 and "rqfast schema upgrade" in " ".join((done.out + done.err).split()), command
    assert dump(file) == before


@pytest.mark.slow
@each_version
def test_an_upgrade_replaces_damaged_indexes_and_leaves_nothing_old(file):
    kept = {name for (name,) in sql(file, "SELECT name FROM sqlite_master WHERE name='rqfast_database'")}
    # If the pure-Python transport has created the default queue, its publishers continue.
    if sql(file, "SELECT 1 FROM sqlite_master WHERE sql GLOB 'CREATE TABLE messages(*'"):
        kept |= {"messages", "groups"}
    sql(file, "DROP INDEX rqfast_g_pri")
    assert call("schema", "upgrade", "--url", file, "--yes").ok
    assert call("verify", "--url", file).ok
    others = sql(file, "SELECT name FROM sqlite_master WHERE name NOT GLOB '*rqfast_5_*'")
    assert {name for (name,) in others} == {"rqfast_paused", "rqfast_schema", "sqlite_sequence"} | kept


@each_version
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


def since(first: Version) -> pytest.MarkDecorator:
    """Run a test with the first version that has something, and with the last one."""
    return pytest.mark.parametrize("version", [first, RELEASED[-1]], ids=str)


def change(file: str, text: str, *values: object) -> None:
    with closing(sqlite3.connect(file, isolation_level=None)) as db:
        assert db.execute(text, values).rowcount


def subscriptions(file: str, queue: str) -> dict[str, tuple[Any, ...]]:
    rows = call("subscriptions", "--url", file, "-q", queue, "--json").ok.json
    return {one["name"]: (one["serves"], one["workers"], one["backlog"]) for one in rows}


@since(Version(4))
def test_a_worker_that_has_reported_only_texts_leaves_its_subscriptions(file: str) -> None:
    serves = [
        "a (groups 'x'..)", "b (groups 'x1', \"'\")", "c (every group)", "d (groups 'a', 'b', 'c', ..)",
        "e (every group of table jobs)", "overdue handler a (every group)",
    ]  # fmt: skip
    change(file, "INSERT INTO rqfast_orders_workers VALUES('old',?,?,?)", 0, 4e9, json.dumps({"serves": serves}))
    with rqfast.connect(file, queue="orders") as queue:
        queue.publish_many((group, 1) for group in ("x1", "x2", "y"))
        backlogs = {"a": 2, "b": 1, "c": queue.stats().messages, "d": None, "e": None}
    found = subscriptions(file, "orders")
    assert {name: one[1:] for name, one in found.items() if name != "mail"} == {n: (0, b) for n, b in backlogs.items()}


@since(Version(4, 1))
def test_a_pause_finds_the_exact_groups_of_an_old_worker(file: str) -> None:
    about = json.dumps({"serves": ["rows (every group of table jobs)", "fail (groups 'a', 'b', 'c', ..)"]})
    change(file, "UPDATE rqfast_revised_workers SET about=?, seen_at=seen_at+1000", about)
    change(file, "UPDATE rqfast_revised_selections SET filters=?, seen_at=seen_at+1000", '[[["a","b","c","d"],null,2]]')
    change(file, "INSERT INTO rqfast_paused(subscription) VALUES('fail')")
    with rqfast.connect(file, queue=REVISED, clock=lambda: WRITTEN_AT) as queue:
        for group, priority in (("a", 1), ("d", 2), ("e", 2)):
            queue.publish(group, 0, priority=priority)
        assert [one.group_id for one in queue.groups(state="paused")] == ["d"]


@since(Version(4, 7))
def test_a_pause_finds_the_groups_of_an_old_report(file: str) -> None:
    with rqfast.connect(file, clock=lambda: WRITTEN_AT) as queue:
        queue.resume()
        queue.publish("mail", 0)
        assert {one.group_id for one in queue.groups(state="paused")} == {"mail", "paused"}


@since(Version(4))
def test_the_runs_of_a_schedule_keep_their_options(file: str) -> None:
    rules = {
        "report": [7200, None, 'last {"priority":3,"expires":0.5}', "shop"],
        "paused": ["0 2 * * *", "Europe/Madrid", "all", None],
    }
    for name, rule in rules.items():
        change(file, "UPDATE rqfast_orders_schedules SET rule=? WHERE name=?", json.dumps(rule), name)
    with rqfast.connect(file, queue="orders", clock=lambda: WRITTEN_AT) as queue:
        assert [(one.when, one.catch_up, one.worker) for one in queue.schedules()] == [
            ("0 2 * * * Europe/Madrid", "all", None),
            ("every 2:00:00", "last", "shop"),
        ]
        assert queue.run_schedule("report") and queue.run_schedule("paused")
        [run], [plain] = queue.peek("scheduled"), queue.peek("not scheduled")
        assert (run.priority, run.expires_at, plain.priority, plain.expires_at) == (3, WRITTEN_AT + 0.5, 0, None)


@since(Version(3))
def test_a_history_without_a_start_begins_with_its_first_row(file: str, version: Version) -> None:
    change(file, "UPDATE rqfast_orders_history SET done_at=done_at-60")
    if version == RELEASED[-1]:
        change(file, "UPDATE rqfast_orders_state SET kept_since=NULL")
    first = sql(file, "SELECT min(done_at) FROM rqfast_orders_history")
    rqfast.connect(file, queue="orders", clock=lambda: WRITTEN_AT).close()
    assert sql(file, "SELECT kept_since FROM rqfast_5_orders_state") == first


@since(Version(4))
def test_an_overdue_message_without_its_expiry_is_not_replayed(file: str) -> None:
    change(file, "UPDATE rqfast_orders_messages SET expires=32e9, attempts=1 WHERE group_id='ranked'")
    with rqfast.connect(file, queue="orders", clock=lambda: WRITTEN_AT + 1) as queue:
        queue.resume()
        queue.ack(queue.claim(group_id="ranked"))
        [handled] = queue.history("ranked")
        assert handled.expires_at == pytest.approx(WRITTEN_AT, abs=0.01)
        assert queue.replay("ranked", **PERIOD) == 0


@since(Version(4, 6))
@pytest.mark.parametrize(("started", "kept"), [(0, 0), (2, None), (3, 3)])
def test_a_start_that_a_retry_has_ended_is_cleared(file: str, started: int, kept: int | None) -> None:
    change(file, "UPDATE rqfast_unfinished_messages SET retried=2, started=? WHERE group_id='crashing'", started)
    rqfast.connect(file, queue=UNFINISHED, clock=lambda: WRITTEN_AT).close()
    assert sql(file, "SELECT started FROM rqfast_5_unfinished_notes WHERE group_id='crashing'") == [(kept,)]


@since(Version(4, 5))
def test_a_limit_that_was_set_again_during_its_removal_holds_and_moves(file: str) -> None:
    change(file, "INSERT INTO rqfast_unfinished_limits(prefix,upto,running) VALUES('freed/','freed0',500)")
    change(file, "INSERT INTO rqfast_unfinished_limit_counts(prefix) VALUES('freed/')")
    change(file, "INSERT INTO rqfast_unfinished_limit_sizes VALUES(6)")
    with rqfast.connect(file, queue=UNFINISHED, clock=lambda: WRITTEN_AT) as queue:
        assert call("verify", "--url", file).ok
        freed = 0
        while leases := queue.claim_many(limit=1000) or queue.claim_many(limit=1000):
            assert len(leases) <= 500
            freed += len(leases)
            queue.ack_many(leases)
        assert freed == WAITING_GROUPS
