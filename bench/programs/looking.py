"""Read the numbers of a queue once, with the rqfast on PYTHONPATH. Print the seconds and the figures as JSON.

Usage: python -m bench.programs.looking URL QUEUE NOW stats|scrape|subscriptions
"""

from __future__ import annotations

import json
import sys
import time
from dataclasses import asdict
from typing import Any

import rqfast
from rqfast.observe.prometheus import QueueCollector

# Older commits need this long.
TIMEOUT = 300.0


def scrape(queue: rqfast.Transport[Any]) -> dict[str, float]:
    metrics = QueueCollector(queue, registry=None, timeout=TIMEOUT).collect()
    samples = (one for metric in metrics if metric.name != "rqfast_stats_seconds" for one in metric.samples)
    return {f"{one.name} {one.labels}": one.value for one in samples}


def subscriptions(queue: rqfast.Transport[Any]) -> dict[str, int | None]:
    from rqfast.transport.operating.backlogs import count_backlogs  # Older commits lack it.

    return {one.name: one.backlog for one in count_backlogs(queue)}


def main(url: str, name: str, now: str, what: str) -> None:
    options: dict[str, Any] = {"timeout": TIMEOUT} if url.startswith("http") else {}
    with rqfast.connect(url, queue=name, clock=lambda: float(now), **options) as queue:
        queue.peek("none")
        start = time.perf_counter()
        figures = (
            asdict(queue.stats()) if what == "stats" else scrape(queue) if what == "scrape" else subscriptions(queue)
        )
        print(json.dumps([time.perf_counter() - start, figures]))


if __name__ == "__main__":
    main(*sys.argv[1:])
