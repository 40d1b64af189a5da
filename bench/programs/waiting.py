"""Programs that wait for messages in a SQLite file, with default options. Each calls `handle` with every event."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import rqfast

from ..harness.events import PREFIX
from .workers import CAP, INBOX

Handle = Callable[[Any], None]

PREFIXES = 12
THREADS = 8


def claim(path: str, handle: Handle) -> None:
    """Claim in a blocking loop."""
    with rqfast.connect(path) as queue:
        _claim_forever(queue, handle)


def claim_in_threads(path: str, handle: Handle) -> None:
    """Claim in several threads that share a transport."""
    with rqfast.connect(path) as queue, ThreadPoolExecutor(THREADS) as pool:
        for _ in range(THREADS):
            pool.submit(_claim_forever, queue, handle)


def _claim_forever(queue: rqfast.Transport[Any], handle: Handle) -> None:
    while lease := queue.claim(wait=None):
        handle(lease.event)
        queue.ack(lease)


def claim_async(path: str, handle: Handle) -> None:
    """Claim in a task."""

    async def run() -> None:
        async with rqfast.connect_async(path) as queue:
            while lease := await queue.claim(wait=None):
                handle(lease.event)
                await queue.ack(lease)

    asyncio.run(run())


def work(path: str, handle: Handle, prefixes: int = 1, has_inbox: bool = False) -> None:
    """Run a worker with a subscription for each prefix."""
    worker = rqfast.Worker(path)

    async def ship(order: dict[str, Any]) -> None:
        handle(order)

    for prefix in [PREFIX, *(f"other-{n}/" for n in range(1, prefixes))]:
        worker.subscriber(prefix=prefix, name=prefix, **CAP)(ship)
    if has_inbox:
        worker.subscriber(INBOX, name="jobs", max_attempts=5, dead_letter="failed")(ship)
    worker.run()
