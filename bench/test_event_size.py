"""The rates of `publish_many` and of a worker against the size of events. `--against` adds an older commit."""

from __future__ import annotations

from functools import partial

import pytest

from tests.support.older import Older

from .harness.compare import PER_SECOND, Comparison, Sides
from .harness.launch import Program
from .harness.report import Report, Row
from .harness.servers import Server
from .harness.sizes import Sizes
from .ordinary import MANY, WORKER
from .programs import single

pytestmark = [pytest.mark.timeout(1800)]
ON_FILES_TOO = True

NO_WORSE = 0.9
BYTES = {"60 B": 60, "300 B": 300, "1 KB": 1024, "4 KB": 4096}
# Each program with its messages for each size. Its rounds then take about equally long.
PROGRAMS = {
    MANY: (single.publish_many, (100_000, 60_000, 25_000, 8000)),
    WORKER: (single.consume_in_worker, (24_000, 20_000, 14_000, 7000)),
}


@pytest.mark.parametrize("title", PROGRAMS, ids=["producer", "consumer"])
def test_rates(
    comparison: Comparison, server: Server, report: Report, sizes: Sizes, older: Older | None, title: str
) -> None:
    function, loads = PROGRAMS[title]
    sides: Sides = {}
    for (label, size), messages in zip(BYTES.items(), loads, strict=True):
        sides[label] = partial(Program(function, messages, size=size).run, server, sizes)
        if older:
            sides[f"older {label}"] = partial(sides[label], older.source)
    with comparison.of(sides):
        if older:
            for label in BYTES:
                comparison.add("older", f"{title}, {label}", label, f"older {label}", older.name, NO_WORSE)
    for label, size in BYTES.items():
        rates, point = comparison.values(label, "rate"), {"program": title, "label": label, "bytes": size}
        report.add(Row("size", server.name, f"{title}, {label}", "", PER_SECOND, rates, [], None, extra=point))
