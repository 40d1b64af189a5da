"""A queue in use. Messages arrive at random from one process, while a worker with default options runs in another."""

from __future__ import annotations

import asyncio
import itertools
import multiprocessing
import random
import time
from collections.abc import Iterator
from typing import Any

import rqfast

from ..harness.events import PREFIX, event_of, group_name
from .job import Job
from .workers import CAP

# How long the other processes have to start and to reach their pace, in seconds.
WARM_UP = 2.0


def paced(job: Job, rate: float, start: float) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield each message when it is due. It has its planned time, so a producer that falls behind hides nothing."""
    dice, due = random.Random(0), start
    for group, event in job.rows():
        due += dice.expovariate(rate)
        time.sleep(max(0.0, due - time.time()))
        yield group, event | {"planned": due}


def _produce(job: Job, rate: float, start: float) -> None:
    with rqfast.connect(job.url) as queue:
        for group, event in paced(job, rate, start):
            queue.publish_soon(group, event)


def _import(url: str, count: Any) -> None:
    """Publish until the process is killed, to groups that the worker does not serve."""
    names = [group_name(n, "archive-") for n in range(10_000)]

    def rows() -> Iterator[tuple[str, dict[str, Any]]]:
        for n in itertools.count():
            count.value = n
            yield names[n % len(names)], event_of(n)

    with rqfast.connect(url) as queue:
        queue.publish_many(rows())


async def consume_live(job: Job, rate: float, has_import: bool = False, skip: int = 0) -> None:
    """Record the delay from `publish_soon` to the handler, for `rate` messages a second, after the first `skip`."""
    worker, context = rqfast.Worker(job.url), multiprocessing.get_context("spawn")

    @worker.subscriber(prefix=PREFIX, **CAP)
    async def ship(order: dict[str, Any], ctx: rqfast.Context) -> None:
        job.latencies.append(time.time() - order["planned"])
        job.done.append((ctx.group, order["number"]))
        if len(job.done) == job.messages:
            worker.stop()

    serving = asyncio.create_task(worker.serve())
    await worker.started()
    imported, start = context.RawValue("q", 0), time.time() + WARM_UP
    producer = context.Process(target=_produce, args=(job, rate, start), daemon=True)
    importer = context.Process(target=_import, args=(job.url, imported), daemon=True)
    for process in (producer, importer) if has_import else (producer,):
        process.start()
    await asyncio.sleep(start - time.time())
    with job.timed():
        before = imported.value
        await serving
    if has_import:
        job.imported = imported.value - before
        importer.kill()
    producer.join()
    del job.latencies[:skip]
