"""Fill a queue, and run a worker until it is empty."""

from __future__ import annotations

import json

from rqfast import Ack, Worker
from rqfast.testing import TestWorker
from tests.support.place import SECONDS


async def fill(place, count, groups):
    async with place.connect() as transport:
        await transport.publish_many((f"g{n % groups}", n) for n in range(count))


def make_table(place):
    table = f"rqfast_5_{place.queue}_numbers"  # With this name, it is dropped with the queue.
    place.execute(f"CREATE TABLE {table}(n INT UNIQUE CHECK(n<>-1))")
    return table


def insert(table, numbers):
    return Ack(with_statements=[[f"INSERT INTO {table} SELECT value FROM json_each(?)", json.dumps(numbers)]])


def kit(handler, worker=None, **options):
    worker = worker or Worker()
    worker.subscriber(**options)(handler)
    return TestWorker(worker, timeout=SECONDS)


async def burst(place, handler, source=None, **options):
    worker = place.worker()
    worker.subscriber(source, name="handle", **options)(handler)
    return await worker.serve(burst=True)
