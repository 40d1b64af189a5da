"""How soon a worker has a message that another process publishes, compared with the time of a claim."""

from __future__ import annotations

import asyncio
import multiprocessing
import time
from contextlib import ExitStack
from multiprocessing.connection import Connection
from typing import Any

import pytest

from rqfast import connect_async
from tests.support.hub import HubProcess

from .harness.events import event_of
from .harness.machine import on_all_cores
from .harness.measure import quantile
from .harness.report import Report, Row
from .harness.servers import Server
from .harness.workload import Work, queue_on

pytestmark = [pytest.mark.full, pytest.mark.timeout(300)]

ON_FILES_TOO = True
MESSAGES = 100
LONGEST_WAIT = 60.0
# Until the worker waits again.
PAUSE = 0.03


def work(url: str, queue: str, hub: str, results: Connection) -> None:
    """Claim messages, and send when each claim has ended."""

    async def run() -> None:
        async with connect_async(url, queue=queue, hub=hub) as client:
            results.send(0.0)
            while lease := await client.claim(wait=LONGEST_WAIT):
                results.send(time.monotonic())
                await client.ack(lease)

    asyncio.run(run())


async def measure(url: str, queue: str, hub: str, worker: Any, results: Connection) -> tuple[float, float]:
    """Return the medians of the times: from the end of a publish until the worker has the message, and of a claim."""
    async with connect_async(url, queue=queue, hub=hub) as client:
        await client.publish_many(Work(MESSAGES, MESSAGES).rows())
        claims = []
        for _ in range(MESSAGES):
            start = time.monotonic()
            lease = await client.claim()
            claims.append(time.monotonic() - start)
            await client.ack(lease)
        worker.start()
        await asyncio.to_thread(results.recv)
        wakes = []
        for n in range(MESSAGES):
            await asyncio.sleep(PAUSE)
            await client.publish("g", event_of(n))
            start = time.monotonic()
            assert await asyncio.to_thread(results.poll, LONGEST_WAIT), f"waited {LONGEST_WAIT:g} s for the worker"
            wakes.append(results.recv() - start)
        return quantile(wakes, 0.5), quantile(claims, 0.5)


def test_wake(server: Server, report: Report, rounds: int) -> None:
    ratios = []

    def one_round() -> None:
        with ExitStack() as stack:
            stack.enter_context(on_all_cores())
            queue = stack.enter_context(queue_on(server))
            hub = stack.enter_context(HubProcess(server.url)).address
            context: Any = multiprocessing.get_context("forkserver")
            ours, theirs = context.Pipe(False)
            worker = context.Process(target=work, args=(server.url, queue, hub, theirs), daemon=True)
            wake, claim = asyncio.run(measure(server.url, queue, hub, worker, ours))
            worker.kill()
            ratios.append(wake / claim)

    for _ in range(rounds):
        one_round()
    what = "until a worker in another process has a new message, against the time of a claim"
    report.add(Row("fleet", server.name, what, "", "x", ratios, [], 2.0, at_most=True))
