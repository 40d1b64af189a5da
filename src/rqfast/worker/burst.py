"""Finds out when a worker has nothing left to do. This is `burst=True`."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence

from .consumer import Consumer

# How often the consumers are checked, in seconds.
CHECK_INTERVAL = 0.02


async def wait_until_done(consumers: Sequence[Consumer]) -> None:
    """Return when no subscription finds a message, and none has had one since they began to look.

    A handler may publish for another subscription, so one that is idle by itself is not done.
    """
    while True:
        claims = sum(one.claims for one in consumers)
        if all(map(_is_idle, consumers)):
            await asyncio.gather(*(one.look() for one in consumers))
            if claims == sum(one.claims for one in consumers):
                return
        await asyncio.sleep(CHECK_INTERVAL)


def _is_idle(consumer: Consumer) -> bool:
    return consumer.is_idle and time.monotonic() > consumer.parked_until
