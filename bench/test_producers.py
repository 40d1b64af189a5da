"""The fast calls: their memory, and with `--against`, their rates against an older commit."""

from __future__ import annotations

import subprocess
import sys
from functools import partial

import pytest

from tests.support.older import Older

from .harness.compare import Comparison, Sides
from .harness.launch import Program
from .harness.report import Report, Row
from .harness.servers import Server
from .harness.sizes import Sizes
from .programs import single
from .programs.memory import STATUS

pytestmark = [pytest.mark.timeout(1800)]
ON_FILES_TOO = True

PROGRAMS = {
    "`publish_many`": Program(single.publish_many, 150_000),
    "`publish_soon` in a blocking loop": Program(single.publish_soon, 100_000),
    "`await publish` in 4,096 tasks": Program(single.publish_in_tasks, 100_000, {"tasks": 4096}),
}


@pytest.mark.against
def test_producers(comparison: Comparison, server: Server, sizes: Sizes, older: Older) -> None:
    sides: Sides = {}
    for title, program in PROGRAMS.items():
        sides[title] = partial(program.run, server, sizes)
        sides[f"older {title}"] = partial(program.run, server, sizes, older.source)
    with comparison.of(sides):
        for title in PROGRAMS:
            comparison.add("older", title, title, f"older {title}", older.name, 0.9)
            comparison.add("older", title, title, f"older {title}", older.name, figure="client CPU")


@pytest.mark.only(0)
@pytest.mark.skipif(not STATUS.exists(), reason="only Linux reports the peak memory in this way")
def test_buffer(server: Server, report: Report, sizes: Sizes) -> None:
    def measure(size: int) -> float:
        server.drop(None)
        command = [
            sys.executable,
            "-m",
            "bench.programs.buffer",
            server.url,
            str(size),
            str(sizes.scaled(200_000_000 // size)),
        ]
        return int(subprocess.check_output(command)) / 1e6

    for size, peak in [(one, measure(one)) for one in (1000, 990_000)]:
        what = f"peak memory of a loop of `publish_soon`, events of {size:,} bytes"
        report.add(Row("producers", server.name, what, "", "MB", [peak], [], 150, True))
