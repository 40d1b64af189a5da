"""Helpers for the tests of runs: claim a run, settle it, and read what is left."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from tests.support.views import Lease, Queue, Row, View

Settle = Callable[[View, Lease], object]

PUT_BACK: dict[str, Settle] = {
    "nack": lambda view, lease: view.nack(lease),
    "park": lambda view, lease: view.nack(lease, 50),
    "defer": lambda view, lease: view.defer(lease, 50),
    "defer by 0": lambda view, lease: view.defer(lease, 0),
}
SETTLE: dict[str, Settle] = PUT_BACK | {
    "ack": lambda view, lease: view.ack(lease),
    "extend": lambda view, lease: view.extend(lease, 500),
    "dead letter": lambda view, lease: view.dead_letter(lease, "why"),
}


def fill(view: View, count: int, group: str = "g") -> None:
    """Publish 0, 1, 2.. to a group."""
    view.publish_many((group, n) for n in range(count))


def take(view: View, count: int, visibility: float = 30.0) -> list[Lease]:
    """Claim `count` leases as a run."""
    run = view.claim_run("w", visibility, count)
    assert len(run) == count
    return run


def events(leases: list[Lease]) -> list[Any]:
    return [lease.event for lease in leases]


def left(view: View) -> list[tuple[Any, int]]:
    """Return the group's events and attempts in claim order."""
    return [(message.event, message.attempts) for message in view.peek("g", 100)]


def rows(q: Queue) -> list[Row]:
    """Return all that a settlement can change of each message."""
    return q.sql(
        f"SELECT seq, event, attempts, token, lease_end, parked_until, due FROM {q.table('queued')} ORDER BY seq"
    )
