"""What arrives when rqfast takes over a queue, and what the old clients can do afterwards. This is rule 13."""

import sqlite3
from collections import Counter
from contextlib import closing

import pytest

import rqfast
from rqfast.sql import Statements
from tests.moving.mixed import NOT_ON_HUBS, REFUSED
from tests.support.legacy_tables import by_group, order

# -- stored messages ---------------------------------------------------------------------------------


@NOT_ON_HUBS
def test_messages_arrive_with_their_order_ids_and_priority(move):
    old = move.open_old()
    for n in range(3):
        old.publish("low", n)
        old.publish("high", n, 3)
    old.publish("handled", 0)
    move.execute(f"DELETE FROM {move.objects_of_harel()[1]} WHERE group_id='handled'")
    view = move.take_over()
    assert move.command("verify").ok
    [first] = view.claim_many("w", 60, 10, min_priority=1)
    assert (first.group_id, first.seq, first.priority, first.attempts) == ("high", 2, 3, 1)
    view.nack(first)
    assert view.publish("low", 3) == 8
    assert by_group(view) == {"low": [0, 1, 2, 3], "high": [0, 1, 2]}


@NOT_ON_HUBS
def test_groups_keep_their_turns(move, clock):
    old = move.open_old(clock)
    for group in "bca":
        old.publish(group, 0)
    for _ in "bca":
        old.nack(old.claim())
        clock.advance(1)
    for group in "zxy":
        old.publish(group, 0)
    assert "".join(group for group, _ in order(move.take_over(clock=clock))) == "zxybca"


@NOT_ON_HUBS
def test_leases_and_parkings_keep_their_ends(move, clock):
    old = move.open_old(clock)
    for group in ("held", "parked", "lapsed", "free"):
        for n in range(2):
            old.publish(group, n)
    old.claim(100)
    old.nack(old.claim(), 200)
    old.claim(1)
    clock.advance(2)
    view = move.take_over(clock=clock)
    assert move.command("verify").ok

    def claim_after(seconds):
        clock.advance(seconds)
        return sorted((lease.group_id, lease.event) for lease in view.claim_many("w", 1000, 10))

    assert claim_after(0) == [("free", 0), ("lapsed", 0)]
    assert [claim_after(seconds) for seconds in (97, 2, 98, 2)] == [[], [("held", 0)], [], [("parked", 0)]]


@NOT_ON_HUBS
def test_a_message_arrives_although_its_publisher_died_before_it_added_the_group(move):
    move.open_old().publish("g", 1)
    move.execute(f"DELETE FROM {move.objects_of_harel()[0]}")
    assert order(move.take_over()) == [("g", 1)]


# -- publishers --------------------------------------------------------------------------------------


def test_publishers_alternating_in_one_group_are_worked_in_order_of_commit(move, clock):
    old = move.open_old(clock)
    old.publish("g", 0)
    view = move.take_over(clock=clock)
    publishers = (old, view, move.open_old(clock))
    for n in range(1, 13):
        publishers[n % 3].publish("g", n)
        clock.advance(0.5)
    assert order(view) == [("g", n) for n in range(13)]
    assert move.command("verify").ok


def test_only_the_first_publish_sets_the_priority_of_a_group(move):
    old = move.open_old()
    view = move.take_over()
    view.pause("paused first")
    view.publish("ours", 0, 1)
    for group in ("new", "paused first", "ours"):
        for priority in (3, 4):
            old.publish(group, 0, priority)
    view.resume("paused first")
    priorities = {lease.group_id: lease.priority for lease in view.claim_many("w", 60, 10)}
    assert priorities == {"new": 3, "paused first": 3, "ours": 1}


def test_a_publish_frees_no_group_that_is_paused_busy_or_limited(move, clock):
    old = move.open_old(clock)
    view = move.take_over(clock=clock)
    view.limit("limited/", running=1)
    view.pause("paused")
    view.publish_many((group, 0) for group in ("busy", "parked", "limited/a", "limited/b"))
    held = {lease.group_id: lease for lease in view.claim_many("w", 60, 10)}
    view.nack(held.pop("parked"), 10)
    assert sorted(held) == ["busy", "limited/a"]
    for group in ("paused", "busy", "parked", "limited/b", "limited/c"):
        old.publish(group, 1)
    assert move.command("verify").ok
    assert view.claim_many("w", 60, 10) == []
    view.ack_many(list(held.values()))
    view.resume("paused")
    clock.advance(11)
    assert by_group(view) == {"paused": [1], "busy": [1], "parked": [0, 1], "limited/b": [0, 1], "limited/c": [1]}
    assert move.command("verify").ok


def test_a_publish_goes_after_messages_that_are_due_and_before_those_that_are_not(move, clock):
    old = move.open_old(clock)
    view = move.take_over(clock=clock)
    view.publish("due", 0, delay=10)
    view.publish("not due", 0, delay=100)
    clock.advance(20)
    view.publish("other", 0)
    for group in ("due", "not due"):
        old.publish(group, 1)
    assert by_group(view) == {"due": [0, 1], "not due": [1], "other": [0]}


def test_groups_of_old_publishers_wait_their_turn(move):
    """With the old client alone, the backlog gets one of these claims."""
    old = move.open_old()
    view = move.take_over()
    view.publish_many([("backlog", n) for n in range(15)])
    for group in ("trickle 1", "trickle 2"):
        old.publish(group, 0)
    served = Counter()
    for n in range(15):
        lease = view.claim("w")
        served[lease.group_id] += 1
        view.ack(lease)
        if lease.group_id != "backlog":
            old.publish(lease.group_id, n)
    assert served == {"backlog": 5, "trickle 1": 5, "trickle 2": 5}


# -- workers -----------------------------------------------------------------------------------------


def test_old_workers_fail_and_never_find_an_empty_queue(move, clock):
    old = move.open_old(clock)
    old.publish("g", 0)
    held = old.claim(10)
    view = move.take_over(clock=clock)

    def check_claims():
        for worker in (old, move.open_old(clock)):
            with pytest.raises(REFUSED, match="no such column"):
                worker.claim()

    check_claims()
    with pytest.raises(REFUSED, match="no such column"):
        old.nack(held)
    # Its ack changes nothing, so the message comes again.
    old.ack(held)
    assert view.claim("w") is None
    clock.advance(11)
    check_claims()
    assert order(view) == [("g", 0)]
    check_claims()


# -- other queues ------------------------------------------------------------------------------------


@NOT_ON_HUBS
def test_a_queue_that_was_never_harels_has_nothing_of_it(any_q):
    for queue in (None, "orders"):
        any_q.open(queue=queue)
    assert any_q.objects_of_harel() == any_q.sql("SELECT name FROM sqlite_master WHERE sql LIKE '%harel%'") == []


def test_the_statements_of_rqfast_do_not_compile_the_triggers(tmp_path):
    """SQLite compiles only the triggers of the tables that a statement or another trigger writes."""
    rqfast.connect(tmp_path / "q.db", prefix="harel").close()
    with closing(sqlite3.connect(tmp_path / "q.db")) as db:
        stored = db.execute("SELECT name,tbl_name,sql FROM sqlite_master WHERE sql IS NOT NULL").fetchall()
    theirs = {"harel_transport_messages", "harel_transport_groups"}
    assert len([name for name, table, _ in stored if table in theirs]) == 4
    statements = Statements("prefix:harel")
    texts = [*statements.queue.values(), *statements.operate.values()]
    texts += [text for _, table, text in stored if table not in theirs]
    assert [text for text in texts if "harel_transport" in text] == []
