"""Play a handler that calls the queue when its `timeout=` ends, and print what became of it as JSON."""

from __future__ import annotations

import asyncio
import json
import logging
import os
import random
import sys
import time
from contextlib import suppress

import rqfast
from tests.simulation.world import Process
from tests.support.machine import Loop, Machine

TIMEOUT, OUTAGE, ROUND_TRIP = 10, 20, 0.08


async def handle_one(machine, path, work, call, outage, after):
    """Work for some seconds, and call the queue in an outage. Then end, hang, or keep calling."""
    worker, seconds = rqfast.Worker(path, clock=time.time, synchronous="OFF", visibility=300), {}
    worker.on_startup(lambda _: worker.publish("a", 1))

    @worker.subscriber(timeout=TIMEOUT, max_attempts=1, dead_letter=True)
    async def handle(event, ctx: rqfast.Context):
        began = machine.now
        try:
            await ctx.step("first", asyncio.sleep, 0)
            with suppress(asyncio.CancelledError):  # The call is then its clean-up.
                await asyncio.sleep(began + work - machine.now)
            machine.down_until = machine.now + outage
            await (ctx.extend(300) if call == "extend" else ctx.step("second", asyncio.sleep, 0))
            seconds["answered"] = machine.now - began
            while after != "ends":
                await (ctx.extend(300) if after == "keeps calling" else asyncio.sleep(1))
        finally:
            seconds["ended"] = machine.now - began

    counts = await worker.serve(burst=True)
    return {"acked": counts.acked, "dead": counts.dead, **seconds}


def main(path, case):
    logging.disable()
    machine = Machine(random.Random(0), ROUND_TRIP)
    task = Loop(machine, Process("worker")).create_task(handle_one(machine, path, **json.loads(case)))
    machine.run_until(10 * OUTAGE)
    print(json.dumps(task.result()), flush=True)
    os._exit(0)


if __name__ == "__main__":
    main(*sys.argv[1:])
