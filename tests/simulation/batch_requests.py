"""Play a worker with quick batches of runs, and print how many messages and requests it had."""

from __future__ import annotations

import logging
import os
import random
import sys
import time

import rqfast
from tests.simulation.world import Process
from tests.support.machine import Loop, Machine


class CountingMachine(Machine):
    requests = 0

    def send(self, work, future):
        self.requests += 1
        super().send(work, future)


async def handle_all(path):
    worker = rqfast.Worker(path, clock=time.time, synchronous="OFF")

    @worker.subscriber(batch=500, run=500)
    async def store(numbers: list[int]):
        pass

    return await worker.serve(burst=True)


def main(path, messages):
    logging.disable()
    machine = CountingMachine(random.Random(0), 0.005)
    rqfast.connect(path, clock=time.time).publish_many([(f"g{n % 8}", n) for n in range(int(messages))])
    task = Loop(machine, Process("worker")).create_task(handle_all(path))
    machine.run_until(60)
    print(task.result().acked, machine.requests, flush=True)
    os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
