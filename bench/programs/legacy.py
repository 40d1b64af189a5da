"""The blocking loops on the pure-Python transport. `bench/sides/plain.py` has those with many callers."""

from __future__ import annotations

from contextlib import closing

from ..reference import Event, RqliteTransport
from .job import Job


def publish(job: Job) -> None:
    """Publish in a loop."""
    with closing(RqliteTransport(job.url)) as queue, job.timed():
        for group, event in job.rows():
            queue.publish(group, Event(**event))


def consume(job: Job) -> None:
    """Claim and acknowledge in a loop."""
    with closing(RqliteTransport(job.url)) as queue:
        for group, event in job.rows():
            queue.publish(group, Event(**event))
        with job.timed():
            while lease := queue.claim("worker", 30):
                job.done.append((lease.group_id, lease.event.number))
                queue.ack(lease)
