"""Workers with default options against an older commit. The goals are those against 60f7fc7."""

from __future__ import annotations

import os
import subprocess
import sys
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pytest

import rqfast
from tests.support.older import Older

from .harness.compare import Comparison
from .harness.launch import CURRENT, ROOT, Program
from .harness.report import Report, Row
from .harness.servers import Server
from .harness.sizes import Sizes
from .programs import workers
from .programs.job import Job
from .programs.memory import STATUS

pytestmark = [pytest.mark.against, pytest.mark.timeout(3600)]
ON_FILES_TOO = True

MESSAGES, MILLION = 40_000, 1_000_000
NO_WORSE = 0.9
PLAIN = {"is_plain": True}


class Case(NamedTuple):
    """A program, and its goals on one node and in a file."""

    title: str
    program: Program
    goals: tuple[float, float]
    figure: str = "rate"


CASES = {
    "async": Case("the README's worker", Program(workers.consume, MESSAGES), (7, 3)),
    "plain": Case("a plain function", Program(workers.consume, MESSAGES, PLAIN), (7, 3)),
    "million": Case(
        "the README's worker, 1,000,000 groups",
        Program(workers.consume_first, MESSAGES, groups=MILLION, drains=False),
        (7, 3),
    ),
    "million-plain": Case(
        "a plain function, 1,000,000 groups",
        Program(workers.consume_first, MESSAGES, PLAIN, groups=MILLION, drains=False),
        (7, 3),
    ),
    "5ms": Case("handlers of 5 ms", Program(workers.consume, MESSAGES, {"seconds": 0.005}), (1.5, 1)),
    "50ms": Case("handlers of 50 ms", Program(workers.consume, 1000, {"seconds": 0.05}), (NO_WORSE, NO_WORSE)),
    "one-group": Case("one group", Program(workers.consume, 1500, groups=1), (NO_WORSE, NO_WORSE)),
    "inbox": Case("an inbox", Program(workers.consume_rows, MESSAGES), (NO_WORSE, NO_WORSE)),
    "lone": Case("a lone message", Program(workers.consume_lone, 80), (1.1, 1.1), "median of a call"),
}


@pytest.mark.parametrize("name", CASES)
def test_workers(comparison: Comparison, server: Server, sizes: Sizes, older: Older, name: str) -> None:
    title, program, (on_node, in_file), figure = CASES[name]
    sides = {"new": partial(program.run, server, sizes), "older": partial(program.run, server, sizes, older.source)}
    with comparison.of(sides):
        goal = {0: in_file, 1: on_node}.get(server.nodes)
        comparison.add("older", title, "new", "older", older.name, goal, figure)


@pytest.mark.skipif(not STATUS.exists(), reason="only Linux reports the peak memory in this way")
def test_memory(server: Server, report: Report, sizes: Sizes, older: Older) -> None:
    def measure(source: Path) -> float:
        server.drop(None)
        job = Job(server.url, sizes.scaled(300, server.nodes), 1000, MILLION)
        job.fill()
        command = [sys.executable, "-m", "bench.programs.worker_memory", server.url, str(job.messages)]
        return int(subprocess.check_output(command, cwd=ROOT, env=os.environ | {"PYTHONPATH": str(source)})) / 1e6

    ours, theirs = (measure(CURRENT), measure(older.source))
    what = "peak memory of a worker with events of 1 MB"
    report.add(Row("older", server.name, what, older.name, "MB", [ours], [theirs], 1 + 100 / theirs, True))


@pytest.mark.skipif(not STATUS.exists(), reason="only Linux reports the peak memory in this way")
def test_memory_with_compression(server: Server, report: Report, sizes: Sizes) -> None:
    messages = sizes.scaled(300, server.nodes)

    def measure(compress: bool) -> float:
        server.drop(None)
        with rqfast.connect(server.url, compress=compress) as queue:
            queue.publish_many(("customer-1", {"number": n, "text": "x" * MILLION}) for n in range(messages))
        command = [sys.executable, "-m", "bench.programs.worker_memory", server.url, str(messages), "500"]
        return int(subprocess.check_output(command, cwd=ROOT, env=os.environ | {"PYTHONPATH": str(CURRENT)})) / 1e6

    what = "peak memory of a worker with runs of compressed events of 1 MB"
    report.add(Row("sizing", server.name, what, "plain events", "MB", [measure(True)], [measure(False)], 1.2, True))
