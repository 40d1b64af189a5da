"""nack and defer with count=False do not count the attempt."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest

from tests.support.views import Clock, Lease, Queue, View

RETURNS: dict[str, Callable[[View, Lease, bool], Any]] = {
    "nack": lambda view, lease, count: view.nack(lease, count=count),
    "park": lambda view, lease, count: view.nack(lease, 5, count=count),
    "defer": lambda view, lease, count: view.defer(lease, 5, count=count),
    "nack many": lambda view, lease, count: view.nack_many([lease], 5, count=count),
    "defer many": lambda view, lease, count: view.defer_many([lease], 5, count=count),
}


@pytest.mark.parametrize("how", RETURNS)
def test_an_attempt_that_does_not_count(q: Queue, clock: Clock, how: str) -> None:
    view = q.open(clock=clock)
    view.publish("g", 1)
    attempts = []
    for count in (True, False, False, True, False):
        lease = view.claim("w")
        assert lease is not None
        attempts.append(lease.attempts)
        RETURNS[how](view, lease, count)
        clock.advance(600)
    assert attempts == [1, 2, 2, 2, 3]


@pytest.mark.parametrize("how", ["nack_many", "defer_many"])
def test_a_whole_run_gets_each_attempt_back_once(q: Queue, clock: Clock, how: str) -> None:
    view = q.open(clock=clock)
    view.publish_many(("g", n) for n in range(3))
    for _ in range(3):
        run = view.claim_run("w", 30, 3)
        assert [lease.attempts for lease in run] == [1, 1, 1]
        assert getattr(view, how)(run, 5, count=False) == []
        clock.advance(600)
