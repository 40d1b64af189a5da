"""Workloads for the benchmarks of subscriptions."""

from __future__ import annotations

import asyncio
from typing import Any

from rqfast import Context, Worker

from ..harness.measure import Cost, measured
from ..harness.servers import Server
from ..harness.workload import VISIBILITY, Work, check_worked

PAUSE = 0.001


def work_off(server: Server, queue: str, work: Work, concurrency: int, run_limit: int | None = None) -> Cost:
    """Run a worker on a filled queue. Its handler only records the messages."""
    done: list[tuple[str, Any]] = []

    async def run() -> Cost:
        worker = Worker(server.url, queue=queue, concurrency=concurrency, visibility=VISIBILITY)
        ended = asyncio.Event()

        @worker.subscriber(run=run_limit)
        async def handle(event: dict[str, Any], ctx: Context) -> None:
            done.append((ctx.group, event["number"]))
            if len(done) == work.messages:
                ended.set()

        serving = asyncio.ensure_future(worker.serve())
        await worker.started()
        with measured(server, work.messages, f"{concurrency:,} in flight") as cost:
            await ended.wait()
            while worker.counts.acked < work.messages:  # noqa: ASYNC110 - a hook would be part of what is measured
                await asyncio.sleep(PAUSE)
        worker.stop()
        await serving
        return cost

    cost = asyncio.run(run())
    check_worked(server, queue, work, done)
    return cost
