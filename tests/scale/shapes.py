"""Backlogs that must not slow down any call. Their groups begin with `a/old/`."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from rqfast import Lease, Message, Transport

Queue = Transport[Any]
Shape = Callable[[Queue, int], None]

# The clock moves by this much just before the calls that are counted.
SOON = 10_000
NEVER = 1_000_000


def ready(queue: Queue, size: int, **options: Any) -> None:
    queue.publish_many(Message(f"a/old/{n:04}/x", n, **options) for n in range(size))


def one_group(queue: Queue, size: int) -> None:
    queue.publish_many(("a/old/0000/x", n, 4) for n in range(size))


def with_keys(queue: Queue, size: int) -> None:
    queue.publish_many(Message(f"a/old/{n:04}/x", n, key=f"{n}", dedup_id=f"{n}", expires=NEVER) for n in range(size))


def _claim_all(queue: Queue, size: int, visibility: float = NEVER) -> list[Lease[Any]]:
    ready(queue, size, priority=4)
    leases: list[Lease[Any]] = []
    while more := queue.claim_many(visibility=visibility, limit=1000):
        leases += more
    assert len(leases) == size
    return leases


def running(queue: Queue, size: int, visibility: float = NEVER) -> None:
    _claim_all(queue, size, visibility)


def retrying(queue: Queue, size: int, delay: float = NEVER) -> None:
    assert not queue.nack_many(_claim_all(queue, size), delay)


def paused(queue: Queue, size: int) -> None:
    ready(queue, size, priority=4)
    for start in range(0, size, 500):
        queue.pause([f"a/old/{n:04}/x" for n in range(start, min(size, start + 500))])


def finished(queue: Queue, size: int) -> None:
    queue.keep_history(NEVER)
    leases = _claim_all(queue, size)
    assert not queue.ack_many(leases[::2]) + queue.dead_letter_many(leases[1::2], "no address")


def retrying_under_a_limit(queue: Queue, size: int) -> None:
    retrying(queue, size)
    queue.limit("a/", running=5)


def long_rate(queue: Queue, size: int) -> None:
    queue.limit("a/", rate=(size + 1000, NEVER))
    assert not queue.ack_many(_claim_all(queue, size))


def full(queue: Queue, size: int, delay: float = 0, **limit: Any) -> None:
    """Fill the only place of a limit, and put a backlog behind it."""
    queue.publish("a/old/first", 0)
    ready(queue, size, priority=4, delay=delay)
    queue.limit("a/old/", **limit)
    assert queue.claim(visibility=NEVER) is not None


def full_inside_a_limit(queue: Queue, size: int) -> None:
    queue.limit("a/", running=5)
    full(queue, size, running=1)


def full_around_a_limit(queue: Queue, size: int) -> None:
    queue.limit("a/old/1", running=5)
    full(queue, size, running=1)


def moving_line(queue: Queue, size: int, priority: int, prefix: str = "a/") -> None:
    """Let a backlog wait for a limit that has a place again. A narrower claim finds groups that nobody asks for."""
    queue.limit(prefix, running=1)
    ready(queue, size, priority=priority)
    lease = queue.claim()
    assert lease is not None and queue.claim() is None
    queue.ack(lease)


def line_of_all_groups(queue: Queue, size: int) -> None:
    """The same under a limit for all groups, so that claims with an index are narrower than their limit."""
    moving_line(queue, size, 4, "")


def many_limits(queue: Queue, size: int) -> None:
    ready(queue, size, priority=4)
    for n in range(0, size, 10):
        queue.limit(f"a/old/{n:04}/", running=1)


def many_full_limits(queue: Queue, size: int) -> None:
    for n in range(0, size, 10):
        queue.limit(f"a/old/{n:04}/", running=1)
    queue.publish_many((f"a/old/{n:04}/{name}", n, 4) for name in "xy" for n in range(0, size, 10))
    while queue.claim_many(visibility=NEVER, limit=1000):
        pass


def mixed(queue: Queue, size: int) -> None:
    """Put rows into every index. SQLite does not believe that a table is small while one of its indexes is empty."""
    queue.limit("a/old/", running=(size + 1) // 2, rate=(1000, NEVER))
    with_keys(queue, size)
    assert queue.claim_many(visibility=NEVER, limit=size)
    if size > 1:
        queue.publish("b/old", 0, priority=4)


SHAPES: dict[str, Shape] = {
    "ready": partial(ready, priority=4),
    "low priority": ready,
    "one group": one_group,
    "keys": with_keys,
    "delayed": partial(ready, priority=4, delay=NEVER),
    "just due": partial(ready, priority=4, delay=SOON),
    "just due with low priority": partial(ready, delay=SOON),
    "running": running,
    "just expired": partial(running, visibility=SOON),
    "retrying": retrying,
    "paused": paused,
    "finished": finished,
    "retrying under a limit": retrying_under_a_limit,
    "limit with a long rate": long_rate,
    "full running limit": partial(full, running=1),
    "full rate limit": partial(full, rate=(1, NEVER)),
    "delayed under a full limit": partial(full, running=1, delay=NEVER),
    "full inner limit": full_inside_a_limit,
    "full outer limit": full_around_a_limit,
    "line of a limit": partial(moving_line, priority=4),
    "line of a limit with low priority": partial(moving_line, priority=0),
    "line of all groups": line_of_all_groups,
    "many limits": many_limits,
    "many full limits": many_full_limits,
}
