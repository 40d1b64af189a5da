"""Ordinary programs, compared with the pure-Python transport and, with `--against`, with an older commit."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import pytest

from tests.support.older import Older

from .harness.compare import LEGACY, Comparison
from .harness.launch import Program
from .harness.measure import Cost
from .harness.servers import Server
from .harness.sizes import Sizes
from .ordinary import FAMILIES, MANY, NO_PREFETCH, RESUME, WORKER, Case

pytestmark = [pytest.mark.timeout(900)]
ON_FILES_TOO = True


def fastest(run: Callable[[Server, int, int], Cost], messages: int, server: Server, sizes: Sizes) -> Callable[[], Cost]:
    """Return the side with the number of callers that suits the pure-Python transport best."""
    messages = sizes.scaled(messages, server.nodes)
    callers = max(sizes.plain_callers, key=lambda callers: run(server, messages // 2, callers).rate)
    return partial(run, server, messages, callers)


@pytest.mark.parametrize("family", FAMILIES)
def test_programs(comparison: Comparison, server: Server, sizes: Sizes, family: str) -> None:
    baseline, cases = FAMILIES[family]
    sides: dict[str, Callable[[], Cost]] = {}
    if server.nodes and isinstance(baseline, Program):
        sides[LEGACY] = partial(baseline.run, server, sizes)
    elif server.nodes and isinstance(baseline, tuple):
        sides[LEGACY] = fastest(*baseline, server, sizes)
    for case in cases:
        sides[case.title] = partial(case.program.run, server, sizes)
    with comparison.of(sides):
        for title, _, goal, _ in cases:
            comparison.add_program(title, title, goal)
        comparison.add("subscriptions", WORKER, WORKER, NO_PREFETCH, "`prefetch=0`", 4)
        comparison.add("producers", RESUME, RESUME, MANY, "without it", 0.8)


@pytest.mark.against
@pytest.mark.parametrize(
    "case", [pytest.param(case, id=family) for family, (_, cases) in FAMILIES.items() for case in cases if case.older]
)
def test_against(comparison: Comparison, server: Server, sizes: Sizes, older: Older, case: Case) -> None:
    """This runs apart from the other programs, whose imports would slow down only the nodes of one side."""
    run = partial(case.program.run, server, sizes)
    with comparison.of({"new": run, "older": partial(run, older.source)}):
        comparison.add_older(case.title, "new", "older", older.name)
