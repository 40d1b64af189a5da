"""Programs that run for a given time. Each sets `job.messages` to the number that it has reached."""

from __future__ import annotations

import threading
from typing import Any

import rqfast

from ..harness.events import PREFIX
from .job import Job


def publish_many(job: Job, seconds: float) -> None:
    """Publish in one call, whose source ends after `seconds`."""
    with rqfast.connect(job.url) as queue, job.timed():
        ids = queue.publish_many(job.rows_for(seconds), progress=job.note_progress)
    assert len(ids) == job.messages, "some messages have no id"


def consume_in_worker(job: Job, seconds: float) -> None:
    """Run the README's worker on a backlog. Its start and its last commit are part of the time."""
    worker = rqfast.Worker(job.url)

    @worker.subscriber(prefix=PREFIX, max_attempts=5, dead_letter=True)
    async def ship(order: dict[str, Any], ctx: rqfast.Context) -> None:
        job.done.append((ctx.group, order["number"]))

    timer = threading.Timer(seconds, worker.stop)
    timer.daemon = True
    with job.timed():
        timer.start()
        worker.run(burst=True)
    job.messages = len(job.done)
