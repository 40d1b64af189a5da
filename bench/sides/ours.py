"""rqfast as its users run it. Each function is one side of a comparison."""

from __future__ import annotations

import asyncio
from contextlib import closing
from typing import Any

from rqfast import connect, connect_async

from ..harness.measure import Cost, measured
from ..harness.servers import Server
from ..harness.workload import VISIBILITY, Work, check_published, check_worked


def claim_and_ack(server: Server, queue: str, work: Work, workers: int) -> Cost:
    """Claim and acknowledge all messages."""
    done: list[tuple[str, int]] = []

    async def task(transport: Any, worker: str) -> None:
        while (lease := await transport.claim(worker, VISIBILITY)) is not None:
            done.append((lease.group_id, lease.event["number"]))
            await transport.ack(lease)

    async def run() -> Cost:
        async with connect_async(server.url, queue=queue) as transport:
            with measured(server, work.messages, f"{workers:,} in flight") as cost:
                await asyncio.gather(*(task(transport, f"w{k}") for k in range(workers)))
        return cost

    cost = asyncio.run(run())
    check_worked(server, queue, work, done)
    return cost


def publish_many_sync(server: Server, queue: str, work: Work) -> Cost:
    """One blocking `publish_many`."""
    with closing(connect(server.url, queue=queue)) as transport, measured(server, work.messages, "sync") as cost:
        seqs = transport.publish_many(work.rows())
    assert len(seqs) == work.messages
    check_published(server, queue, work)
    return cost
