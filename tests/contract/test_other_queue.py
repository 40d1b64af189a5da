"""An acknowledgement publishes into another queue of the same database: `Message(queue=)`."""

from __future__ import annotations

import threading
from typing import Any

import pytest

from rqfast import InvalidMessage, LeaseLost, Message, StatementError
from tests.contract.together import at_once
from tests.support.views import Clock, Lease, Queue, View, queue_name


@pytest.fixture
def name() -> str:
    """The name of the other queue."""
    return queue_name()


def leased(view: View, visibility: float = 30) -> Lease:
    view.publish("g", 1)
    lease = view.claim("w", visibility, wait=10)
    assert lease is not None
    return lease


def test_a_message_arrives_as_it_was_published(q: Queue, name: str) -> None:
    view, other = q.open(), q.open(queue=name)
    first = other.publish("42", "first")
    messages = [
        ("here", 1),
        Message("42", {"a": 1}, headers={"h": 1}, key="k", queue=name),
        Message("new", "x'00'", priority=3, dedup_id="d", queue=name),
        Message("43", "twice", dedup_id="d", queue=name),
        Message("42", 0, rank=-1, queue=name),
        Message("here", 2, queue=q.queue),
    ]
    view.ack(leased(view), publish=messages)
    assert [message.event for message in view.peek("here")] == [1, 2]
    assert [(one.event, one.headers, one.key) for one in other.peek("42")] == [
        (0, {}, None), ("first", {}, None), ({"a": 1}, {"h": 1}, "k"),
    ]  # fmt: skip
    lease = other.claim("w", min_priority=3)
    assert lease is not None and lease.event == "x'00'"
    assert other.publish("44", "again", dedup_id="d") == lease.seq > first
    assert (view.stats().messages, other.stats().messages) == (2, 4)


def test_the_queue_without_a_name(default_q: Queue, name: str) -> None:
    default, view = default_q.open(), default_q.open(queue=name)
    view.ack(leased(view), publish=[Message("g", 2, queue="")])
    assert [message.event for message in default.peek("g")] == [2]
    assert view.stats().messages == 0


def test_a_lost_ack_publishes_nothing(q: Queue, name: str) -> None:
    view, other = q.open(), q.open(queue=name)
    lease = leased(view)
    view.ack(lease)
    with pytest.raises(LeaseLost):
        view.ack(lease, publish=[Message("g", 2, dedup_id="d", queue=name)])
    assert other.stats().messages == 0
    assert other.publish("g", 3, dedup_id="d") == 1


def test_a_queue_that_does_not_exist(q: Queue) -> None:
    view = q.open()
    lease = leased(view)
    with pytest.raises(StatementError, match=r"queue 'nowhere'.*nothing was applied.*does not exist yet"):
        view.ack(lease, publish=[("here", 1), Message("g", 2, queue="nowhere")])
    assert view.stats().messages == 1
    view.ack(lease)


def test_what_is_refused(q: Queue, name: str) -> None:
    view = q.open()
    lease = leased(view)
    with pytest.raises(InvalidMessage, match=r"item 1: queue must be 1 to 24 lower-case letters"):
        view.ack(lease, publish=[("g", 1), Message("g", 2, queue="No Name")])
    with pytest.raises(InvalidMessage, match="item 0: queue must be a str"):
        view.ack(lease, publish=[Message("g", 2, queue=0)])  # type: ignore[arg-type]
    with pytest.raises(InvalidMessage, match="queue= needs an acknowledgement"):
        view.publish_many([Message("g", 2, queue=name)], atomic=True)
    assert view.stats().messages == 1


def test_a_waiting_claim_wakes_up(q: Queue, name: str) -> None:
    view, other = q.open(), q.open(queue=name, max_poll=30)
    found: list[Any] = []
    waiting = threading.Thread(target=lambda: found.append(other.claim("w", wait=20)))
    waiting.start()
    view.ack(leased(view), publish=[Message("g", 2, queue=name)])
    waiting.join(20)
    assert not waiting.is_alive()
    assert found[0] is not None and found[0].event == 2


def test_acks_share_a_commit(q: Queue, name: str) -> None:
    view, other = q.open(), q.open(queue=name)
    view.publish_many((f"g{n}", n) for n in range(20))
    leases = view.claim_many("w", limit=20)
    view.ack(leases[7])
    before = q.entries()
    outcomes = at_once(
        q, [lambda t, one=one: t.ack(one, publish=[Message("g", one.event, queue=name)]) for one in leases]
    )
    # On a busy machine, some threads start late.
    assert q.entries() - before < 20
    assert isinstance(outcomes.pop(7), LeaseLost)
    assert outcomes == [None] * 19
    assert sorted(one.event for one in other.peek("g", 100)) == sorted(
        one.event for one in leases if one is not leases[7]
    )


def test_delays_count_from_now_in_an_idle_queue(q: Queue, name: str, clock: Clock) -> None:
    view, other = q.open(clock=clock), q.open(queue=name, clock=clock)
    other.publish("g", 1)
    clock.advance(3600)
    view.ack(leased(view), publish=[Message("h", 2, queue=name), Message("i", 3, delay=60, queue=name)])
    (now,), (later,) = other.peek("h"), other.peek("i")
    assert (now.published_at, now.due_at, later.due_at) == (clock.now, clock.now, clock.now + 60)


def test_a_wrong_clock_ends_no_lease_of_the_other_queue(q: Queue, name: str) -> None:
    ahead = Clock()
    view, other = q.open(clock=ahead), q.open(queue=name, clock=Clock())
    lease = leased(other, visibility=600)
    ahead.advance(3600)
    view.ack(leased(view), publish=[Message("g", 2, queue=name)])
    assert other.claim("w2") is None
    other.ack(lease)
    lease = other.claim("w2")
    assert lease is not None and lease.event == 2
