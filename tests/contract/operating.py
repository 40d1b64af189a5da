"""A group "g" in every state, for the tests of the operating calls."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import NamedTuple

import rqfast
from tests.support.views import Clock, Lease, View

GROUP = "g"


def take(view: View, visibility: float = 60) -> Lease:
    """Claim the next message."""
    lease = view.claim("w", visibility)
    assert lease is not None
    return lease


def empty(view: View, clock: Clock) -> Lease | None:
    return None


def ready(view: View, clock: Clock) -> Lease | None:
    view.publish(GROUP, "a")
    return None


def running(view: View, clock: Clock) -> Lease | None:
    view.publish(GROUP, "a")
    return take(view)


def lapsed(view: View, clock: Clock) -> Lease | None:
    lease = running(view, clock)
    clock.advance(61)
    return lease


def retrying(view: View, clock: Clock) -> Lease | None:
    lease = running(view, clock)
    assert lease is not None
    view.nack(lease, 60)
    return lease


def delayed(view: View, clock: Clock) -> Lease | None:
    view.publish(GROUP, "a", delay=60)
    return None


def deferred(view: View, clock: Clock) -> Lease | None:
    lease = running(view, clock)
    assert lease is not None
    view.defer(lease, 60)
    return lease


def paused(view: View, clock: Clock) -> Lease | None:
    view.publish(GROUP, "a")
    view.pause(GROUP)
    return None


def paused_in_work(view: View, clock: Clock) -> Lease | None:
    lease = running(view, clock)
    view.pause(GROUP)
    return lease


def paused_empty(view: View, clock: Clock) -> Lease | None:
    view.pause(GROUP)
    return None


def dead(view: View, clock: Clock) -> Lease | None:
    lease = running(view, clock)
    assert lease is not None
    view.dead_letter(lease, "why")
    return lease


class State(NamedTuple):
    """How to prepare a group in this state, and what must be seen of it. `prepare` returns the lease, if any.

    `holds`: its message is leased. `released`: the result of `release`. `messages`: their number.
    """

    prepare: Callable[[View, Clock], Lease | None]
    shown: str | None
    messages: int = 1
    holds: bool = False
    released: bool = False


STATES = {
    "empty": State(empty, None, 0),
    "ready": State(ready, "ready"),
    "in work": State(running, "running", holds=True, released=True),
    "lapsed": State(lapsed, "ready", released=True),
    "retrying": State(retrying, "retrying", released=True),
    "delayed": State(delayed, "delayed"),
    "deferred": State(deferred, "delayed"),
    "paused": State(paused, "paused"),
    "paused in work": State(paused_in_work, "paused", holds=True, released=True),
    "paused empty": State(paused_empty, "paused", 0),
    "dead": State(dead, None, 0),
}


def settles(view: View, lease: Lease) -> bool:
    """Acknowledge the lease. Return False if it was lost."""
    try:
        view.ack(lease)
    except rqfast.LeaseLost:
        return False
    return True


ALWAYS = {"since": datetime(2000, 1, 1, tzinfo=UTC), "until": datetime(2100, 1, 1, tzinfo=UTC)}


@contextmanager
def ending_after(q, steps):
    """Let this many steps of operating calls succeed. Each clears its list of rows at its end."""
    counter, trigger = q.table("lane") + "_counter", q.table("lane") + "_interrupt"
    q.execute(f"CREATE TABLE {counter} AS SELECT {steps} AS steps")
    q.execute(
        f"CREATE TRIGGER {trigger} AFTER UPDATE OF picked ON {q.table('lane')} WHEN NEW.picked IS NULL BEGIN "
        f"SELECT RAISE(ABORT,'interrupted') FROM {counter} WHERE steps=0; UPDATE {counter} SET steps=steps-1; END"
    )
    try:
        yield
    finally:
        q.execute(f"DROP TRIGGER {trigger}")
        q.execute(f"DROP TABLE {counter}")
