"""Consumers of a few groups with many orders: rqfast's workers, and a reader of Redis Streams."""

from __future__ import annotations

from typing import Any

import orjson

import rqfast
from rqfast._core import load_json

from ..harness.events import PREFIX
from .job import Job
from .workers import CAP

Order = dict[str, Any]

STREAM, READERS = "orders", "workers"


def _note(job: Job, handled: list[Order]) -> None:
    job.done.extend((job.group(order["number"]), order["number"]) for order in handled)


def _worker_with_orders(job: Job) -> rqfast.Worker:
    job.fill()
    return rqfast.Worker(job.url)


def consume_runs(job: Job, run: int) -> None:
    """Handle one order in each call. This uses only what 60f7fc7 has."""
    worker = _worker_with_orders(job)

    @worker.subscriber(prefix=PREFIX, run=run, **CAP)
    async def ship(order: Order) -> None:
        job.done.append((job.group(order["number"]), order["number"]))
        if len(job.done) == job.messages:
            worker.stop()

    with job.timed():
        worker.run()


def consume_batches(job: Job, **options: Any) -> None:
    """Handle many orders in each call."""
    worker = _worker_with_orders(job)

    @worker.subscriber(prefix=PREFIX, **options, **CAP)
    async def store(batch: list[Order]) -> None:
        _note(job, batch)
        if len(job.done) >= job.messages:
            worker.stop()

    with job.timed():
        worker.run()


async def consume_stream(job: Job, url: str, batch: int) -> None:
    """Read, decode and acknowledge many orders at once. One reader of one stream keeps the order of all groups."""
    from redis.asyncio import Redis

    async with Redis.from_url(url, protocol=2) as redis:
        await redis.xgroup_create(STREAM, READERS, mkstream=True)
        pipeline = redis.pipeline(transaction=False)
        for _, order in job.rows():
            pipeline.xadd(STREAM, {"event": orjson.dumps(order)})
            if len(pipeline) == batch:
                await pipeline.execute()
        await pipeline.execute()
        with job.timed():
            while len(job.done) < job.messages:
                [(_, entries)] = await redis.xreadgroup(READERS, "reader", {STREAM: ">"}, count=batch)
                _note(job, [load_json(fields[b"event"]) for _, fields in entries])
                await redis.xack(STREAM, READERS, *(entry for entry, _ in entries))
        assert (await redis.xpending(STREAM, READERS))["pending"] == 0, "some messages were not acknowledged"
