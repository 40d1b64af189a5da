"""`claim_ahead` claims several messages at once, and `ack_soon` acknowledges in the background."""

from __future__ import annotations

from pathlib import Path

import pytest

import rqfast
from tests.support.cluster import wait_until
from tests.support.script import run_python
from tests.support.views import Clock, Queue

AHEAD = {"claim_ahead": 8, "ack_soon": True}


def test_a_loop_gets_each_message_once_and_in_order(q: Queue) -> None:
    """It ends with None when the queue is empty, not when the next message of a group waits for an ack."""
    view = q.open(**AHEAD)
    view.publish_many([("a", n) for n in range(20)] + [(f"g{n % 10}", n) for n in range(100)])
    done: dict[str, list[int]] = {}
    last = None
    while (lease := view.claim(ack=last)) is not None:
        done.setdefault(lease.group_id, []).append(lease.event)
        assert lease.attempts == 1
        last = None if lease.event % 2 else lease
        if last is None:
            view.ack(lease)
    assert done == {"a": list(range(20))} | {f"g{k}": list(range(k, 100, 10)) for k in range(10)}
    assert view.stats().messages == 0


def test_only_claims_with_the_same_arguments_get_a_lease(q: Queue) -> None:
    view, other = q.open(**AHEAD), q.open()
    view.publish_many([(f"g{n}", n) for n in range(8)])
    first = view.claim("w", 60)
    assert first is not None and first.event == 0
    assert other.claim() is None, "all are leased"
    assert view.claim("w", 30) is None
    assert view.claim("w", 60, 1) is None
    assert view.claim("w", 60, group_id="g1") is None
    second = view.claim("w", 60)
    assert second is not None and second.event == 1 and second.remaining() > 50


def test_closing_returns_what_waits(q: Queue) -> None:
    view, other = q.open(**AHEAD), q.open()
    view.publish_many([(f"g{n}", n) for n in range(8)])
    first = view.claim()
    assert first is not None
    view.ack(first)
    view.close()
    assert [(lease.event, lease.attempts) for lease in other.claim_many(limit=9)] == [(n, 1) for n in range(1, 8)]


def test_groups_that_were_returned_unused_keep_their_turn(q: Queue) -> None:
    view, other = q.open(**AHEAD), q.open()
    view.publish_many([(f"g{n}", n) for n in range(30)])
    first = view.claim()
    assert first is not None
    view.nack(first)
    view.close()
    assert [other.claim_many(limit=1)[0].event for _ in range(30)] == [*range(1, 30), 0]


@pytest.mark.slow
def test_leases_return_when_half_of_their_time_is_over(q: Queue) -> None:
    """The caller needs the other half for its work."""
    view, other = q.open(**AHEAD), q.open()
    view.publish_many([(f"g{n}", n) for n in range(4)])
    first = view.claim("w", 4)
    assert first is not None
    found = wait_until("the other leases to return", lambda: other.claim_many(limit=9))
    assert found[0].attempts == 1 and first.remaining() > 0


def test_an_ack_in_the_background_that_fails(q: Queue, caplog: pytest.LogCaptureFixture) -> None:
    strict, lenient = q.open(ack_soon=True), q.open(ack_soon=True, lost="warn")
    strict.publish_many([("a", 1), ("b", 2)])
    for view in (strict, lenient):
        lease = view.claim()
        assert lease is not None
        assert strict.release(lease.group_id)
        view.ack(lease)
    with pytest.raises(rqfast.LeaseLost, match="group 'a'") as raised:
        strict.flush()
    assert raised.value.__notes__ == ["1 of 1 calls in the background failed; this is the first failure"]
    strict.flush()
    lenient.flush()
    assert "group 'b'" in caplog.text
    assert strict.stats().messages == 2


@pytest.mark.slow
def test_an_ack_is_saved_at_the_end_of_a_program(tmp_path: Path) -> None:
    """It closes the queues that are still open."""
    script = """
import rqfast
queue = rqfast.connect("queue.db", claim_ahead=8, ack_soon=True)
queue.publish_many([("a", 1), ("b", 2)])
queue.ack(queue.claim())
"""
    ran = run_python(tmp_path, "-c", script)
    assert (ran.returncode, ran.stderr) == (0, "")
    with rqfast.connect(tmp_path / "queue.db") as queue:
        assert [(lease.event, lease.attempts) for lease in queue.claim_many(limit=9)] == [(2, 1)]


def test_each_prefix_has_its_own_leases(q: Queue) -> None:
    view, other = q.open(**AHEAD), q.open()
    view.publish_many([(f"{kind}/{n}", f"{kind}{n}") for n in range(3) for kind in "abc"])
    assert [view.claim(prefix=prefix).event for prefix in ("a/", "b/")] == ["a0", "b0"]
    assert [lease.event for lease in other.claim_many(limit=9)] == ["c0", "c1", "c2"]
    assert [view.claim(prefix=prefix).event for prefix in ("b/", "a/", "a/")] == ["b1", "a1", "a2"]
    assert view.claim(prefix="a/") is None


@pytest.mark.parametrize("timers_ran", [False, True])
@pytest.mark.parametrize("then", ["claim", "wait", "close"])
def test_a_message_expires_while_it_waits_here(q: Queue, clock: Clock, then: str, timers_ran: bool) -> None:
    view, other = q.open(claim_ahead=8, clock=clock), q.open(clock=clock)
    view.publish_many([("report", "slow"), rqfast.Message("door", "open", expires=1), ("door", "lock")])
    assert view.claim().event == "slow"
    clock.advance(2)
    if timers_ran:
        assert other.claim(group_id="none") is None
    if then == "wait":
        wait_until("the dead letter", lambda: other.claim(group_id="none") is None and other.dead_letters())
    if then != "claim":
        view.close()  # It may have claimed the next message ahead.
    lease = view.claim() if then == "claim" else other.claim(wait=30)
    assert (lease.event, lease.attempts) == ("lock", 1)
    assert [(dead.event, dead.reason, dead.attempts) for dead in other.dead_letters()] == [("open", "expired", 0)]


def test_the_rest_of_a_run_expires_when_it_goes_back(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.publish_many([rqfast.Message("g", n, expires=seconds) for n, seconds in enumerate((1, 1, 9))])
    first, _, _ = view.claim_run(limit=3)
    clock.advance(2)
    assert view.claim() is None
    assert view.peek("g")[0].expires_at is None
    view.nack(first)
    assert [lease.event for lease in view.claim_run(limit=3)] == [0, 2]
    assert [(dead.event, dead.reason) for dead in view.dead_letters()] == [(1, "expired")]


def test_leases_under_a_rate_do_not_pile_up(q: Queue) -> None:
    """A rate counts claims. After a slow message, those that waited here would all start at once."""
    view, other = q.open(**AHEAD), q.open()
    view.limit("api/", rate=(4, 3600))
    view.publish_many([(f"{name}/{n}", n) for name in ("free", "api") for n in range(4)])
    assert view.claim("w", 3600).group_id == "free/0"
    running = {f"free/{n}" for n in range(4)}
    wait_until("leases to return", lambda: {one.group_id for one in other.groups(state="running")} == running)
    assert [(one.group_id, one.attempts) for one in other.claim_many(limit=9)] == [(f"api/{n}", 1) for n in range(4)]


def test_leases_return_when_the_queue_is_paused(q: Queue) -> None:
    view, other = q.open(**AHEAD), q.open()
    view.publish_many([(f"g{n}", n) for n in range(8)])
    assert view.claim("w", 3600).event == 0
    other.pause()
    wait_until("leases to return", lambda: other.stats().running == 1)
    assert view.claim("w", 3600) is None
    other.resume()
    assert [(one.event, one.attempts) for one in other.claim_many(limit=9)] == [(n, 1) for n in range(1, 8)]


@pytest.mark.parametrize("seconds", [8, 16])
@pytest.mark.parametrize("groups", [5, 8, 20])
def test_a_slow_loop_serves_all_groups(q, clock, groups, seconds):
    """Most leases go back unused, and their groups must not start at the end of the line each time."""
    view = q.open(claim_ahead=8, clock=clock)
    view.publish_many([(f"g{g}", n) for g in range(groups) for n in range(4 * groups)])
    served = []
    for _ in range(2 * groups):
        lease = view.claim("w", 30, wait=30)
        served.append(lease.group_id)
        view.stats()  # As during real work, the claim in the background gets time to start.
        clock.advance(seconds)
        view.ack(lease)
    assert len(set(served)) == groups, served
