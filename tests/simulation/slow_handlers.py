"""Play a worker whose handlers take 80 ms, and print how many messages it acked and how many it held at most."""

from __future__ import annotations

import asyncio
import logging
import os
import random
import sqlite3
import sys
import time

import rqfast
from tests.simulation.world import Process
from tests.support.machine import Loop, Machine


async def handle_all(path):
    worker, held = rqfast.Worker(path, clock=time.time, synchronous="OFF"), []
    database = sqlite3.connect(path)

    @worker.subscriber()
    async def handle(event):
        await asyncio.sleep(0.08)
        held.extend(database.execute("SELECT ifnull(sum(messages),0) FROM rqfast_5_leases").fetchone())

    return (await worker.serve(burst=True)).acked, max(held)


def main(path, messages, longest_trip):
    logging.disable()
    machine = Machine(random.Random(0), float(longest_trip))
    rqfast.connect(path, clock=time.time).publish_many([(f"g/{n}", n) for n in range(int(messages))])
    task = Loop(machine, Process("worker")).create_task(handle_all(path))
    machine.run_until(60)
    print(*task.result(), flush=True)
    os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
