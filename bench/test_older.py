"""Each ordinary program, and more kinds of blocking calls, against an older commit. The goals are for 0.3.0."""

from __future__ import annotations

import re
from dataclasses import replace

import pytest

from tests.support.older import Older

from .harness.compare import RQFAST, Comparison
from .harness.distance import sides_of
from .harness.launch import Program
from .harness.servers import Server
from .harness.sizes import Sizes
from .ordinary import FAMILIES
from .programs import lone, single

pytestmark = [pytest.mark.timeout(900), pytest.mark.against, pytest.mark.full]
ON_FILES_TOO = True

BASELINE = "aed4fd5"
GOAL, GOAL_OF_CLAIMS_IN_A_FILE = 0.9, 1.3
# In a file, the rounds of `BLOCKING` would be too short for a steady rate.
FILE_FACTOR = 4

ORDINARY = {case.title: case.program for _, cases in FAMILIES.values() for case in cases}
BLOCKING = {
    "`claim` and `ack` alone": Program(single.consume, 200, groups=100),
    "`publish` in 2 threads": Program(lone.publish_in_threads, 500, {"threads": 2}, groups=160),
    "`publish` in 16 threads": Program(lone.publish_in_threads, 2000, {"threads": 16}, groups=160),
    "`claim` and `ack` in 2 threads": Program(lone.consume_in_threads, 200, {"threads": 2}, groups=100),
    "`claim` and `ack` in 16 threads": Program(lone.consume_in_threads, 800, {"threads": 16}, groups=100),
    "`claim` and `ack` with a limit": Program(lone.consume_with_limit, 150, groups=100),
    "`publish` with a delay, `claim`, `ack` in turn": Program(lone.consume_with_delays, 120),
}


def id_of(title: str) -> str:
    return "-".join(re.findall(r"\w+", title))


def compare(comparison: Comparison, server: Server, sizes: Sizes, older: Older, title: str, program: Program) -> None:
    is_plain_loop = program.function is single.consume and not program.options
    goal = GOAL_OF_CLAIMS_IN_A_FILE if is_plain_loop and not server.nodes else GOAL
    with comparison.of(sides_of(program, server, sizes, older)):
        comparison.add("older", title, RQFAST, older.name, older.name, goal if older.name == BASELINE else None)


@pytest.mark.parametrize("title", BLOCKING, ids=id_of)
def test_blocking(comparison: Comparison, server: Server, sizes: Sizes, older: Older, title: str) -> None:
    program = BLOCKING[title]
    if not server.nodes:
        program = replace(program, messages=program.messages * FILE_FACTOR)
    compare(comparison, server, sizes, older, title, program)


@pytest.mark.parametrize("title", ORDINARY, ids=id_of)
def test_ordinary(comparison: Comparison, server: Server, sizes: Sizes, older: Older, title: str) -> None:
    compare(comparison, server, sizes, older, title, ORDINARY[title])
