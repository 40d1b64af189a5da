"""Handled messages are kept for as long as the queue says, and failed attempts leave their error."""

from __future__ import annotations

from datetime import timedelta

import pytest

from rqfast import InvalidMessage
from tests.support.views import Clock, Queue, View

DAY = 86400.0


def handle(view: View, *events: int, group: str = "a") -> None:
    """Publish messages, and acknowledge each."""
    for event in events:
        view.publish(group, event, key=f"order-{event}")
        lease = view.claim("w", 60)
        assert lease is not None
        view.ack(lease)


def past(view: View, group: str | None = None) -> list[tuple[int, str]]:
    return [(message.event, message.state) for message in view.history(group)]


def test_a_handled_message_is_found_while_it_is_kept(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    assert view.stats().history_seconds is None
    handle(view, 1)
    assert view.history() == view.find("order-1") == []
    view.keep_history(timedelta(days=7))
    assert view.stats().history_seconds == 7 * DAY
    handle(view, 2)
    [found] = view.history()
    assert view.find("order-2") == view.find(seq=found.seq) == [found]
    assert (found.event, found.state, found.attempts, found.worker_id) == (2, "done", 1, "w")
    assert found.done_at is not None and found.claimed_at is not None and found.done_at >= found.claimed_at
    clock.advance(8 * DAY)
    handle(view, 3)
    assert past(view) == [(3, "done")]
    view.keep_history(None)
    assert view.history() == []
    handle(view, 4)
    assert view.history() == []


def test_the_newest_come_first_page_by_page(q: Queue) -> None:
    view = q.open()
    view.keep_history(DAY)
    for n in range(7):
        handle(view, n, group=f"g{n % 2}")
    page = view.history(limit=3)
    events = []
    while page:
        events += [message.event for message in page]
        page = view.history(limit=3, before=page[-1])
    assert events == [6, 5, 4, 3, 2, 1, 0]
    assert past(view, "g1") == [(5, "done"), (3, "done"), (1, "done")]


def test_what_an_operator_deletes_is_kept_as_deleted(q: Queue) -> None:
    view = q.open()
    view.keep_history(DAY)
    handle(view, 1)
    view.delete(view.publish("a", 2))
    view.publish("a", 3)
    assert view.purge("a") == 1
    assert past(view) == [(3, "deleted"), (2, "deleted"), (1, "done")]
    handle(view, 4, group="b")
    assert view.purge("a", history=True) == 0
    assert past(view) == [(4, "done")]


def test_a_dead_letter_is_kept_once(q: Queue) -> None:
    view = q.open()
    view.keep_history(DAY)
    view.publish("a", 1, key="k")
    lease = view.claim("w", 60)
    assert lease is not None
    view.dead_letter(lease, "no such customer")
    assert view.history() == []
    assert [message.state for message in view.find("k")] == ["dead"]
    view.redrive()
    lease = view.claim("w", 60)
    assert lease is not None
    view.ack(lease)
    assert [message.state for message in view.find("k")] == ["done"]


def test_wrong_arguments_are_refused(q: Queue) -> None:
    view = q.open()
    with pytest.raises(InvalidMessage, match="keep"):
        view.keep_history(0)
    with pytest.raises(InvalidMessage, match="either a key or seq"):
        view.find()
    with pytest.raises(InvalidMessage, match="needs a group"):
        view.purge(everything=True, history=True)
    with pytest.raises(TypeError, match="before"):
        view.history(before=7)
