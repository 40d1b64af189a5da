"""claim(group_id=) and claim(prefix=) take messages of some groups only."""

from __future__ import annotations

import threading

import pytest

from rqfast import InvalidMessage
from tests.support.views import Queue


def test_a_claim_takes_only_the_chosen_groups(q: Queue) -> None:
    view = q.open()
    for group in ("a", "b/1", "b/2", "b0", "c"):
        view.publish(group, group)
    lease = view.claim("w", group_id="c")
    assert lease is not None and lease.event == "c"
    assert view.claim("w", group_id="c") is None
    assert view.claim("w", group_id="none") is None
    leases = view.claim_many("w", limit=10, prefix="b/")
    assert sorted(lease.event for lease in leases) == ["b/1", "b/2"]
    assert view.claim("w", prefix="b/") is None
    assert [lease.event for lease in view.claim_many("w", limit=10, group_id="b0")] == ["b0"]
    other = view.claim("w")
    assert other is not None and other.event == "a"


def test_a_run_of_a_chosen_group(q: Queue) -> None:
    view = q.open()
    for n in range(6):
        view.publish("ab"[n % 2], n)
    run = view.claim_run("w", limit=10, group_id="b")
    assert [lease.event for lease in run] == [1, 3, 5]
    run = view.claim_run("w", limit=2, prefix="a", ack=run)
    assert [lease.event for lease in run] == [0, 2]
    assert view.stats().messages == 3


def test_a_claim_waits_for_its_group(q: Queue) -> None:
    view, other = q.open(), q.open()
    view.publish("a", 1)
    timer = threading.Timer(0.2, lambda: other.publish("b", 2))
    timer.start()
    lease = view.claim("w", group_id="b", wait=20)
    timer.join()
    assert lease is not None and lease.event == 2
    acked = view.claim("w", prefix="a", ack=lease)
    assert acked is not None and acked.event == 1
    assert view.stats().messages == 1


def test_one_or_the_other(embedded_q: Queue) -> None:
    with pytest.raises(InvalidMessage, match="pass either group_id or prefix, not both"):
        embedded_q.open().claim(group_id="a", prefix="a")
