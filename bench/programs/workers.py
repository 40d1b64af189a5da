"""Workers with default options. They use only what 60f7fc7 has, so that both versions can run them."""

from __future__ import annotations

import asyncio
import time
from itertools import islice
from typing import Any

import orjson

import rqfast

from ..harness.events import PREFIX
from .job import Job

CAP: dict[str, Any] = {"max_attempts": 5, "dead_letter": True}
TABLE = [
    "DROP TABLE IF EXISTS jobs",
    "CREATE TABLE jobs(id INTEGER PRIMARY KEY, target TEXT, attempt INT DEFAULT 0, until REAL, token TEXT, payload)",
    "CREATE INDEX jobs_claim ON jobs(target, id)",
    "CREATE INDEX jobs_lease ON jobs(target, until) WHERE until IS NOT NULL",
]
INBOX = rqfast.Inbox.describe(
    "jobs",
    id=rqfast.Column("id", generated=True),
    fifo_group="target",
    attempt=rqfast.Column("attempt", generated=True),
    locked_until="until",
    token="token",
    payload="payload",
)
FILL = "INSERT INTO jobs(target, payload) SELECT value->>0, value->1 FROM json_each(?) ORDER BY key"
FILL_ROWS = 1000


def run_worker(job: Job, worker: rqfast.Worker, is_plain: bool = False, seconds: float = 0.0, **options: Any) -> None:
    """Handle the messages of the job. The worker's start and its last commit are part of the time."""

    def note(order: dict[str, Any], ctx: rqfast.Context) -> None:
        if order["number"] < job.messages:
            job.done.append((ctx.group, order["number"]))
            if len(job.done) == job.messages:
                worker.stop()

    async def ship(order: dict[str, Any], ctx: rqfast.Context) -> None:
        if seconds:
            await asyncio.sleep(seconds)
        note(order, ctx)

    worker.subscriber(**options)(note if is_plain else ship)
    with job.timed():
        worker.run()


def consume(job: Job, is_plain: bool = False, seconds: float = 0.0) -> None:
    """Run the README's worker with a handler that takes this long."""
    job.fill()
    run_worker(job, rqfast.Worker(job.url), is_plain, seconds, prefix=PREFIX, **CAP)


def consume_first(job: Job, is_plain: bool = False) -> None:
    """Handle the first messages of a queue that has one in each group."""
    with rqfast.connect(job.url) as queue:
        queue.publish_many((job.group(n), job.event(n)) for n in range(job.groups))
        # This finds nothing, but creates the index of the prefix. That happens once in the life of a queue.
        queue.claim(prefix=PREFIX, min_priority=4)
    run_worker(job, rqfast.Worker(job.url), is_plain, prefix=PREFIX, **CAP)


def consume_rows(job: Job) -> None:
    """Handle the rows of a table."""
    with rqfast.connect(job.url) as queue:
        for statement in TABLE:
            rqfast.Database(queue).execute(statement)
        rows = job.rows()
        while piece := list(islice(rows, FILL_ROWS)):
            rqfast.Database(queue).execute(FILL, orjson.dumps(piece).decode())
    run_worker(job, rqfast.Worker(job.url), source=INBOX, max_attempts=5, dead_letter="failed")


async def consume_lone(job: Job) -> None:
    """Publish to an idle worker of the same process, and record how long each message takes to its handler."""
    worker = rqfast.Worker(job.url)
    started: asyncio.Queue[float] = asyncio.Queue()

    @worker.subscriber(prefix=PREFIX, **CAP)
    async def ship(order: dict[str, Any], ctx: rqfast.Context) -> None:
        started.put_nowait(time.perf_counter())
        job.done.append((ctx.group, order["number"]))

    serving = asyncio.create_task(worker.serve())
    await worker.started()
    with job.timed():
        for group, event in job.rows():
            await asyncio.sleep(0.03)
            before = time.perf_counter()
            await worker.publish(group, event)
            job.latencies.append(await started.get() - before)
    worker.stop()
    await serving
