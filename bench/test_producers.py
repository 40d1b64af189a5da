"""The fast calls: what `resume=` costs, their memory, and with `--against`, their rates against an older commit."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from .compare import Comparison
from .launch import Program
from .measure import Cost
from .memory import STATUS
from .older import Older
from .programs import single
from .report import Report, Row
from .servers import Server
from .sizes import Sizes

pytestmark = [pytest.mark.benchmark(group="producers"), pytest.mark.timeout(1800)]
ON_FILES_TOO = True

MANY, RESUME = "`publish_many`", "`publish_many` with `resume=`"
PROGRAMS = {
    MANY: Program(single.publish_many, 150_000),
    "`publish_soon` in a blocking loop": Program(single.publish_soon, 100_000),
    "`await publish` in 4,096 tasks": Program(single.publish_in_tasks, 100_000, {"tasks": 4096}),
}


def test_producers(comparison: Comparison, server: Server, sizes: Sizes, older: Older | None) -> None:
    resumed = Program(single.publish_many, PROGRAMS[MANY].messages, {"resume": "orders"})
    sides: dict[str, Callable[[], Cost]] = {RESUME: partial(resumed.run, server, sizes)}
    for title, program in PROGRAMS.items():
        if older or title == MANY:
            sides[title] = partial(program.run, server, sizes)
        if older:
            sides[f"older {title}"] = partial(program.run, server, sizes, older.source)
    with comparison.of(sides):
        comparison.add("producers", RESUME, RESUME, MANY, "without it", 0.8)
        for title in PROGRAMS if older else ():
            assert older is not None
            comparison.add("older", title, title, f"older {title}", older.name, 0.9)
            comparison.add("older", title, title, f"older {title}", older.name, figure="client CPU")


@pytest.mark.only(0)
@pytest.mark.skipif(not STATUS.exists(), reason="only Linux reports the peak memory in this way")
def test_buffer(benchmark: Any, server: Server, report: Report, sizes: Sizes) -> None:
    def measure(size: int) -> float:
        server.drop(None)
        command = [sys.executable, "-m", "bench.buffer", server.url, str(size), str(sizes.scaled(200_000_000 // size))]
        return int(subprocess.check_output(command)) / 1e6

    for size, peak in benchmark.pedantic(lambda: [(one, measure(one)) for one in (1000, 990_000)], rounds=1):
        what = f"peak memory of a loop of `publish_soon`, events of {size:,} bytes"
        report.add(benchmark, Row("producers", server.name, what, "", "MB", [peak], [], 150, True))
