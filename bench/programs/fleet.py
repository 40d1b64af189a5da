"""Many processes with one call in flight each, as in a web service."""

from __future__ import annotations

import asyncio
import multiprocessing
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import closing, contextmanager
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

import rqfast

from .job import Job

# A process gets its number. It yields once when it is connected, and then after each call: a lease or None.
Calls = Callable[[int], AsyncIterator[Any]]


def publish(job: Job, processes: int, hub: bool) -> None:
    """Let each process publish to groups of its own."""

    async def calls(number: int) -> AsyncIterator[None]:
        async with rqfast.connect_async(job.url, hub=address) as queue:
            yield
            for group, event in job.rows(number, processes):
                await queue.publish(group, event)
                yield

    rqfast.connect(job.url).close()
    with _hub(job.url, hub) as address:
        _run(job, processes, calls)


def publish_legacy(job: Job, processes: int) -> None:
    """Do the same with the pure-Python transport."""
    from ..reference import Event, RqliteTransport

    async def calls(number: int) -> AsyncIterator[None]:
        with closing(RqliteTransport(job.url)) as queue:
            yield
            for group, event in job.rows(number, processes):
                queue.publish(group, Event(**event))
                yield

    _run(job, processes, calls)


def consume(job: Job, processes: int, hub: bool) -> None:
    """Let all processes empty the queue, with each ack in the next claim."""

    async def calls(number: int) -> AsyncIterator[Any]:
        async with rqfast.connect_async(job.url, hub=address) as queue:
            yield None
            lease = None
            while lease := await queue.claim(ack=lease):
                yield lease
            yield None

    job.fill()
    with _hub(job.url, hub) as address:
        _run(job, processes, calls)


@contextmanager
def _hub(url: str, wanted: bool) -> Iterator[Any]:
    """Yield the value for `hub=`."""
    if not wanted:
        yield False
        return
    with tempfile.TemporaryDirectory(prefix="rqfast-hub-") as folder:
        path = Path(folder, "hub.sock")
        command = [sys.executable, "-m", "rqfast.cli", "hub", url, "--listen", f"unix:{path}"]
        with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL) as process:
            try:
                while not path.exists() and process.poll() is None:
                    time.sleep(0.01)
                yield f"unix:{path}"
                assert process.poll() is None, "the hub ended, so its clients used the database"
            finally:
                process.kill()


def _run(job: Job, processes: int, calls: Calls) -> None:
    context = multiprocessing.get_context("fork")
    pipes = []
    for number in range(processes):
        ours, theirs = context.Pipe()
        context.Process(target=_serve, args=(theirs, calls(number)), daemon=True).start()
        theirs.close()
        pipes.append(ours)
    for pipe in pipes:
        pipe.recv()
    with job.timed():
        start = time.monotonic()
        for pipe in pipes:
            pipe.send("start")
        records = [record for pipe in pipes for record in pipe.recv()]
    records.sort(key=lambda record: record[0])
    job.seconds, job.cpu = records[-1][0] - start, None
    job.latencies = [seconds for _, seconds, _ in records]
    job.done = [message for _, _, message in records if message]


def _serve(parent: Connection, calls: AsyncIterator[Any]) -> None:
    """Send the end, the duration and the claimed message of each call."""

    async def run() -> None:
        parent.send(await anext(calls))
        await asyncio.to_thread(parent.recv)
        records = []
        before = time.monotonic()
        async for lease in calls:
            now = time.monotonic()
            records.append((now, now - before, lease and (lease.group_id, lease.event["number"])))
            before = now
        parent.send(records)
        # Ending a process takes time from those that still work. The parent ends them all.
        await asyncio.to_thread(parent.recv)

    asyncio.run(run())
