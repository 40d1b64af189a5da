"""Blocking calls where they are not the usual case: in threads, under limits, and next to delays."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from typing import Any

import rqfast

from ..harness.events import PREFIX
from .job import Job

DELAY, BACKLOG = 0.005, 20


def publish_in_threads(job: Job, threads: int) -> None:
    """Publish in threads that share a transport. Their number must divide that of the groups, to keep the order."""

    def loop(first: int) -> None:
        for group, event in job.rows(first, threads):
            queue.publish(group, event)

    with rqfast.connect(job.url) as queue:
        _time_threads(job, threads, loop)


def consume_in_threads(job: Job, threads: int) -> None:
    """Claim and acknowledge in threads that share a transport."""
    job.fill()
    with rqfast.connect(job.url) as queue:
        _time_threads(job, threads, lambda _: _drain(job, queue))


def consume_with_limit(job: Job) -> None:
    """Claim and acknowledge under a limit that is never reached."""
    job.fill()
    with rqfast.connect(job.url) as queue:
        queue.limit(PREFIX, running=10)
        with job.timed():
            _drain(job, queue)


def consume_with_delays(job: Job) -> None:
    """Publish with a short delay, claim and acknowledge in turn. A backlog keeps the claims from waiting."""
    rows = job.rows()
    with rqfast.connect(job.url) as queue:
        queue.publish_many(islice(rows, BACKLOG))
        with job.timed():
            for group, event in rows:
                queue.publish(group, event, delay=DELAY)
                _handle(job, queue)
            while len(job.done) < job.messages:
                _handle(job, queue)


def _time_threads(job: Job, threads: int, loop: Callable[[int], None]) -> None:
    with ThreadPoolExecutor(threads) as pool, job.timed():
        list(pool.map(loop, range(threads)))


def _drain(job: Job, queue: Any) -> None:
    while _handle(job, queue):
        pass


def _handle(job: Job, queue: Any) -> bool:
    if lease := queue.claim():
        job.done.append((lease.group_id, lease.event["number"]))
        queue.ack(lease)
    return lease is not None
