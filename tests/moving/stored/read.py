"""Check what `write.py` has stored."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from typing import Any

import rqfast
from tests.moving.stored.write import EVENT, HEADERS, HOUR, WRITTEN_AT


def sql(file: str, text: str) -> list[Any]:
    with closing(sqlite3.connect(file, isolation_level=None)) as db:
        return db.execute(text).fetchall()


def drain(queue: rqfast.Transport[Any]) -> dict[str, list[tuple[Any, int]]]:
    """Handle all that can be claimed. Return the events of each group with their attempts."""
    handled: dict[str, list[tuple[Any, int]]] = {}
    # A claim that finds nothing may start a timer, or let groups under a limit continue.
    while lease := queue.claim() or queue.claim():
        handled.setdefault(lease.group_id, []).append((lease.event, lease.attempts))
        queue.ack(lease)
    return handled


def check_contents(queue: rqfast.Transport[Any], version: int) -> None:
    assert queue.stats().queue_paused and queue.claim() is None
    assert queue.publish("handled", 0, dedup_id="handled-0") == 1
    [dead] = queue.dead_letters()
    assert (dead.group_id, dead.reason, dead.headers) == ("dead", "no such customer", HEADERS)
    assert dead.key == queue.peek("running")[0].key == ("invoice-1" if version >= 2 else None)
    if version >= 3:
        assert {one.group_id for one in queue.history()} == ({"handled", "rated"} if version >= 4 else {"handled"})
    assert queue.redrive() == 1
    if version >= 4:
        assert [limit.prefix for limit in queue.limits()] == ["limited/", "rated"]
        assert {one.name: one.paused for one in queue.schedules()} == {"paused": True, "report": False}
        for group in ("running", "dead"):
            assert queue.peek(group)[0].steps["paid"].result == {"cents": 250}


def open_and_drain(url: str, name: str | None, version: int) -> None:
    now = WRITTEN_AT
    with rqfast.connect(url, queue=name, create=False, clock=lambda: now) as queue:
        check_contents(queue, version)
        queue.resume()
        urgent = queue.claim(min_priority=3)
        assert urgent is not None and (urgent.event, urgent.headers) == (EVENT, HEADERS)
        queue.ack(urgent)
        handled = drain(queue)
        [(lease, _)] = handled.pop("lease")
        assert handled == {"ranked": [(-1, 1), (2, 1)], "dead": [(0, 1)]}
        queue.ack(rqfast.Lease(*lease))
        queue.resume("paused")
        assert drain(queue) == {"running": [(1, 1)], "paused": [(0, 1)]}

        now += 2 * HOUR + 1
        later = {
            "retrying": [(0, 2), (1, 1)],
            "deferred": [(0, 2)],
            "in a run": [(0, 2), (1, 2), (2, 1)],
            "delayed": [(0, 1)],
        }
        if version >= 4:
            later |= {
                "limited/running": [(0, 2)],
                "limited/waiting": [(0, 1)],
                "rated": [(1, 1)],
                "scheduled": [(0, 1)],
            }
        assert drain(queue) == later
        assert [one.group_id for one in queue.dead_letters()] == (["expiring"] if version >= 4 else [])
        assert queue.stats().messages == 0
        assert len(queue.history("retrying")) == (2 if version >= 3 else 0)
