"""Schedules publish each of their runs exactly once, and messages that nobody claimed in time expire."""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from rqfast import InvalidMessage
from tests.support.views import Clock, Queue, View

MINUTE = 60
HOUR = 3600
DAY = 24 * HOUR


def runs(view: View, group: str = "a") -> list[Any]:
    """Claim and acknowledge all runs that are there. Return the seconds at which they were due."""
    found = []
    while (lease := view.claim("w", 60)) is not None:
        assert lease.group_id == group
        assert isinstance(lease.headers["run_at"], str)
        found.append(datetime.fromisoformat(lease.headers["run_at"]).timestamp())
        view.ack(lease)
    return found


def test_a_run_is_published_at_its_time(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    start = clock.now
    view.schedule("s", timedelta(minutes=5), "a", {"n": 1})
    assert view.claim("w") is None
    clock.advance(5 * MINUTE - 1)
    assert view.claim("w") is None
    clock.advance(1)
    lease = view.claim("w", 60)
    assert lease is not None
    assert (lease.group_id, lease.event, lease.headers["schedule"]) == ("a", {"n": 1}, "s")
    view.ack(lease)
    assert view.claim("w") is None
    for _ in range(3):
        clock.advance(5 * MINUTE)
        assert runs(view) == [pytest.approx(clock.now, abs=1)]
    [schedule] = view.schedules()
    assert (schedule.name, schedule.group_id, schedule.raw, schedule.paused) == ("s", "a", '{"n":1}', False)
    assert (schedule.last_at, schedule.next_at) == (start + 20 * MINUTE, start + 25 * MINUTE)


@pytest.mark.slow
def test_a_waiting_claim_gets_the_run(q: Queue) -> None:
    view = q.open()
    view.schedule("s", timedelta(seconds=1), "a", 1)
    lease = view.claim("w", 60, wait=30)
    assert lease is not None and lease.event == 1


def test_a_busy_client_publishes_runs_too(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.schedule("s", timedelta(minutes=1), "a", "run")
    view.publish_many([(f"g{n}", n) for n in range(100)])
    lease = view.claim("w", 600)
    clock.advance(MINUTE)
    events = []
    for _ in range(100):
        # It always finds a message, so it never polls.
        assert lease is not None
        events.append(lease.event)
        lease = view.claim("w", 600, ack=lease, wait=30)
    assert lease is not None
    assert "run" in [*events, lease.event]


@pytest.mark.parametrize(("catch_up", "count"), [("last", 1), ("none", 0), ("all", 10)])
def test_missed_runs(q: Queue, clock: Clock, catch_up: str, count: int) -> None:
    view = q.open(clock=clock)
    start = clock.now
    view.schedule("s", timedelta(hours=1), "a", catch_up=catch_up)
    clock.advance(10 * HOUR + 10 * MINUTE)
    expected = [start + n * HOUR for n in range(1, 11)]
    assert runs(view) == expected[len(expected) - count :]
    clock.advance(50 * MINUTE)
    assert runs(view) == [start + 11 * HOUR]


def test_each_run_is_published_once_by_many_clients(q: Queue, clock: Clock) -> None:
    first = q.open(clock=clock)
    views = [first, *(q.open(clock=clock) for _ in range(4))]
    for n in range(3):
        first.schedule(f"s{n}", timedelta(minutes=1), f"g{n}", n)
    claimed: list[int] = []
    with ThreadPoolExecutor(len(views)) as pool:
        for _ in range(4):
            clock.advance(MINUTE)
            for lease in [one for found in pool.map(lambda view: view.claim_many("w", 60, 10), views) for one in found]:
                claimed.append(lease.event)
                first.ack(lease)
            for lease in first.claim_many("w", 60, 10):
                claimed.append(lease.event)
                first.ack(lease)
    assert sorted(claimed) == sorted([0, 1, 2] * 4)


def test_the_same_declaration_changes_nothing(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.schedule("s", timedelta(hours=1), "a", 1)
    before = view.schedules()
    clock.advance(MINUTE)
    view.schedule("s", timedelta(hours=1), "a", 1)
    assert view.schedules() == before
    view.schedule("s", timedelta(hours=2), "b", 2)
    [schedule] = view.schedules()
    assert (schedule.group_id, schedule.raw) == ("b", "2")
    assert schedule.next_at == pytest.approx(clock.now + 2 * HOUR, abs=1)


def test_a_new_event_does_not_delay_the_next_run(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    start = clock.now
    for day in range(7):
        view.schedule("s", timedelta(days=7), "a", {"release": day}, catch_up=("all", "last")[day % 2])
        clock.advance(DAY)
    assert runs(view) == [start + 7 * DAY]


def test_runs_do_not_pile_up_while_only_other_groups_are_served(q: Queue, clock: Clock, caplog) -> None:
    view = q.open(clock=clock)
    modes = ("last", "none", "all")
    for mode in modes:
        view.schedule(mode, timedelta(hours=1), "a", mode, catch_up=mode)
    view.publish("a", "no run")
    view.run_schedule("last")
    for _ in range(4):
        clock.advance(HOUR)
        assert view.claim("w", prefix="other/") is None
    assert [one.event for one in view.peek("a")] == ["no run", "last", *["all"] * 4, "last", "none"]
    assert "schedule 'last' skips its previous run" in caplog.text and "schedule 'all'" not in caplog.text
    clock.advance(HOUR + 10 * MINUTE)
    view.claim("w", prefix="other/")
    assert [one.event for one in view.peek("a")] == ["no run", "last", *["all"] * 5, "last"]


def test_a_run_that_has_begun_is_not_replaced(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    start = clock.now
    view.schedule("s", timedelta(hours=1), "a")
    clock.advance(HOUR)
    view.nack(view.claim("w"))
    clock.advance(HOUR)
    view.claim("w", prefix="other/")
    assert runs(view) == [start + HOUR, start + 2 * HOUR]


@pytest.mark.slow
def test_cron_follows_the_time_of_day_if_the_queue_is_ahead(q: Queue) -> None:
    pytest.importorskip("cronsim")
    q.open().publish("b", 1, delay=DAY)
    q.execute(f"UPDATE {q.table('state')} SET t=t+?", 3 * HOUR)
    view = q.open()
    before = datetime.now(UTC)
    view.schedule("later", f"0 {(before.hour + 2) % 24} * * *", "later")
    view.schedule("often", "* * * * * *", "a")
    lease = view.claim("w", 60, wait=30)
    assert lease.group_id == "a" and view.peek("later") == []
    assert before <= datetime.fromisoformat(lease.headers["run_at"]) <= datetime.now(UTC) + timedelta(seconds=5)
    assert view.schedules()[0].next_at == (before.timestamp() // HOUR + 2) * HOUR


def test_a_changed_declaration_keeps_a_run_that_is_due(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    start = clock.now
    view.schedule("s", timedelta(hours=1), "a", 1)
    clock.advance(HOUR + MINUTE)
    view.schedule("s", timedelta(hours=3), "a", 2)
    assert runs(view) == [start + HOUR]
    assert view.schedules()[0].next_at == start + 4 * HOUR


def test_a_removed_schedule_never_runs_again(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.schedule("s", timedelta(hours=1), "a")
    view.schedule("other", timedelta(hours=2), "a")
    assert view.unschedule("s") and not view.unschedule("s")
    clock.advance(HOUR)
    assert view.claim("w") is None
    clock.advance(HOUR)
    assert len(runs(view)) == 1
    assert [one.name for one in view.schedules()] == ["other"]


def test_a_paused_schedule_runs_when_it_is_resumed(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    start = clock.now
    view.schedule("s", timedelta(hours=1), "a")
    assert view.pause_schedule("s") and not view.pause_schedule("x")
    clock.advance(3 * HOUR)
    assert view.claim("w") is None and view.schedules()[0].paused
    assert view.resume_schedule("s") and not view.resume_schedule("x")
    assert runs(view) == [start + 3 * HOUR]


def test_an_operator_starts_a_run(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.schedule("s", timedelta(hours=1), "a")
    view.pause_schedule("s")
    clock.advance(MINUTE)
    assert view.run_schedule("s") and not view.run_schedule("x")
    assert runs(view) == [clock.now]
    assert view.claim("w") is None
    [schedule] = view.schedules()
    assert schedule.next_at == clock.now + HOUR - MINUTE


def test_a_schedule_that_is_not_due_costs_no_write(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.schedule("s", timedelta(hours=1), "a")
    view.claim("w")
    entries = q.entries()
    for _ in range(20):
        assert view.claim("w") is None
    assert view.claim("w", wait=0.3) is None
    assert q.entries() == entries


def test_a_cron_expression_in_a_time_zone(q: Queue, clock: Clock) -> None:
    pytest.importorskip("cronsim")
    # The night before the clocks go forward in Madrid. 02:30 does not exist there on the 29th.
    clock.now = datetime(2026, 3, 28, 12, tzinfo=UTC).timestamp()
    view = q.open(clock=clock)
    view.schedule("s", "30 2 * * *", "a", tz="Europe/Madrid", catch_up="all")
    clock.advance(3 * DAY)
    times = []
    for _ in range(3):
        lease = view.claim("w", 60)
        assert lease is not None
        times.append(lease.headers["run_at"])
        view.ack(lease)
    assert times == ["2026-03-29T03:00:00+02:00", "2026-03-30T02:30:00+02:00", "2026-03-31T02:30:00+02:00"]
    assert view.claim("w") is None


def test_wrong_schedules_are_refused(q: Queue) -> None:
    pytest.importorskip("cronsim")
    view = q.open()
    for when in ("", "0 0 31 2,4 *", "0 2 * *", "61 * * * *", "0 0 30 2 *", timedelta(0), timedelta(seconds=1.5)):
        with pytest.raises(InvalidMessage, match=r"when|between two runs"):
            view.schedule("s", when, "a")
    with pytest.raises(InvalidMessage, match="time zone"):
        view.schedule("s", "0 2 * * *", "a", tz="Europe/Atlantis")
    with pytest.raises(InvalidMessage, match="tz="):
        view.schedule("s", timedelta(hours=1), "a", tz="Europe/Madrid")
    with pytest.raises(InvalidMessage, match="catch_up"):
        view.schedule("s", timedelta(hours=1), "a", catch_up="some")
    with pytest.raises(TypeError, match="when"):
        view.schedule("s", 5, "a")  # type: ignore[arg-type]
    assert view.schedules() == []


def expire(q: Queue, at: float, *seqs: int) -> None:
    """Set when messages expire, as a publish does."""
    for seq in seqs:
        row = f"SELECT seq,group_id,? FROM {q.table('messages')} WHERE seq=?"
        q.execute(f"INSERT INTO {q.table('notes')}(seq,group_id,expires) {row}", at, seq)
    q.execute(f"UPDATE {q.table('state')} SET next_timer=min(ifnull(next_timer,9e15),?)", at)


def test_a_message_that_was_not_claimed_in_time_expires(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    late, kept, other = view.publish("a", 1), view.publish("a", 2), view.publish("b", 3)
    expire(q, clock.now + MINUTE, late, other)
    clock.advance(MINUTE + 1)
    lease = view.claim("w", 60)
    assert lease is not None and lease.seq == kept
    assert view.claim("w", 60) is None
    assert [(one.seq, one.reason, one.attempts) for one in view.dead_letters()] == [
        (late, "expired", 0),
        (other, "expired", 0),
    ]


def test_a_message_that_was_claimed_in_time_does_not_expire(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    seq, retried = view.publish("a", 1), view.publish("b", 2)
    assert len(view.claim_many("w", 3 * MINUTE, 2)) == 2
    expire(q, clock.now + MINUTE, seq, retried)
    clock.advance(2 * MINUTE)
    assert view.claim("w") is None
    clock.advance(2 * MINUTE)
    assert len(view.claim_many("w", 60, 2)) == 2
    assert view.dead_letters() == []
