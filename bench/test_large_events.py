"""`publish_many` of large events against an older commit. The goals are those against 60f7fc7."""

from __future__ import annotations

from functools import partial
from typing import NamedTuple

import pytest

from tests.support.older import Older

from .harness.compare import Comparison
from .harness.launch import Program
from .harness.servers import Server
from .harness.sizes import Sizes
from .programs import orders

pytestmark = [pytest.mark.against, pytest.mark.timeout(1800)]
ON_FILES_TOO = True


class Case(NamedTuple):
    """Events of `size` bytes, and the goals on one node and in a file. The older commit never compresses."""

    title: str
    messages: int
    size: int
    goals: tuple[float, float]
    compress: bool = False
    keys: bool = False


CASES = {
    "64KB": Case("64 KB events", 1000, 64 << 10, (1.3, 1.8)),
    "4KB-compress": Case("4 KB events with `compress=True`", 15_000, 4 << 10, (2.2, 1), compress=True),
    "4KB-keys": Case("4 KB events with a key and a dedup id", 8000, 4 << 10, (1, 1), keys=True),
}


@pytest.mark.parametrize("name", CASES)
def test_large_events(comparison: Comparison, server: Server, sizes: Sizes, older: Older, name: str) -> None:
    case = CASES[name]

    def program(**options: bool) -> Program:
        load = {"keys": case.keys}
        return Program(orders.consume_after_publish_many, case.messages, load | options, size=case.size)

    sides = {
        "new": partial(program(compress=case.compress).run, server, sizes),
        "older": partial(program().run, server, sizes, older.source),
    }
    with comparison.of(sides):
        title = f"`publish_many` of {case.title}"
        goal = {0: case.goals[1], 1: case.goals[0]}.get(server.nodes)
        comparison.add("older", title, "new", "older", older.name, goal)
        for figure in ("server CPU", "client CPU"):
            comparison.add("older", title, "new", "older", older.name, figure=figure)
