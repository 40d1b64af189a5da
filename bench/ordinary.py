"""The ordinary programs, with their loads and goals."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from .harness.launch import Program
from .harness.measure import Cost
from .harness.servers import Server
from .programs import legacy, single
from .sides import plain

LARGE = 4096
MANY, RESUME = "`publish_many`", "`publish_many` with `resume=`"
WORKER = "the README's worker"
NO_PREFETCH = "the README's worker with `prefetch=0`"


class Case(NamedTuple):
    """A row of the first table, its goal against the pure-Python transport, and whether older commits run it too."""

    title: str
    program: Program
    goal: float | None = None
    older: bool = False


# The programs of a family have the same work, so they share one program on the pure-Python transport.
FAMILIES: dict[str, tuple[Program | tuple[Callable[[Server, int, int], Cost], int], list[Case]]] = {
    "publish": (
        Program(legacy.publish, 600, legacy=True),
        [
            Case("`publish` in a blocking loop", Program(single.publish, 600), goal=1, older=True),
            Case(MANY, Program(single.publish_many, 150_000)),
            Case(RESUME, Program(single.publish_many, 150_000, {"resume": "orders"})),
            Case("`publish_soon` in a blocking loop", Program(single.publish_soon, 100_000)),
        ],
    ),
    "publish-tasks": (
        (plain.publish, 400),
        [
            Case("`await publish` in 64 tasks", Program(single.publish_in_tasks, 12_000, {"tasks": 64})),
            Case(
                "`await publish` in 4,096 tasks", Program(single.publish_in_tasks, 80_000, {"tasks": 4096}), older=True
            ),
        ],
    ),
    "consume": (
        Program(legacy.consume, 100, legacy=True),
        [
            Case("`claim` and `ack` in a blocking loop", Program(single.consume, 200, groups=100)),
            Case(
                "`claim(ack=lease)` in a blocking loop", Program(single.consume_with_ack, 400, groups=100), older=True
            ),
            Case(
                "`claim` and `ack` with `claim_ahead=32, ack_soon=True`",
                Program(single.consume, 4000, {"claim_ahead": 32, "ack_soon": True}),
            ),
        ],
    ),
    "consume-tasks": (
        (plain.claim_and_ack, 200),
        [
            Case(WORKER, Program(single.consume_in_worker, 40_000)),
            Case(NO_PREFETCH, Program(single.consume_in_worker, 3000, {"prefetch": 0})),
            Case("`claim` and `ack` in 64 tasks", Program(single.consume_in_tasks, 10_000, {"tasks": 64}), goal=100),
            Case(
                "`claim` and `ack` in 1,024 tasks",
                Program(single.consume_in_tasks, 24_000, {"tasks": 1024}, groups=4000),
                older=True,
            ),
        ],
    ),
    "publish-4KB": (
        Program(legacy.publish, 300, size=LARGE, legacy=True),
        [Case("events of 4 KB: `publish` in a blocking loop", Program(single.publish, 300, size=LARGE))],
    ),
}
