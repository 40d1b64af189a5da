"""An import, whose rows may be sorted by group, and the worker that handles it later."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import islice
from operator import itemgetter
from typing import Any

import rqfast

from ..harness.events import PREFIX
from .job import Job
from .workers import CAP, run_worker

SORTED_ROWS = 50_000


def _by_group(job: Job) -> Iterator[tuple[str, Any]]:
    """Sort some rows at a time. The sort is stable, so each group keeps its order."""
    rows = job.rows()
    while piece := sorted(islice(rows, SORTED_ROWS), key=itemgetter(0)):
        yield from piece


def publish(job: Job, is_sorted: bool = False) -> None:
    """Publish everything in one call. Sorting is part of the time."""
    with rqfast.connect(job.url) as queue, job.timed():
        queue.publish_many(_by_group(job) if is_sorted else job.rows())


def consume(job: Job, is_sorted: bool = False) -> None:
    """Run the README's worker after such an import."""
    with rqfast.connect(job.url) as queue:
        queue.publish_many(_by_group(job) if is_sorted else job.rows())
        # This finds nothing, but creates the index of the prefix. That happens once in the life of a queue.
        queue.claim(prefix=PREFIX, min_priority=4)
    run_worker(job, rqfast.Worker(job.url), prefix=PREFIX, **CAP)
