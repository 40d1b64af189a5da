"""publish(expires=): a message that nobody claims in time becomes a dead letter."""

from __future__ import annotations

import pytest

from rqfast import Message
from tests.support.views import Clock, Queue

T = 1_700_000_000.0


def next_timer(q: Queue) -> float | None:
    """Return when a client must run the timers."""
    return q.sql(f"SELECT next_timer FROM {q.table('state')}")[0][0]  # type: ignore[no-any-return]


def test_a_message_expires_after_its_due_time(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.publish("g", 1)
    assert next_timer(q) is None
    view.publish("g", 2, expires=60)
    view.publish("g", 3, expires=60, delay=30, key="k")
    assert [message.expires_at for message in view.peek("g")] == [None, T + 60, T + 90]
    assert view.find("k")[0].expires_at == T + 90
    assert next_timer(q) == T + 60


def test_the_timer_is_that_of_the_first(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.publish_many([Message("g", 1, expires=90), Message("g", 2), Message("g", 3, expires=70)])
    assert next_timer(q) == T + 70
    view.publish("g", 4, expires=80)
    assert next_timer(q) == T + 70
    view.publish("g", 5, expires=0.5)
    assert next_timer(q) == pytest.approx(T + 0.5)


def test_a_new_event_brings_its_own_time(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.publish("g", 1, key="k", expires=60)
    clock.advance(50)
    view.publish("g", 2, key="k", if_waiting="skip", expires=60)
    view.publish("g", 2, key="k", if_waiting="skip", expires=1)
    assert view.find("k")[0].expires_at == T + 110
    view.publish("g", 3, key="k", if_waiting="replace", expires=30)
    assert view.find("k")[0].expires_at == T + 80
    view.publish("g", 4, key="k", if_waiting="replace")
    assert view.find("k")[0].expires_at is None


def test_what_nobody_claims_in_time_becomes_a_dead_letter(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.publish("g", 1, key="k", expires=60)
    view.publish("h", 2)
    clock.advance(61)
    # It does not wait any more, whether or not it was removed already.
    seq = view.publish("g", 3, key="k", if_waiting="skip")
    leases = view.claim_many("w", limit=2)
    if len(leases) == 1:  # The first claim only removed the message that had expired.
        leases += view.claim_many("w", limit=2, wait=10)
    assert sorted(lease.event for lease in leases) == [2, 3]
    (dead,) = view.dead_letters()
    assert (dead.event, dead.reason) == (1, "expired")
    assert [message.seq for message in view.find("k")] == [dead.seq, seq]


@pytest.mark.parametrize("count", [True, False])
def test_a_message_that_was_claimed_does_not_expire(q: Queue, clock: Clock, count: bool) -> None:
    view = q.open(clock=clock)
    view.publish("g", 1, expires=60)
    lease = view.claim("w")
    assert lease is not None
    view.nack(lease, 100, count=count)
    clock.advance(101)
    again = view.claim("w", wait=10)
    assert again is not None and again.event == 1
    assert view.dead_letters() == []


def test_a_message_that_was_claimed_in_time_is_delivered_again(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    for event in ("a", "b"):
        view.publish("g", event, expires=5)
    view.publish("h", 1)
    lease = view.claim("w", group_id="g")
    assert lease is not None
    view.nack(lease)
    clock.now += 10
    assert [found.event for found in view.claim_run("w", limit=10, group_id="g")] == ["a"]
    view.release("g")
    assert sorted(str(found.event) for found in view.claim_many("w", limit=10)) == ["1", "a"]
