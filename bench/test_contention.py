"""Many processes publish to one SQLite file, one message at a time. Shows how evenly they take turns."""

from __future__ import annotations

import multiprocessing
import time
from multiprocessing.connection import Connection
from multiprocessing.synchronize import Barrier
from pathlib import Path
from typing import Any

import pytest

from rqfast import connect

from .harness.compare import PER_SECOND
from .harness.events import event_of
from .harness.machine import on_all_cores
from .harness.measure import quantile
from .harness.report import Report, Row
from .harness.sizes import Sizes

pytestmark = [pytest.mark.full, pytest.mark.timeout(300)]

PROCESSES = 32
START_SECONDS = 120.0


def publish_for(path: Path, seconds: float, barrier: Barrier, results: Connection) -> None:
    """Publish for some seconds, then send the duration of each call."""
    calls = []
    with connect(path, busy_timeout=60) as queue:
        barrier.wait(START_SECONDS)
        end = time.perf_counter() + seconds
        while (start := time.perf_counter()) < end:
            queue.publish("g", event_of(len(calls)))
            calls.append(time.perf_counter() - start)
        results.send(calls)


def run_processes(path: Path, seconds: float) -> list[list[float]]:
    """Return the durations of each process's calls."""
    connect(path).close()
    # Spawned processes would each import everything again.
    context: Any = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload([__name__])
    barrier = context.Barrier(PROCESSES)
    pipes = []
    for _ in range(PROCESSES):
        ours, theirs = context.Pipe(False)
        context.Process(target=publish_for, args=(path, seconds, barrier, theirs), daemon=True).start()
        theirs.close()
        pipes.append(ours)
    return [pipe.recv() for pipe in pipes]


def test_processes_take_turns(report: Report, rounds: int, tmp_path: Path, sizes: Sizes) -> None:
    rates: list[float] = []
    shares: list[float] = []
    tails: list[float] = []

    def one_round() -> None:
        with on_all_cores():
            found = run_processes(tmp_path / f"{len(rates)}.db", sizes.contended)
        counts = [len(calls) for calls in found]
        calls = [seconds for one in found for seconds in one]
        rates.append(sum(counts) / sizes.contended)
        shares.append(min(counts) / max(counts))
        tails.append(quantile(calls, 0.99) / quantile(calls, 0.5))

    for _ in range(rounds):
        one_round()

    def add(what: str, unit: str, values: list[float], goal: float | None, at_most: bool = False) -> None:
        what = f"{PROCESSES} processes publish to the same group: {what}"
        report.add(Row("embedded", "SQLite file", what, "", unit, values, [], goal, at_most))

    add("all together", PER_SECOND, rates, None)
    add("slowest / fastest process", "x", shares, 0.25)
    add("99th percentile / median of a call", "x", tails, 50, at_most=True)
