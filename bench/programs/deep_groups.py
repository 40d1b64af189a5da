"""Consumers of a few groups with many small orders: rqfast's workers, and a reader of Redis Streams."""

from __future__ import annotations

import random
from collections.abc import Iterator
from typing import Any

import orjson

import rqfast
from rqfast._core import load_json

from .job import PREFIX, Job
from .workers import CAP

Order = dict[str, Any]

CITIES = ("Lisbon", "Hamburg", "Lyon", "Turin", "Gdansk", "Utrecht", "Malmo", "Graz")
STREAM, READERS = "orders", "workers"


def orders(job: Job) -> Iterator[tuple[str, Order]]:
    """Yield groups and orders of about 200 bytes. Each side and round gets the same ones."""
    source = random.Random(0)
    for number in range(job.messages):
        customer = f"{PREFIX}{number % job.groups}"
        items = [
            {
                "sku": f"{source.getrandbits(24):06X}",
                "quantity": source.randint(1, 5),
                "cents": source.randint(99, 19_999),
            }
            for _ in range(source.randint(1, 3))
        ]
        order = {"number": number, "customer": customer, "placed_at": 1_790_000_000 + number // 20}
        yield customer, order | {"city": source.choice(CITIES), "currency": "EUR", "items": items}


def _note(job: Job, handled: list[Order]) -> None:
    job.done.extend((order["customer"], order["number"]) for order in handled)


def _worker_with_orders(job: Job) -> rqfast.Worker:
    with rqfast.connect(job.url) as queue:
        queue.publish_many(orders(job))
    return rqfast.Worker(job.url)


def consume_runs(job: Job, run: int) -> None:
    """Handle one order in each call. This uses only what 60f7fc7 has."""
    worker = _worker_with_orders(job)

    @worker.subscriber(prefix=PREFIX, run=run, **CAP)
    async def ship(order: Order) -> None:
        job.done.append((order["customer"], order["number"]))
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
        for _, order in orders(job):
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
