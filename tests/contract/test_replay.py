"""`replay` returns the handled messages of a period from the history to the queue."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta, timezone

import pytest

from rqfast import ConfigError, InvalidMessage, Message, RqfastError
from tests.contract.operating import ALWAYS, ending_after

HOUR, DAY = 3600, 86_400


def at(seconds):
    return datetime.fromtimestamp(seconds, UTC)


def drain(view, **only):
    """Handle all that can be claimed. Return the events of each group."""
    events = {}
    while leases := view.claim_run(limit=1000, **only):
        events.setdefault(leases[0].group_id, []).extend(lease.event for lease in leases)
        assert not view.ack_many(leases)
    return events


def handle(view, *messages):
    view.publish_many(messages)
    drain(view)


@pytest.fixture
def view(q, clock):
    view = q.open(clock=clock)
    view.keep_history(DAY)
    return view


def test_the_messages_of_the_period_come_in_their_old_order_before_those_that_wait(view, clock):
    start = clock.now
    for n in range(5):
        handle(view, ("billing/7", n), ("billing/8", n), ("billing0", n), ("search/7", n))
        clock.advance(60)
    view.publish("billing/7", "waiting")
    since = at(start + 60).astimezone(timezone(timedelta(hours=9)))
    assert view.replay(prefix="billing/", since=since, until=at(start + 180)) == 6
    assert [one.event for one in view.history("billing/7")] == [4, 0]
    assert drain(view) == {"billing/7": [1, 2, 3, "waiting"], "billing/8": [1, 2, 3]}


@pytest.mark.parametrize("group", ["a", "X'61'", "it's \u202e%"])
def test_a_group_is_no_prefix_and_without_both_all_groups_return(view, group):
    handle(view, (group, 1), (group + "b", 2), ("z", 3))
    assert view.replay(group, **ALWAYS) == 1
    assert drain(view) == {group: [1]}
    assert view.replay(**ALWAYS) == 2


def test_a_message_is_unchanged_and_its_attempts_start_again(view, clock):
    seq = view.publish("a", {"n": 10**30}, 3, key="order-1", headers={"trace": "x"}, rank=2, expires=2 * HOUR)
    view.nack(view.claim())
    first = view.claim()
    view.ack(first)
    clock.advance(HOUR)
    assert view.replay("a", **ALWAYS) == 1
    [found] = view.find("order-1")
    assert (found.state, found.rank, found.expires_at) == ("ready", 2, pytest.approx(clock.now + HOUR, abs=0.01))
    again = view.claim(min_priority=3)
    assert (again.seq, again.raw, again.key, again.headers) == (seq, first.raw, "order-1", {"trace": "x"})
    assert (first.attempts, again.attempts) == (2, 1)


def test_delayed_messages_keep_the_order_in_which_they_were_handled(view, clock):
    handle(view, Message("a", "second", delay=10), ("a", "first"))
    clock.advance(20)
    handle(view, Message("a", "waiting", delay=HOUR))
    assert view.replay(**ALWAYS) == 2
    assert drain(view) == {"a": ["first", "second"]}


def test_only_handled_messages_return(view, clock):
    view.delete(view.publish("deleted", 0))
    view.publish_many([Message("cancelled", 0, key="k"), ("purged", 0), Message("expired", 0, expires=1), ("dead", 0)])
    assert view.cancel("k") == view.purge("purged") == 1
    view.dead_letter(view.claim(group_id="dead"), "no address")
    clock.advance(5)
    assert view.claim() is view.claim() is None
    handle(view, ("done", 1))
    assert view.replay(**ALWAYS) == 1
    assert drain(view) == {"done": [1]}
    assert {one.group_id for one in view.dead_letters()} == {"dead", "expired"}


def test_expired_messages_stay_out_and_the_others_can_still_expire(view, clock, caplog):
    handle(view, Message("a", "short", expires=10), Message("a", "long", expires=100), ("a", "forever"))
    clock.advance(50)
    assert view.claim() is view.claim() is None
    assert view.replay(**ALWAYS) == 2
    assert "left out 1 expired message" in caplog.text
    assert [one.event for one in view.history()] == ["short"]
    clock.advance(51)
    assert view.claim(wait=30).event == "forever"
    assert [(one.event, one.reason) for one in view.dead_letters()] == [("long", "expired")]


@pytest.mark.parametrize("way", ["slow handler", "counted retry", "uncounted retry", "deferred", "ended lease"])
def test_a_message_that_was_handled_after_its_expiry_stays_out(view, clock, way):
    view.publish("a", 1, key="code", expires=10)
    expires_at, lease = view.peek("a")[0].expires_at, view.claim(visibility=30)
    if way == "deferred":
        view.defer(lease, 30, count=False)
    elif way.endswith("retry"):
        view.nack(lease, 30, count=way == "counted retry")
    clock.advance(20)
    assert view.claim() is view.claim() is None
    if way != "slow handler":
        clock.advance(20)
        lease = view.claim()
    view.ack(lease)
    assert [(one.state, one.expires_at) for one in view.find("code")] == [("done", expires_at)]
    assert view.replay(**ALWAYS) == 0


@pytest.mark.parametrize("is_returned", [False, True])
@pytest.mark.parametrize(
    ("if_waiting", "expires", "left"),
    [("skip", 5, 80), ("skip", 500, 500), ("skip", None, None), ("replace", 5, 5), ("replace", None, None)],
)
def test_a_merged_message_has_the_merged_expiry(view, clock, is_returned, if_waiting, expires, left):
    view.publish("a", 1, key="code", expires=100)
    lease = view.claim(visibility=10)
    if is_returned:
        view.nack(lease, count=False)
    clock.advance(20)
    view.publish("a", 2, key="code", expires=expires, if_waiting=if_waiting)
    drain(view)
    assert [one.expires_at and round(one.expires_at - clock.now) for one in view.history()] == [left]


@pytest.mark.slow
def test_a_step_is_limited_in_bytes(q, view):
    handle(view, *(("a", [n, "é" * 250_000]) for n in range(20)))
    view.publish("a", [20])
    with ending_after(q, 1), pytest.raises(RqfastError, match="interrupted"):
        view.replay(**ALWAYS)
    assert view.stats().messages == 8 + 1 and view.claim() is None
    assert view.replay(**ALWAYS) == 12
    assert [event[0] for event in drain(view)["a"]] == list(range(21))


def test_a_large_group_waits_for_the_rest_although_its_first_message_expires(q, view, clock):
    handle(view, Message("a", 0, expires=10), *(("a", n) for n in range(1, 2001)))
    with ending_after(q, 1), pytest.raises(RqfastError, match="interrupted"):
        view.replay(**ALWAYS)
    clock.advance(20)
    assert view.claim() is view.claim() is None
    assert view.replay(**ALWAYS) == 1
    assert drain(view) == {"a": list(range(1, 2001))}


def test_running_and_paused_groups_keep_their_state(view):
    handle(view, ("running", 1), ("paused", 1))
    view.pause("paused")
    view.publish_many([("running", 2), ("running", 3)])
    lease = view.claim()
    assert view.replay(**ALWAYS) == 2
    assert view.claim() is None
    view.ack(lease)
    assert drain(view) == {"running": [1, 3]}
    view.resume("paused")
    assert drain(view) == {"paused": [1]}


@pytest.mark.parametrize("ahead", [-1, 0, HOUR])
def test_a_repetition_returns_no_message_twice(view, clock, ahead):
    since = at(clock.now)
    handle(view, ("a", 1), ("a", 2))
    clock.advance(10.123456)
    period = {"since": since, "until": at(clock.now + ahead)}
    assert [view.replay("a", **period) for _ in range(2)] == [2, 0]
    assert drain(view) == {"a": [1, 2]}
    clock.advance(2 * HOUR)
    assert view.replay("a", **period) == 0
    # The fix was wrong too.
    assert view.replay("a", since=since, until=at(clock.now)) == 2


def test_other_replays_in_between_do_not_hide_a_repetition(view, clock):
    periods = [{"since": at(clock.now), "until": at(clock.now + ahead)} for ahead in (HOUR, 3 * DAY + 1 / 7, 60)]
    handle(view, ("a", 1))
    for count in (1, 0):
        for period in periods:
            assert view.replay(**period) == count
            assert drain(view) == ({"a": [1]} if count else {})


def test_a_time_from_the_history_includes_its_message(view, clock):
    for n in range(5):
        clock.advance(1 / 7)
        handle(view, ("a", n))
    assert [view.replay(since=at(one.done_at), until=at(one.done_at)) for one in view.history()] == [1] * 5


def test_what_a_replay_remembers_is_pruned_with_the_history(q, view, clock):
    handle(view, ("a", 1))
    view.replay(since=at(clock.now), until=at(clock.now + HOUR))
    for left in (1, 0):
        clock.advance(DAY)
        view.publish("a", 2)
        q.open(clock=clock)
        assert q.sql(f"SELECT count(*) FROM {q.table('replayed')}") == [(left,)]


def test_without_a_history_the_error_names_keep_history(q):
    with pytest.raises(ConfigError, match="keep_history"):
        q.open().replay(**ALWAYS)


def test_it_warns_exactly_if_the_history_begins_later(view, clock, caplog):
    def warns(since):
        caplog.clear()
        view.replay("other", since=at(since), until=at(clock.now))
        return "the history begins at" in caplog.text

    turned_on = clock.now
    clock.advance(HOUR)
    handle(view, ("a", 1))
    view.keep_history(DAY)
    assert warns(turned_on - 1) and not warns(turned_on)
    clock.advance(2 * DAY)
    assert view.replay(**ALWAYS) == 0
    for keep in (DAY, 7 * DAY):
        view.keep_history(keep)
        assert warns(clock.now - DAY - 1) and not warns(clock.now - DAY)
    view.keep_history(None)
    view.keep_history(DAY)
    assert warns(clock.now - 1) and not warns(clock.now)


def test_it_warns_if_the_history_has_another_clock_than_the_caller(embedded_q, caplog):
    embedded_q.open(clock=lambda: datetime.now(UTC).timestamp() + DAY).keep_history(DAY)
    embedded_q.open().replay(**ALWAYS)
    assert "the queue's clock differs from the time of day by +86" in caplog.text


@pytest.mark.parametrize(
    ("wrong", "kind", "text"),
    [
        ({"since": None}, TypeError, "since must be a datetime"),
        ({"until": 1.7e9}, TypeError, "until must be a datetime"),
        ({"since": datetime(2020, 1, 1)}, InvalidMessage, "since must have a time zone"),
        ({"until": at(0)}, InvalidMessage, "since must not be after until"),
        ({"group_id": "a", "prefix": "a"}, InvalidMessage, "not both"),
    ],
)
def test_wrong_arguments_are_refused(embedded_q, wrong, kind, text):
    with pytest.raises(kind, match=text):
        embedded_q.open().replay(**ALWAYS | wrong)


@pytest.mark.slow
def test_no_waiting_message_comes_between_the_steps(q, view):
    sizes = {"a": 1500, "b": 1500, "c": 4500, "d": 2000, "e": 1}
    handle(view, *((group, n) for n in range(4500) for group, size in sizes.items() if n < size))
    view.publish_many(sizes.items())
    for group, is_complete in [("a", True), ("b", True), ("c", False), ("c", False), ("c", True), ("d", True)]:
        with ending_after(q, 1), pytest.raises(RqfastError, match="interrupted"):
            view.replay(**ALWAYS)
        assert drain(view, group_id=group) == ({group: list(range(sizes[group] + 1))} if is_complete else {})
        if is_complete:
            view.purge(group, history=True)
    assert view.replay(**ALWAYS) == 1


def test_a_large_group_continues_a_minute_after_an_interruption(q, view, clock):
    handle(view, *(("a", n) for n in range(2001)))
    with ending_after(q, 1), pytest.raises(RqfastError, match="interrupted"):
        view.replay(**ALWAYS)
    assert view.claim() is None
    assert view.peek("a")[0].error == "waiting for the rest of a replay"
    clock.advance(61)
    assert drain(view) == {"a": list(range(2000))}
    assert view.replay(**ALWAYS) == 1
