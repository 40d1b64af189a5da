"""Producers and workers whose speed depends on the round trip to the node."""

from __future__ import annotations

import asyncio
import random
import time
from typing import Any

import rqfast

from ..harness.events import PREFIX
from .job import Job
from .workers import CAP


async def publish_at_random(job: Job, rate: float) -> None:
    """Begin `rate` calls a second at random times, as a web server does, and record how long each takes."""
    dice = random.Random(0)

    async def publish(group: str, event: dict[str, Any]) -> None:
        start = time.perf_counter()
        await queue.publish(group, event)
        job.latencies.append(time.perf_counter() - start)

    async with rqfast.connect_async(job.url) as queue:
        with job.timed():
            due = time.perf_counter()
            async with asyncio.TaskGroup() as tasks:
                for row in job.rows():
                    # Each sleep ends a little late. That must not add up and lower the rate.
                    due += dice.expovariate(rate)
                    await asyncio.sleep(due - time.perf_counter())
                    tasks.create_task(publish(*row))


def consume_backlog(job: Job, seconds: float, is_plain: bool) -> None:
    """Run the README's worker with handlers that take about this long. The time begins with the first call."""
    job.fill()
    worker, dice, times = rqfast.Worker(job.url), random.Random(0), []

    def duration() -> float:
        if not times:
            times.append(time.perf_counter())
        return seconds and seconds * dice.uniform(0.5, 1.5)

    def note(order: dict[str, Any], ctx: rqfast.Context) -> None:
        job.done.append((ctx.group, order["number"]))
        if len(job.done) == job.messages:
            times.append(time.perf_counter())
            worker.stop()

    def ship_plainly(order: dict[str, Any], ctx: rqfast.Context) -> None:
        if pause := duration():
            time.sleep(pause)
        note(order, ctx)

    async def ship(order: dict[str, Any], ctx: rqfast.Context) -> None:
        if pause := duration():
            await asyncio.sleep(pause)
        note(order, ctx)

    worker.subscriber(prefix=PREFIX, **CAP)(ship_plainly if is_plain else ship)
    with job.timed():
        worker.run()
    job.seconds = times[-1] - times[0]
