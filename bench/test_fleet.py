"""Many processes with one call in flight each, with and without a hub."""

from __future__ import annotations

from functools import partial

import pytest

from tests.support.older import Older

from .harness.compare import LEGACY, Comparison
from .harness.launch import Program
from .harness.machine import on_all_cores
from .harness.servers import Server
from .harness.sizes import Sizes
from .programs import fleet

pytestmark = [pytest.mark.timeout(900)]

ON_FILES_TOO = True
# The goals for the ratio to the same clients without a hub. One process may lose 15 %.
GOALS = {1: 0.85, 8: None, 32: 4.0, 128: 6.0}
GOALS_ON_FILES = {32: 2.0}
USUAL = 32


@pytest.mark.parametrize("processes", [pytest.param(n, marks=() if n == USUAL else pytest.mark.full) for n in GOALS])
@pytest.mark.parametrize("call", ["publish", "claim"])
def test_fleet(
    comparison: Comparison, server: Server, sizes: Sizes, older: Older | None, processes: int, call: str
) -> None:
    publishes = call == "publish"
    function, messages = (fleet.publish, 1000) if publishes else (fleet.consume, 750)

    def program(messages: int, hub: bool) -> Program:
        groups = processes if publishes else 4 * processes
        return Program(function, messages, {"processes": processes, "hub": hub}, groups)

    with_hub = program(messages * min(processes, 4), True)
    sides = {
        "direct": partial(program(messages, False).run, server, sizes),
        "hub": partial(with_hub.run, server, sizes),
    }
    if older:
        sides["older"] = partial(with_hub.run, server, sizes, older.source)
    if publishes and server.nodes:
        legacy = Program(fleet.publish_legacy, messages, {"processes": processes}, processes, legacy=True)
        sides[LEGACY] = partial(legacy.run, server, sizes)
    what = f"`{'publish' if publishes else 'claim(ack=lease)'}` in {processes} process{'es' * (processes > 1)}"
    with on_all_cores(), comparison.of(sides):
        goal = (GOALS if server.nodes else GOALS_ON_FILES).get(processes)
        comparison.add("fleet", f"{what} with a hub", "hub", "direct", "without a hub", goal)
        for figure in ("median of a call", "99th percentile of a call"):
            comparison.add("fleet", f"{what} with a hub", "hub", "direct", "without a hub", figure=figure)
        if older:
            comparison.add_older(f"{what} with a hub", "hub", "older", older.name)
        if processes == USUAL:
            comparison.add_program(what, "direct")
            comparison.add_program(f"{what} with a hub", "hub")
