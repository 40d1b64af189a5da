"""Rows whose time is over are deleted, whatever the load looks like. tests/scale/test_month.py combines all of it."""

from __future__ import annotations

import pytest

from rqfast import Message
from tests.support.cluster import wait_until

HOUR, DAY = 3600, 86_400


def rows(q, table):
    return q.sql(f"SELECT count(*) FROM {q.table(table)}")[0][0]


def drain(view):
    while leases := view.claim_many(limit=2000):
        view.ack_many(leases)


def add_lanes(q, count, at):
    numbers = f"WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n+1 FROM c WHERE n<{count})"
    q.execute(f"INSERT INTO {q.table('lane')}(lane,n,at) {numbers} SELECT printf('%08x',n*715827),0,{at} FROM c")


def keep_working(view, what, condition):
    def after_a_call():
        view.publish("work", 1)
        return condition()

    wait_until(what, after_a_call, timeout=60, every=0.01)


@pytest.mark.slow
def test_repeated_imports_keep_only_the_ids_of_their_window(q, clock):
    view = q.open(clock=clock, dedup_window=10)
    for night in range(3):
        view.publish_many(Message(f"g{n % 50}", n, dedup_id=f"{night}-{n}") for n in range(20_000))
        assert rows(q, "dedup") == 20_000
        clock.advance(11)


def test_ids_go_within_an_hour_after_the_last_import(q, clock):
    view = q.open(clock=clock, dedup_window=HOUR)
    view.publish_many(Message("g", n, dedup_id=f"old-{n}") for n in range(7000))
    clock.advance(HOUR - 60)
    seq = view.publish("g", 0, dedup_id="new")
    clock.advance(120)
    keep_working(view, "the old ids to go", lambda: rows(q, "dedup") == 1)
    assert view.publish("g", 0, dedup_id="new") == seq


@pytest.mark.parametrize("client", ["stays", "is new"])
def test_the_history_ends_even_if_no_id_is_a_multiple_of_64(q, clock, client):
    """Each duplicate uses up an id, so all messages here have odd ones."""
    view = q.open(clock=clock, dedup_window=DAY)
    view.keep_history(600)
    view.publish("g", 0, dedup_id="known")
    view.publish_many([one for n in range(300) for one in (Message("g", 0, dedup_id="known"), (f"g{n}", n))])
    drain(view)
    assert rows(q, "history") == 301
    clock.advance(HOUR)
    if client == "stays":
        keep_working(view, "the history to end", lambda: not rows(q, "history"))
    else:
        q.open(clock=clock).publish("g", 1)
        q.open(clock=clock)
        assert not rows(q, "history")


def test_workers_that_always_crash_are_forgotten(q, clock):
    view = q.open(clock=clock)
    for name, at in (("old", clock() - DAY - 1), ("new", clock() - HOUR)):
        q.execute(f"INSERT INTO {q.table('workers')} VALUES(?,?,?,'{{}}')", name, at, at)
    view.publish("g", 1)
    q.open(clock=clock)
    assert q.sql(f"SELECT id FROM {q.table('workers')}") == [("new",)]


def test_the_lanes_of_many_short_lived_clients_go_after_a_day(q, clock):
    view = q.open(clock=clock)
    add_lanes(q, 3000, clock() - DAY + 1.5 * HOUR)
    clock.advance(HOUR)
    view.publish("g", 1)
    q.open(clock=clock)
    assert rows(q, "lane") > 3000
    clock.advance(HOUR)
    keep_working(view, "the lanes to go", lambda: rows(q, "lane") < 20)
    assert view.claim(group_id="g") is not None


def test_a_client_that_only_opens_deletes_nothing_by_its_own_clock(q, clock):
    view = q.open(clock=clock)
    seq = view.publish("g", 1, dedup_id="once")
    q.open(clock=lambda: clock() + 7 * DAY).stats()
    assert rows(q, "dedup") == 1
    assert view.publish("g", 1, dedup_id="once") == seq


def test_the_crashes_of_a_removed_row_are_forgotten_after_30_days(q, clock):
    q.open(clock=clock).publish("g", 1)
    for name, days in (("old", 31), ("new", 29)):
        q.execute(f"INSERT INTO {q.table('crashed')} VALUES(?,0,1,0,?)", name, clock() - days * DAY)
    q.open(clock=clock)
    assert q.sql(f"SELECT name FROM {q.table('crashed')}") == [("new",)]
