"""A message has a key, by which support staff find it."""

from __future__ import annotations

import pytest

from rqfast import FoundMessage, InvalidMessage, Message
from tests.support.views import Lease, Queue, View


def states(view: View, key: str) -> list[tuple[int, str]]:
    return [(message.event, message.state) for message in view.find(key)]


def test_a_message_is_found_in_every_state(q: Queue) -> None:
    view = q.open()
    view.publish("a", 1, key="order-4711")
    view.publish("a", 2, key="order-4711", headers={"step": 2})
    view.publish("b", 3, key="order-4712", delay=60)
    view.publish("later", 4, key="order-4711", delay=60)
    assert states(view, "order-4711") == [(1, "ready"), (2, "waiting"), (4, "delayed")]
    lease = claim(view, "a")
    assert (lease.event, lease.key) == (1, "order-4711")
    first, second, _ = view.find("order-4711")
    assert (first.state, first.worker_id, first.attempts) == ("running", "w", 1)
    assert (second.state, second.worker_id, second.headers) == ("waiting", None, {"step": 2})
    view.nack(lease, delay=60)
    assert states(view, "order-4711")[0] == (1, "retrying")
    view.release("a")
    view.pause("a")
    assert states(view, "order-4711") == [(1, "paused"), (2, "paused"), (4, "delayed")]
    view.resume("a")
    lease = claim(view, "a")
    view.dead_letter(lease, "no such customer")
    first = view.find("order-4711")[0]
    assert isinstance(first, FoundMessage)
    assert (first.event, first.state, first.reason) == (1, "dead", "no such customer")
    assert view.dead_letters()[0].key == "order-4711"
    assert view.redrive() == 1
    assert states(view, "order-4711") == [(1, "ready"), (2, "waiting"), (4, "delayed")]
    view.ack(claim(view, "a"))
    assert states(view, "order-4711") == [(2, "ready"), (4, "delayed")]


def claim(view: View, group: str) -> Lease:
    lease = view.claim("w", 60)
    assert lease is not None and lease.group_id == group
    return lease


def test_a_key_is_stored_however_a_message_is_published(q: Queue) -> None:
    view = q.open()
    view.publish_many([Message("a", 1, key="k"), ("b", 2), Message("c", 3, key="k")])
    view.publish_many([Message("d", 4, key="k")], atomic=True)
    lease = view.claim("w", 60)
    assert lease is not None
    view.ack(lease, publish=[Message("e", 5, key="k")])
    view.publish_soon("f", 6, key="k")
    view.flush()
    assert [event for event, _ in states(view, "k")] == [3, 4, 5, 6]
    assert [message.event for message in view.find("k", limit=2)] == [3, 4]
    assert [message.key for message in view.peek("b")] == [None]


@pytest.mark.parametrize("key", ["", "x" * 1025, "a\0b", 4711])
def test_a_bad_key_is_refused(q: Queue, key: str) -> None:
    view = q.open()
    with pytest.raises((InvalidMessage, TypeError), match="key"):
        view.publish("a", 1, key=key)
    with pytest.raises((InvalidMessage, TypeError), match="key"):
        view.find(key)
