"""Finds out when a worker has nothing left to do, and reports what it leaves. This is `burst=True`."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Sequence

from ...errors import RqfastError
from ..consumer import Consumer

log: logging.Logger = logging.getLogger("rqfast.worker")

# How often the consumers are checked, in seconds.
CHECK_INTERVAL = 0.02

# How long, and how often, a burst tries to claim messages that seem to be ready, in seconds. A limit can hold their
# place for another worker.
READY_SECONDS, READY_INTERVAL = 5.0, 0.25

REASONS = {
    "running": "in groups that another process has leased (it handles them, or else they are free when its leases end)",
    "retrying": "in groups that wait for a retry or a sleep",
    "delayed": "not due yet",
    "limited": "held back by a limit",
    "paused": "paused",
    "ready": "ready, but not claimable by this worker",
    "locked": "leased by another process or waiting for a retry",
    "behind": "waiting for other rows",
}


async def wait_until_done(consumers: Sequence[Consumer]) -> None:
    """Return when no subscription has a message that is ready, and none has had one since they began to look.

    A handler may publish for another subscription, so one that is idle by itself is not done.
    """
    busy_at, claims = time.monotonic(), -1
    while True:
        if claims != _claims(consumers) or not all(one.is_idle for one in consumers):
            busy_at, claims = time.monotonic(), _claims(consumers)
        if all(one.is_idle for one in consumers):
            await asyncio.gather(*(one.look() for one in consumers))
            left = await asyncio.gather(*map(_left, consumers)) if claims == _claims(consumers) else []
            if claims == _claims(consumers):
                if not any("ready" in one for one in left) or time.monotonic() - busy_at > READY_SECONDS:
                    break
                await asyncio.sleep(READY_INTERVAL)
        await asyncio.sleep(CHECK_INTERVAL)
    for consumer, counts in zip(consumers, left, strict=True):
        if total := sum(counts.values()):
            why = ", ".join(f"{counts[state]} {text}" for state, text in REASONS.items() if state in counts)
            log.warning("%s: the burst has left %d message%s: %s", consumer.name, total, "s" * (total > 1), why)


def _claims(consumers: Sequence[Consumer]) -> int:
    return sum(one.claims for one in consumers)


async def _left(consumer: Consumer) -> dict[str, int]:
    try:
        counts = await consumer.source.count_by_state()
    except RqfastError as error:
        log.warning("%s: could not count the messages that the burst has left: %s", consumer.name, error)
        return {}
    return {"paused": sum(counts.values())} if consumer.paused else counts
