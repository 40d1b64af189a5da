"""Programs of one process."""

from __future__ import annotations

import asyncio
from typing import Any

import rqfast

from ..harness.events import PREFIX
from .job import Job


def publish(job: Job) -> None:
    """Publish in a blocking loop."""
    with rqfast.connect(job.url) as queue, job.timed():
        for group, event in job.rows():
            queue.publish(group, event)


def publish_many(job: Job, **options: Any) -> None:
    """Publish everything in one call."""
    with rqfast.connect(job.url) as queue, job.timed():
        queue.publish_many(job.rows(), **options)


def publish_soon(job: Job) -> None:
    """Publish in a loop that waits only at its end."""
    with rqfast.connect(job.url) as queue, job.timed():
        for group, event in job.rows():
            queue.publish_soon(group, event)
        queue.flush()


async def publish_in_tasks(job: Job, tasks: int) -> None:
    """Publish in many tasks, each with one call at a time."""
    rows = job.rows()

    async def loop() -> None:
        for group, event in rows:
            await queue.publish(group, event)

    async with rqfast.connect_async(job.url) as queue:
        with job.timed():
            await asyncio.gather(*(loop() for _ in range(tasks)))


def consume(job: Job, **options: Any) -> None:
    """Claim and acknowledge in a blocking loop."""
    job.fill()
    with rqfast.connect(job.url, **options) as queue, job.timed():
        while lease := queue.claim():
            job.done.append((lease.group_id, lease.event["number"]))
            queue.ack(lease)
        queue.flush()


def consume_with_ack(job: Job) -> None:
    """Send each ack with the next claim."""
    job.fill()
    with rqfast.connect(job.url) as queue, job.timed():
        lease = queue.claim()
        while lease:
            job.done.append((lease.group_id, lease.event["number"]))
            lease = queue.claim(ack=lease)


async def consume_in_tasks(job: Job, tasks: int) -> None:
    """Claim and acknowledge in many tasks."""

    async def loop() -> None:
        while lease := await queue.claim():
            job.done.append((lease.group_id, lease.event["number"]))
            await queue.ack(lease)

    async with rqfast.connect_async(job.url) as queue:
        await queue.publish_many(job.rows())
        with job.timed():
            await asyncio.gather(*(loop() for _ in range(tasks)))


def consume_in_worker(job: Job, **options: Any) -> None:
    """Run the README's worker. Its start and its last commit are part of the time."""
    job.fill()
    worker = rqfast.Worker(job.url)

    @worker.subscriber(prefix=PREFIX, max_attempts=5, dead_letter=True, **options)
    async def ship(order: dict[str, Any], ctx: rqfast.Context) -> None:
        job.done.append((ctx.group, order["number"]))
        if len(job.done) == job.messages:
            worker.stop()

    with job.timed():
        worker.run()
