"""What the safety of the fast calls costs: `resume=`, and with `--against`, each of them against an older commit."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import pytest

from .compare import Comparison
from .launch import Program
from .measure import Cost
from .older import Older
from .programs import single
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
