"""publish(if_waiting=) publishes nothing, or changes the waiting message with its group and key. cancel deletes it."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any

import pytest

from rqfast import LeaseLost, Message, StatementError
from tests.support.views import Clock, Lease, Queue, View, queue_name

MODES = ("skip", "replace")


def take(view: View, visibility: float = 600) -> Lease:
    """Claim the next message."""
    lease = view.claim("w", visibility)
    assert lease is not None
    return lease


# Each leaves the only message in a state in which it waits.
WAITING: dict[str, Callable[[View, Clock], object]] = {
    "ready": lambda view, clock: None,
    "paused": lambda view, clock: view.pause("g"),
    "parked": lambda view, clock: view.nack(take(view), 60),
    "returned": lambda view, clock: view.nack(take(view)),
    "deferred": lambda view, clock: view.defer(take(view), 60),
    "expired": lambda view, clock: (take(view, 5), clock.advance(6)),
    "redriven": lambda view, clock: (view.dead_letter(take(view), "why"), view.redrive()),
}


@pytest.mark.parametrize("state", WAITING)
def test_skip_publishes_nothing_while_one_waits(q: Queue, clock: Clock, state: str) -> None:
    view, other = q.open(clock=clock), q.open(clock=clock)
    seq = view.publish("g", 1, key="k", if_waiting="skip")
    WAITING[state](view, clock)
    assert view.publish("g", 2, key="k", if_waiting="skip") == seq
    assert other.publish("g", 3, key="k", if_waiting="skip") == seq
    assert [(message.seq, message.event) for message in view.find("k")] == [(seq, 1)]
    assert view.stats().messages == 1
    assert view.publish("g", 4, key="another", if_waiting="skip") > seq


@pytest.mark.parametrize("state", WAITING)
def test_replace_changes_the_event_and_keeps_the_place(q: Queue, clock: Clock, state: str) -> None:
    view = q.open(clock=clock)
    seq = view.publish("g", 1, key="k", headers={"old": 1, "h": 1})
    WAITING[state](view, clock)
    before = view.find("k")[0]
    view.publish("g", "later")
    assert view.publish("g", 2, 3, rank=9, delay=900, headers={"h": 2}, key="k", if_waiting="replace") == seq
    (found,) = view.find("k")
    assert (found.event, found.headers, found.attempts) == (2, {"h": 2}, 0)
    kept = ("seq", "group_id", "rank", "due_at", "published_at", "priority", "state")
    assert [getattr(found, name) for name in kept] == [getattr(before, name) for name in kept]
    assert view.publish("g", 3, key="k", if_waiting="replace") == seq
    assert view.find("k")[0].headers == {}
    clock.advance(61)
    view.resume("g")
    events = []
    while (lease := view.claim("w")) is not None:
        events.append(lease.event)
        view.ack(lease)
    assert sorted(events, key=str) == [3, "later"]


@pytest.mark.parametrize("mode", MODES)
def test_a_running_message_does_not_wait(q: Queue, mode: Any) -> None:
    view = q.open()
    first = view.publish("g", 1, key="k", if_waiting=mode)
    lease = take(view)
    second = view.publish("g", 2, key="k", if_waiting=mode)
    assert second > first
    assert view.publish("g", 3, key="k", if_waiting=mode) == second
    view.ack(lease)
    assert take(view).event == (2 if mode == "skip" else 3)


@pytest.mark.parametrize("mode", MODES)
def test_a_worker_cannot_finish_what_waits_again(q: Queue, clock: Clock, mode: Any) -> None:
    """Its lease has expired. If it could still acknowledge the message, nobody would handle the second publish."""
    view = q.open(clock=clock)
    view.publish("g", 1, key="k")
    view.publish("g", 2)
    run = view.claim_run("w", 5, 2)
    clock.advance(6)
    assert view.publish("g", 3, key="k", if_waiting=mode) == run[0].seq
    assert view.ack_many(run) == run
    assert take(view).seq == run[0].seq


def test_many_at_once(q: Queue) -> None:
    view = q.open()
    waiting = view.publish("g", 0, key="old")
    seqs = view.publish_many(
        [
            Message("a", 1, key="k", if_waiting="skip"),
            Message("a", 2, key="k", if_waiting="skip"),
            Message("b", 3, key="plain"),
            Message("b", 4, key="plain", if_waiting="replace"),
            Message("b", 5, key="plain", if_waiting="replace"),
            Message("g", 6, key="old", if_waiting="replace"),
            Message("d", 7, key="new", if_waiting="skip"),
            Message("d", 8, key="new"),
        ],
        atomic=True,
    )
    assert seqs[0] == seqs[1] and seqs[2] == seqs[3] == seqs[4] and seqs[5] == waiting
    assert len({*seqs}) == 5
    events = {key: [message.event for message in view.find(key)] for key in ("k", "plain", "old", "new")}
    assert events == {"k": [1], "plain": [5], "old": [6], "new": [7, 8]}
    assert sorted(group.group_id for group in view.groups()) == ["a", "b", "d", "g"]


def test_one_request_leaves_the_same_as_one_call_after_the_other(q: Queue, clock: Clock) -> None:
    choose = random.Random(1).choice
    news = [
        Message(
            choose("gh"), n, key=choose("abcd"), rank=choose((0, 0, 1)), delay=choose((0, 0, 50)),
            expires=choose((None, 10, 99)), if_waiting=choose((None, *MODES)),
        )
        for n in range(48)
    ]  # fmt: skip
    view, left = q.open(clock=clock), []
    for step in (1, 16):
        for start in range(0, len(news), step):
            view.publish_many(news[start : start + step])
        found = view.peek("g", limit=99) + view.peek("h", limit=99)
        left.append([(one.event, one.rank, one.due_at, one.expires_at) for one in found])
        view.purge(everything=True)
    assert left[0] == left[1] and 8 < len(left[0]) < 48


def test_the_last_replace_wins_although_groups_travel_apart(q: Queue) -> None:
    view = q.open()
    news = [Message(f"g{n % 10}", n, key=f"k{n % 10}", if_waiting="replace") for n in range(60)]
    view.publish_many([Message(f"g{n % 23}", 0) for n in range(600)] + news)
    assert [[one.event for one in view.find(f"k{n}")] for n in range(10)] == [[n] for n in range(50, 60)]


@pytest.mark.parametrize("later", [{"delay": 60}, {"rank": 1}], ids=str)
def test_the_newest_value_is_delivered_last(q: Queue, later: dict[str, Any]) -> None:
    view = q.open()
    view.publish("g", 1, key="k", **later)
    view.publish("g", 2, key="k")
    view.publish("g", 3, key="k", if_waiting="replace")
    assert [message.event for message in view.peek("g")] == [2, 3]


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("state", ["parked", "deferred"])
def test_the_new_time_counts_from_when_it_can_be_claimed(q: Queue, clock: Clock, state: str, mode: Any) -> None:
    view = q.open(clock=clock)
    seq = view.publish("g", 1, key="k", expires=5)
    WAITING[state](view, clock)
    view.publish("g", 2, key="k", if_waiting=mode, expires=10)
    clock.advance(69)
    assert view.claim("w", wait=10).seq == seq


def test_a_skip_does_not_die_with_the_last_attempt_of_a_dead_worker(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.publish("g", 1, key="k", expires=5)
    WAITING["expired"](view, clock)
    view.publish("g", 2, key="k", if_waiting="skip")
    assert view.claim("w", wait=10).attempts == 1


def test_a_copy_with_a_known_dedup_id_does_not_wait(q: Queue) -> None:
    view = q.open()
    view.publish("g", 1, key="k", dedup_id="d")
    view.ack(take(view))
    news = [Message("g", 1, key="k", dedup_id="d"), Message("g", 2, key="k", if_waiting="skip")]
    seqs = view.publish_many(news, atomic=True)
    assert seqs[1] > seqs[0]
    assert [message.event for message in view.find("k")] == [2]


def test_the_last_of_several_that_wait(q: Queue) -> None:
    view = q.open()
    seqs = [view.publish(group, 1, key="k") for group in "aab"]
    assert view.publish("a", 2, key="k", if_waiting="replace") == seqs[1]
    assert [message.event for message in view.find("k")] == [1, 2, 1]


def acknowledging(view: View, news: list[Message]) -> None:
    view.publish("source", 0)
    view.ack(view.claim("w", group_id="source"), publish=news)


WAYS: dict[str, Callable[[View, list[Message]], object]] = {
    "publish": lambda view, news: [
        view.publish(new.group_id, new.event, key=new.key, if_waiting=new.if_waiting) for new in news
    ],
    "publish_many": lambda view, news: view.publish_many(news),
    "atomic": lambda view, news: view.publish_many(news, atomic=True),
    "ack": acknowledging,
}


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("way", WAYS)
def test_only_messages_of_the_same_group_count(q: Queue, way: str, mode: Any) -> None:
    view = q.open()
    view.publish("copy", 0, key="k")
    WAYS[way](view, [Message(group, n, key="k", if_waiting=mode) for n, group in enumerate("abab", 1)])
    expected = {"copy": [0], "a": [1], "b": [2]} if mode == "skip" else {"copy": [0], "a": [3], "b": [4]}
    assert {group: [one.event for one in view.peek(group)] for group in expected} == expected
    assert len(view.find("k")) == view.cancel("k") == 3


def test_find_returns_the_oldest_of_all_groups(q: Queue) -> None:
    view = q.open()
    seqs = [view.publish(group, 1, key="k") for group in "cabc"]
    assert [message.seq for message in view.find("k", 3)] == seqs[:3]


def test_with_an_acknowledgement(q: Queue) -> None:
    """The acknowledged message does not wait any more. If its lease was lost, nothing changes."""
    view = q.open()
    view.publish("g", 1, key="k")
    lease = take(view)
    again = Message("g", 2, key="k", if_waiting="skip")
    view.ack(lease, publish=[again])
    assert [message.event for message in view.find("k")] == [2]
    with pytest.raises(LeaseLost):
        view.ack(lease, publish=[Message("g", 3, key="k", if_waiting="replace")])
    assert [message.event for message in view.find("k")] == [2]


def test_in_another_queue(q: Queue) -> None:
    view, other = q.open(), q.open(queue=(name := queue_name()))
    for event in (1, 2):
        view.publish("g", 0)
        view.ack(take(view), publish=[Message("h", event, key="k", if_waiting="replace", queue=name)])
        assert [message.event for message in other.find("k")] == [event]
    other.ack(take(other))
    view.publish("g", 0)
    view.ack(take(view), publish=[Message("h", 3, key="k", if_waiting="skip", queue=name)])
    assert [message.event for message in other.find("k")] == [3]


def test_another_queue_with_older_tables_must_be_upgraded_first(q: Queue) -> None:
    view, other = q.open(), q.open(queue=(name := queue_name()))
    other.publish("a", 1, key="k")
    q.execute("UPDATE rqfast_schema SET version=4 WHERE queue=?", name)
    view.publish("g", 0)
    lease, new = take(view), Message("b", 2, key="k", if_waiting="replace", queue=name)
    with pytest.raises(StatementError, match=r"nothing was applied.*rqfast schema upgrade"):
        view.ack(lease, publish=[new])
    q.execute("UPDATE rqfast_schema SET version=5 WHERE queue=?", name)
    view.ack(lease, publish=[new])
    assert [(message.group_id, message.event) for message in other.find("k")] == [("a", 1), ("b", 2)]


def test_statements_are_committed_in_any_case(q: Queue) -> None:
    """The message that waits will see their effect."""
    view = q.open()
    q.execute(f"CREATE TABLE {q.queue}_own(n INT)")
    try:
        for n in range(3):
            statement = [f"INSERT INTO {q.queue}_own VALUES(?)", n]
            seq = view.publish("g", n, key="k", if_waiting="skip", with_statements=[statement])
            assert seq == 1
        assert q.sql(f"SELECT n FROM {q.queue}_own ORDER BY n") == [(0,), (1,), (2,)]
    finally:
        q.execute(f"DROP TABLE {q.queue}_own")


@pytest.mark.parametrize("if_waiting", ["skip", "replace"])
def test_a_message_with_finished_steps_does_not_wait(q: Queue, if_waiting: Any) -> None:
    view = q.open()
    view.publish("g", 1, key="k")
    lease = take(view)
    view.save_step(lease, "charge", 7)
    view.nack(lease)
    view.publish("g", 2, key="k", if_waiting=if_waiting)
    assert [(message.event, list(message.steps)) for message in view.find("k")] == [(1, ["charge"]), (2, [])]


@pytest.mark.parametrize("state", WAITING)
def test_cancel_deletes_what_waits(q: Queue, clock: Clock, state: str) -> None:
    view = q.open(clock=clock)
    view.publish("g", 1, key="k", dedup_id="d")
    WAITING[state](view, clock)
    view.publish("h", 2, key="other")
    assert view.cancel("k") == 1
    assert view.cancel("k") == 0
    assert view.find("k") == []
    assert view.publish("h", 3, dedup_id="d") == 3, "its dedup id is free again"
    assert take(view).event == 2


def test_cancel_keeps_running_messages_and_dead_letters(q: Queue) -> None:
    view = q.open()
    for group in "abcd":
        view.publish(group, group, key="k")
    running, dead = take(view), take(view)
    view.dead_letter(dead, "why")
    assert view.cancel("k") == 2
    assert [(message.event, message.state) for message in view.find("k")] == [("a", "running"), ("b", "dead")]
    view.ack(running)
    assert view.groups() == []


def test_cancel_takes_many_in_steps(embedded_q: Queue) -> None:
    view = embedded_q.open()
    view.publish_many(Message(f"g{n % 7}", n, key="k" if n % 3 else "other") for n in range(9000))
    assert view.cancel("k") == 6000
    assert view.stats().messages == 3000
