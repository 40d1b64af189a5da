"""A producer whose events may be compressed, or have keys."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import rqfast

from .job import Job


def consume_after_publish_many(job: Job, keys: bool = False, **options: Any) -> None:
    """Publish orders in one call, which alone is timed. Then read them back, because SQL cannot check all of them."""

    def rows() -> Iterator[Any]:
        for number, row in enumerate(job.rows()):
            yield rqfast.Message(*row, key=f"order-{number}", dedup_id=f"order-{number}") if keys else row

    with rqfast.connect(job.url, **options) as queue:
        with job.timed():
            queue.publish_many(rows())
        leases: list[rqfast.Lease[Any]] = []
        while leases := queue.claim_many(limit=min(500, (4 << 20) // job.size), ack=leases):
            for lease in leases:
                assert lease.event == job.event(lease.event["number"])
                job.done.append((lease.group_id, lease.event["number"]))
