"""One round of blocking calls, one at a time. rqfast and the pure-Python transport run the same code."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from ..harness.workload import HOLDER, VISIBILITY, Work
from ..reference import Event

PUBLISH, NACK, CLAIM_AND_ACK, IN_TURN = "`publish`", "`nack`", "`claim` and `ack`", "`publish`, `claim`, `ack` in turn"
WARM_MESSAGES = 2


def rates_of(queue: Any, messages: int) -> dict[str, float]:
    """Return the messages per second of each kind of work. The queue is empty before and afterwards."""
    rows = [(group, Event(**event)) for group, event in Work(messages, messages).rows()]
    rates: dict[str, float] = {}

    @contextmanager
    def timed(work: str) -> Iterator[None]:
        start = time.perf_counter()
        yield
        rates[work] = messages / (time.perf_counter() - start)

    def handle() -> int:
        lease = queue.claim(HOLDER, VISIBILITY)
        queue.ack(lease)
        return int(lease.event.number)

    def pass_through(count: int) -> None:
        for group, event in rows[:count]:
            queue.publish(group, event)
            assert handle() == event.number, "lost or doubled"

    pass_through(WARM_MESSAGES)
    with timed(PUBLISH):
        for group, event in rows:
            queue.publish(group, event)
    leases = [queue.claim(HOLDER, VISIBILITY) for _ in rows]
    with timed(NACK):
        for lease in leases:
            queue.nack(lease)
    with timed(CLAIM_AND_ACK):
        handled = [handle() for _ in rows]
    with timed(IN_TURN):
        pass_through(messages)
    assert sorted(handled) == list(range(messages)) and queue.claim(HOLDER, VISIBILITY) is None, "lost or doubled"
    return rates
