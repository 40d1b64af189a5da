"""How much each group measures.

`NORMAL` is what docs/benchmarks.md shows. `FULL` (`--full`) has more messages and rounds.
`QUICK` (`--quick`) only shows that the suite works. Its figures mean nothing.
"""

from __future__ import annotations

from typing import NamedTuple


class Sizes(NamedTuple):
    """Numbers of messages and seconds."""

    many: int = 200_000
    memory: int = 10_000_000
    worked: int = 20_000
    worked_alone: int = 400
    plain_alone: int = 120
    pairs: int = 400
    claims: int = 300
    idle: float = 15.0
    polling: float = 5.0
    wakes: int = 15
    floor: int = 100_000
    embedded: int = 20_000
    embedded_alone: int = 1200
    fleet: float = 1.0
    groups: tuple[int, int, int] = (1_000, 100_000, 1_000_000)
    other_groups: int = 200_000
    handled: int = 10_000
    # The seconds of the long import, and of its worker.
    long: float = 60.0
    plain_callers: tuple[int, ...] = (1, 8, 64)
    # On one node, and elsewhere.
    rounds: tuple[int, int] = (3, 2)
    extra_seconds: int = 24
    factor: float = 1.0

    def scaled(self, messages: int, nodes: int = 1) -> int:
        """Return the messages of a round. Three nodes on one core need as long for half as many."""
        return max(40, int(messages * self.factor / (2 if nodes > 1 else 1)))


NORMAL = Sizes()
QUICK = Sizes(
    many=10_000,
    memory=50_000,
    worked=2000,
    worked_alone=50,
    plain_alone=20,
    pairs=40,
    claims=30,
    idle=2.0,
    polling=1.0,
    wakes=3,
    floor=10_000,
    embedded=1000,
    embedded_alone=60,
    fleet=0.5,
    groups=(100, 400, 1000),
    other_groups=2000,
    handled=100,
    long=1.0,
    plain_callers=(8,),
    rounds=(1, 1),
    extra_seconds=0,
    factor=0.05,
)
FULL = Sizes(
    many=1_000_000,
    idle=60.0,
    polling=60.0,
    fleet=3.0,
    plain_callers=(1, 8, 64, 256),
    rounds=(5, 3),
    extra_seconds=60,
    factor=3.0,
)
