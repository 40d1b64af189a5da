"""Runs the real async client over a simulated network, and checks the guarantees for calls and producers.

`python -m tests.model.pipeline 0:100` plays these seeds. With a single seed, it also prints requests and calls.
"""

from __future__ import annotations

import asyncio
import gc
import logging.handlers
import os
import random
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from functools import cache
from types import CellType, SimpleNamespace
from unittest.mock import patch

import aiohttp

import rqfast
from rqfast.backends.rqlite.requests.retry import IMPOSSIBLE
from rqfast.dispatch.producers.outgoing import Wait
from tests.model.producers import LOGS, Producers
from tests.support.network import EPOCH, FAULTS, PROXIES, Loop, Network

PROGRAMS = ("publish", "soon", "many", "import")


@dataclass
class Scenario:
    """The settings of one run. Times are in seconds."""

    network_class = Network
    producers_class = Producers
    # Programs that have not ended after this many virtual seconds hang.
    max_seconds = 1000

    seed: int = 0
    program: str = "many"  # One of PROGRAMS, or a method of Producers such as "mixed".
    count: int = 24  # Messages for each task, or steps for "mixed".
    tasks: int = 1
    size: int = 0  # Bytes in an event.
    max_batch: int = 2
    timeout: float = 10.0
    discover: bool = True
    warm_up: int = 3  # Lone calls before the program starts.
    round_trip: float = 0.08
    jitter: float = 0.0  # Each direction takes up to this many round trips longer.
    per_byte: float = 0.0  # A node takes this time before it applies a request.
    per_commit: float = 0.001  # It takes this time before it replies. Connections overlap in both.
    per_write: float = 0.0  # It takes this time for one write after another.
    proxy: str | None = None
    faults: dict[int, tuple[str, float]] = field(default_factory=dict)  # Name and duration, by number of the write.
    flaws: dict[int, str] = field(default_factory=dict)  # By position of the message, for PROGRAMS.
    poison: float = 0.0  # The share of poison messages, for "mixed".
    cancel: float = 0.0  # The share of cancelled calls.
    close_at: float | None = None
    rewrite: Callable[[str], str] = str  # Changes each SQL statement at the node.


@dataclass
class Result:
    """The broken rules and the figures of one run. Opening and warming up do not count."""

    broken: list[str] = field(default_factory=list)
    writes: int = 0
    max_in_flight: int = 0  # Unanswered writes on open connections, including copies.
    pipelined: int = 0  # Writes behind an unanswered request of their connection.
    refusals: int = 0  # By lane_follow.
    duration: float = 0.0
    faults: list[tuple[str, float, int]] = field(default_factory=list)  # Name, duration and bytes of the request.
    latencies: list[tuple[str, float]] = field(default_factory=list, repr=False)  # Kind of call and seconds.
    trace: list[str] = field(default_factory=list, repr=False)


def random_scenario(seed):
    dice = random.Random(seed)
    pick, round_trip = dice.choice, dice.choice((0.001, 0.005, 0.02, 0.08, 0.08, 0.15, 0.3))
    places = dice.sample(range(1, 50), pick((0, 1, 1, 3, 8, 16)))
    return Scenario(
        seed=seed,
        program="mixed",
        count=dice.randint(4, 10),
        tasks=dice.randint(1, 4),
        size=pick((0, 0, 3000, 9000)),
        max_batch=pick((1, 2, 3, 8)),
        # Where no call may fail, the timeout must also cover the wait behind a hundred small requests.
        timeout=10 if len(places) > 1 else max(10, 200 * round_trip),
        discover=dice.random() < 0.8,
        warm_up=pick((0, 3)),
        round_trip=round_trip,
        jitter=pick((0, 0.1, 0.5)),
        per_byte=pick((0, 1e-7, 1e-6)),
        per_commit=pick((0.001, 0.02)),
        proxy=pick(PROXIES) if dice.random() < 0.2 else None,
        faults={
            place: (pick(FAULTS), pick((0.005, round_trip, 1, 3, 15)) * dice.uniform(0.6, 1.4)) for place in places
        },
        poison=pick((0, 0, 0.03)),
        cancel=pick((0, 0, 0.15)),
        close_at=dice.uniform(0, 30) * round_trip if dice.random() < 0.2 else None,
    )


async def _run(loop, network, scenario, result):
    options = {name: getattr(scenario, name) for name in ("max_batch", "timeout", "discover")}
    queue = await rqfast.connect_async(
        network.url, queue="q", hub=False, dedup_window=10 * scenario.max_seconds, **options
    )
    for _ in range(scenario.warm_up):
        await queue.publish("warm-up", 0)
    network.sql.executescript(LOGS)
    network.is_counting, began = True, loop.now
    producers = scenario.producers_class(queue, scenario, random.Random(f"calls {scenario.seed}"), result)
    program = producers.steady if scenario.program in PROGRAMS else getattr(producers, scenario.program)

    async def run_programs():
        tasks = asyncio.gather(*(program() for _ in range(scenario.tasks)))
        if scenario.close_at is not None:
            await asyncio.sleep(scenario.close_at)
            producers.close()
        await tasks
        await asyncio.gather(*producers.futures)
        result.duration = loop.now - began
        await producers.close()

    done, _ = await asyncio.wait([loop.create_task(run_programs())], timeout=scenario.max_seconds)
    if done:
        done.pop().result()
        # Let all late copies arrive.
        await asyncio.sleep(scenario.max_seconds)
        result.broken += producers.check(network.sql)
    else:
        result.broken.append(f"hangs: {[call for call in producers.calls if call.ended == float('inf')]}")
    servers = {connection.task for connection in network.connections}
    result.broken += [f"a node failed: {task.exception()!r}" for task in servers if task.done() and task.exception()]
    for task in asyncio.all_tasks() - {asyncio.current_task()}:
        if done and task not in servers:
            result.broken.append(f"a task has outlived close: {task}")
        task.cancel()
    await asyncio.sleep(scenario.timeout)


@cache
def _take_over_process():
    """Replace clocks and randomness for good. The clocks show the time of the returned object's `loop`."""
    current, real = SimpleNamespace(), time.monotonic
    time.monotonic = aiohttp.connector.monotonic = lambda: current.loop.now
    time.time = lambda: EPOCH + current.loop.now
    # A dataclass with `default_factory=time.monotonic` keeps the real clock in a closure.
    for holder in gc.get_referrers(real):
        if isinstance(holder, CellType):
            holder.cell_contents = time.monotonic
    os.urandom = random._urandom = random.randbytes
    # The order of a set must not depend on addresses.
    Wait.__hash__ = lambda _: 0
    return current


def play(scenario):
    """Run a scenario. This replaces the clocks of the whole interpreter, so it needs a process of its own."""
    result, loop, log = Result(), Loop(), logging.handlers.BufferingHandler(sys.maxsize)
    loop.set_exception_handler(lambda _, context: result.broken.append(f"error in the loop: {context}"))
    random.seed(scenario.seed)
    _take_over_process().loop = loop
    with ExitStack() as stack, closing(loop), patch("logging.root.handlers", [log]):
        # The collector would run finalizers at other moments in each run.
        gc.disable()
        stack.callback(gc.enable)
        dice = random.Random(f"network {scenario.seed}")
        loop.network = network = scenario.network_class(loop, scenario, dice, result)
        stack.callback(network.close)
        loop.run_until_complete(_run(loop, network, scenario, result))
        gc.collect(0)
    result.broken += [f"impossible: {event.name} in the state {known.name}" for known, event in IMPOSSIBLE]
    IMPOSSIBLE.clear()
    for record in log.buffer:
        if (
            record.exc_info and not isinstance(record.exc_info[1], rqfast.RqfastError)
        ) or record.levelno >= logging.ERROR:
            result.broken.append(f"error in the log: {record.getMessage()} {record.exc_info}")
    return result


def main(seeds, scenario_of=random_scenario):
    first, _, end = seeds.partition(":")
    failures = 0
    for seed in range(int(first), int(end or int(first) + 1)):
        result = play(scenario := scenario_of(seed))
        if not end:
            print(*result.trace, scenario, result, sep="\n")
        if result.broken:
            failures += 1
            print(f"seed {seed}:", *result.broken[:3], sep="\n  ", flush=True)
    print(f"{failures} seeds failed")
    return bool(failures)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1]))
