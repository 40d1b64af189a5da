"""Reads and limits in queues that are too large for the shortcuts of small ones."""

from __future__ import annotations

import random
import sqlite3
import threading
from collections import Counter

import pytest

from rqfast import Database, Message
from tests.support.command import call
from tests.support.selection import size

TENANTS, GROUPS = 12, 3000


def all_groups(view, **options):
    found = page = view.groups(order="name", limit=700, **options)
    while page:
        page = view.groups(order="name", limit=700, after=page[-1], **options)
        found = found + page
    return found


def stir(view, clock, dice, names):
    """Bring some groups into each state."""

    def some():
        return dice.sample(names, dice.choice((3, 40, 150)))

    def message(name):
        return Message(name, 0, rank=dice.choice((0, 0, -1, 1)), delay=dice.choice((0, 5, 1000)))

    def claim():
        chosen = view.claim_many(prefix=f"t{dice.randrange(TENANTS)}/", limit=30, visibility=dice.choice((5, 1000)))
        view.nack_many(chosen[::3], dice.choice((0, 5, 1000)))
        view.ack_many(chosen[1::3])

    def limit():
        prefix = dice.choice(["", "t", "t1", f"t{dice.randrange(TENANTS)}/", f"t{dice.randrange(TENANTS)}/1"])
        kind = dice.choice([{"running": 1}, {"running": 60}, {"rate": (5, 8)}, {"running": None}])
        view.limit(prefix, **(kind if prefix not in ("", "t") or dice.random() < 0.5 else {"running": None}))

    steps = [
        lambda: view.publish_many([message(name) for name in some()]),
        lambda: view.pause([*some(), "empty"]),
        lambda: view.resume(some()),
        lambda: view.claim_run(limit=3),
        lambda: clock.advance(dice.choice((0.5, 5, 6))),
        *[claim, limit] * 2,
    ]
    for step in dice.sample(steps, 5):
        step()
        clock.advance(dice.choice((0, 0.25)))


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(size(4, 20)))
def test_the_numbers_agree_with_the_states_of_all_groups(q, clock, seed):
    dice, view = random.Random(seed), q.open(clock=clock)
    names = [f"t{n % TENANTS}/{n}" for n in range(GROUPS)]
    dice.shuffle(names)
    for start in range(0, GROUPS, 250):
        view.publish_many([(name, 0) for name in names[start : start + 250]])
        clock.advance(1)
    messages = q.table("places")
    heads = f"SELECT group_id,(SELECT due FROM {messages} WHERE group_id=g.group_id ORDER BY rank,due,seq LIMIT 1)"
    for _ in range(12):
        stir(view, clock, dice, names)
        if dice.random() < 0.3:
            # This is too early for most of them, which is allowed.
            q.execute(f"UPDATE {q.table('groups')} SET ready_at=0 WHERE paused=0 AND waits_for IS NULL AND rowid%3=0")
        groups, stats = all_groups(view), view.stats()
        due = dict(q.sql(f"{heads} FROM {q.table('groups')} g"))
        [(later,)] = q.sql(f"SELECT count(*) FROM {messages} WHERE due>?", clock())
        states = Counter(group.state for group in groups)
        limited = Counter(group.limited_by for group in groups if group.limited_by is not None)
        oldest = min((due[group.group_id] for group in groups if group.state == "ready"), default=None)

        assert (stats.groups, stats.ready, stats.paused) == (len(due), states["ready"], states["paused"])
        assert (stats.messages, stats.delayed) == (sum(group.depth for group in groups), later + limited.total())
        assert stats.oldest_ready_age == (oldest and pytest.approx(clock() - oldest, abs=1e-4))
        assert {limit.prefix: limit.waiting for limit in view.limits() if limit.waiting} == limited
    view.pause()
    assert (view.stats().ready, view.stats().delayed, view.stats().oldest_ready_age) == (0, later, None)


def test_messages_that_were_deleted_by_hand_are_not_ready(q):
    view = q.open()
    view.publish_many((f"g{n}", n) for n in range(GROUPS))
    q.execute(f"DELETE FROM {q.table('messages')} WHERE seq>5")
    assert view.stats().ready == 5


def test_a_group_continues_after_its_head_was_deleted_by_hand(q, clock):
    view = q.open(clock=clock)
    view.publish_many([("g", "deleted"), ("g", "next")])
    q.execute(f"DELETE FROM {q.table('messages')} WHERE seq=1")
    assert view.claim("w", 30) is None
    clock.advance(31)
    assert view.claim("w", wait=10).event == "next"


def test_pages_by_name_have_each_group_once(q):
    view, names = q.open(), sorted(f"{start}/{n}" for start in "abc" for n in range(800))
    view.publish_many((name, 0) for name in reversed(names))
    view.pause(names[::2])
    assert [group.group_id for group in all_groups(view)] == names
    assert [group.group_id for group in all_groups(view, prefix="b/")] == names[800:1600]
    assert [group.group_id for group in all_groups(view, state="paused")] == names[::2]
    assert [group.group_id for group in view.groups(order="name", prefix="b/", after="a/1", limit=1)] == ["b/0"]
    assert view.groups(order="name", prefix="b/", after="c/1") == []


def test_more_than_10000_limits_are_listed_and_can_be_removed(q):
    view = q.open()
    view.limit("tenant-10500/", running=2)
    numbers = "WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n+1 FROM c WHERE n<10499)"
    rows = "SELECT printf('tenant-%05d/',n),printf('tenant-%05d0',n),2 FROM c"
    q.execute(f"INSERT INTO {q.table('limits')}(prefix,upto,running) {numbers} {rows}")
    assert len(view.limits()) == 10_500
    assert call("limits", "remove", "tenant-10500/", "--url", q.url, "--queue", q.queue).ok
    assert view.limits()[-1].prefix == "tenant-10499/"


def test_a_worker_can_hold_more_than_10000_messages(q, clock):
    view = q.open(clock=clock)
    view.publish_many((f"g{n}", n) for n in range(10_500))
    assert len(view.claim_many("w", limit=10_500)) == 10_500
    about = (
        '{"name":"w","version":null,"subscriptions":[],"handled":0,"failed":0,"mean_seconds":null,'
        '"overdue":[],"modules":{}}'
    )
    q.execute(f"INSERT INTO {q.table('workers')} VALUES('w',?,?,?)", clock(), clock(), about)
    assert [worker.holds for worker in view.workers()] == [10_500]


def test_only_the_first_limit_changes_the_schema(embedded_q):
    q, view = embedded_q, embedded_q.open()
    view.limit("a/", running=1, rate=(5, 1))
    before = q.sql("PRAGMA schema_version")
    view.limit("b/", running=1)
    view.limit("long/", rate=(1, 1))
    view.limit("a/", None)
    view.limit("long/", None)
    assert q.sql("PRAGMA schema_version") == before
    assert q.sql(f"SELECT size FROM {q.table('limit_sizes')}") == [(2,)]


def test_a_group_deep_in_its_line_is_served_next_to_many_limits(q, clock):
    view = q.open(clock=clock)
    for tenant in range(40):
        view.limit(f"t{tenant}/", running=1)
    view.publish_many((f"t{tenant}/{n}", n) for n in range(3) for tenant in range(40))
    assert not view.ack_many(view.claim_many(limit=100))
    view.publish("mail", 0)
    view.ack(view.claim(group_id="mail"))
    for name in ("t7/2", "t7/1"):
        clock.advance(3)
        view.ack(view.claim(group_id=name, wait=10))


def test_json_says_that_the_default_limit_has_cut_a_list(embedded_q):
    q = embedded_q
    q.open().publish_many((f"g{n}", n) for n in range(150))
    words = ["groups", "--json", "--url", q.url, "--queue", q.queue]
    cut = call(*words)
    assert (cut.status, len(cut.json), cut.err) == (0, 100, "rqfast: Showing the first 100. Use --limit for more.\n")
    assert len(call(*words, "--limit", "100").ok.json) == 100


def test_work_in_a_file_does_not_wait_for_a_slow_read(embedded_q, monkeypatch):
    reads, may_end = threading.Event(), threading.Event()

    def connect(*arguments, real=sqlite3.connect, **options):
        db = real(*arguments, **options)
        db.create_function("slow", 0, lambda: reads.set() or may_end.wait(60))
        return db

    monkeypatch.setattr(sqlite3, "connect", connect)
    view = embedded_q.open()
    transport = getattr(view, "transport", view)
    database = Database(transport) if transport is view else type(view)(Database(transport))
    results = []
    reader = threading.Thread(target=lambda: results.append(database.query("SELECT slow()")))
    reader.start()
    try:
        assert reads.wait(30)
        view.publish("a/1", 1)
        lease = view.claim(prefix="a/")
        assert view.steps(lease) == {}
        view.ack(lease)
    finally:
        may_end.set()
        reader.join()
    assert results == [[[1]]]
