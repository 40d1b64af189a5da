"""A program that runs with each release since 60f7fc7 and with this version. PYTHONPATH decides which one it imports.

Usage: released_worker.py URL QUEUE FOLDER NAME OPTIONS. Without NAME and OPTIONS, it creates the queue and its limits.
"""

import asyncio
import json
import os
import signal
import sys
import time
from pathlib import Path

import rqfast

RUNNING, RATE = 2, 40
# Neither a period of the rate nor a lease ends by itself, so the speed of the machine does not matter.
PERIOD, VISIBILITY = 1000, 100_000


def clock_of(folder):
    """Return the clock of all processes. It begins in the past, and each byte in a file moves it by one period."""
    return lambda: time.time() + ((folder / "periods").stat().st_size - 100) * (PERIOD + 1)


def create(url, queue, folder):
    with rqfast.connect(url, queue=queue, clock=clock_of(folder)) as transport:
        transport.limit("running/", running=RUNNING)
        transport.limit("rate/", rate=(RATE, PERIOD))


def work(url, queue, folder, name, options):
    worker = rqfast.Worker(url, queue=queue, name=name, clock=clock_of(folder), visibility=VISIBILITY, max_poll=0.1)
    notes = os.open(folder / "notes", os.O_WRONLY | os.O_APPEND)

    def note(*fields):
        os.write(notes, f"{json.dumps([name, *fields])}\n".encode())

    @worker.subscriber(max_attempts=20, dead_letter=True, **options)
    async def handle(number: int, ctx: rqfast.Context):
        note("begins", number, ctx.group, ctx.attempt)
        await asyncio.sleep(0.002 if ctx.group.startswith("running/") else 0)
        if (folder / f"kill {name}").exists():
            os.kill(os.getpid(), signal.SIGKILL)
        note("ends", number)

    worker.on_startup(lambda _: note("started", rqfast.__file__))
    worker.run()


if __name__ == "__main__":
    url, queue, folder, *worker = sys.argv[1:]
    if worker:
        work(url, queue, Path(folder), worker[0], json.loads(worker[1]))
    else:
        create(url, queue, Path(folder))
