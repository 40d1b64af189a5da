"""Group latency: a single publish compared with a bare POST of the same statements."""

from __future__ import annotations

import asyncio
import time
from contextlib import closing
from typing import Any

import pytest

from rqfast import connect, connect_async

from .harness.claims import MS, blocks_of, repeated
from .harness.measure import quantile
from .harness.report import Report, Row
from .harness.servers import Server
from .harness.sizes import Sizes
from .harness.workload import Work, queue_on
from .sides.bare import callers_on

pytestmark = [pytest.mark.timeout(300)]

WARM = 20


def told(ours: list[float], theirs: list[float]) -> dict[str, float]:
    """Return both sides' p50 and p99 in ms."""
    return {
        f"{side} p{p}": round(quantile(values, p / 100) * MS, 3)
        for side, values in (("rqfast", ours), ("bare", theirs))
        for p in (50, 99)
    }


def add(report: Report, server: Server, what: str, ours: list[float], theirs: list[float]) -> None:
    """Add a row of medians."""

    goal = 1.15 if "async" in what else None
    row = Row(
        "latency",
        server.name,
        what,
        "one bare POST",
        "ms",
        blocks_of(ours),
        blocks_of(theirs),
        goal,
        True,
        told(ours, theirs),
    )
    report.data |= row.extra
    report.add(row)


def test_lone_publish(server: Server, report: Report, sizes: Sizes) -> None:
    work = Work(sizes.pairs, 100)

    async def run(queue: str) -> list[list[float]]:
        ours: list[float] = []
        theirs: list[float] = []
        async with connect_async(server.url, queue=queue) as transport, callers_on(server, queue, 1) as (bare,):
            for n in range(-WARM, sizes.pairs):
                pair: list[tuple[Any, list[float]]] = [(transport.publish, ours), (bare.publish, theirs)]
                for publish, times in pair if n % 2 else pair[::-1]:
                    start = time.perf_counter()
                    await publish(work.group(n), work.event(n))
                    if n >= 0:
                        times.append(time.perf_counter() - start)
        return [ours, theirs]

    with queue_on(server) as queue:
        ours, theirs = repeated(lambda: asyncio.run(run(queue)))
    add(report, server, "one lone publish, async", ours, theirs)


@pytest.mark.full
def test_lone_publish_sync(server: Server, report: Report, sizes: Sizes) -> None:
    work = Work(sizes.pairs, 100)

    async def post(bare: Any, n: int) -> float:
        start = time.perf_counter()
        await bare.publish(work.group(n), work.event(n))
        return time.perf_counter() - start

    def run(queue: str) -> list[list[float]]:
        ours: list[float] = []
        theirs: list[float] = []
        with asyncio.Runner() as runner, closing(connect(server.url, queue=queue)) as transport:
            callers = callers_on(server, queue, 1)
            (bare,) = runner.run(callers.__aenter__())
            for n in range(sizes.pairs + WARM):
                theirs.append(runner.run(post(bare, n)))
                start = time.perf_counter()
                transport.publish(work.group(n), work.event(n))
                ours.append(time.perf_counter() - start)
            runner.run(callers.__aexit__(None, None, None))
        return [ours[WARM:], theirs[WARM:]]

    with queue_on(server) as queue:
        ours, theirs = repeated(lambda: run(queue))
    add(report, server, "one lone publish, sync", ours, theirs)
