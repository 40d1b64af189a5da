"""Group claim+ack: 64 workers, 1,024 workers and one."""

from __future__ import annotations

from typing import Any

import pytest

from .harness.best import Best
from .harness.compare import RQFAST, add_rates, rounds_of
from .harness.measure import Cost, middle
from .harness.report import Report, Row
from .harness.servers import Server
from .harness.sizes import Sizes
from .harness.workload import Work, fill, queue_on
from .sides import bare, ours, plain, raw

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

GROUPS, MANY_GROUPS = 1000, 4000
WORKERS, MANY_WORKERS = 64, 1024
# The raw ceiling with as many messages in flight as rqfast.
ALIKE, SHAPE_ALIKE = "raw with 1,024 in flight", raw.Shape(512, 2)
CONCURRENCY = (1, 8, 64, 256, 1024)
GOALS = {"1 node": {"bare": 12, "httpx": 100}, "3 nodes": {"bare": 10, "httpx": 80}}


class Sides:
    """All sides on one server. Each run gets a new, filled queue."""

    def __init__(self, server: Server, best: Best, sizes: Sizes) -> None:
        self.server, self._best, self._sizes = server, best, sizes

    def filled(self, run: Any, work: Work, *setting: Any, **options: Any) -> Cost:
        """Run one side."""
        with queue_on(self.server) as queue:
            fill(self.server, queue, work)
            cost: Cost = run(self.server, queue, work, *setting, **options)
            return cost

    def run_bare(self, callers: int) -> Cost:
        """Run the hand-written client."""
        return self.filled(bare.claim_and_ack, Work(self._sizes.bare_worked, GROUPS), callers)

    def run_plain(self, callers: int) -> Cost:
        """Run the legacy client."""
        messages = self._sizes.plain_alone if callers == 1 else max(self._sizes.plain_worked, callers)
        return plain.claim_and_ack(self.server, messages, callers)

    def run_raw(self, shape: raw.Shape) -> Cost:
        """Measure the ceiling."""
        return self.filled(raw.claim_and_ack, Work(self._sizes.worked_wide, MANY_GROUPS), shape)

    def try_raw(self, shape: raw.Shape) -> Cost:
        """Measure it briefly."""
        return self.filled(raw.claim_and_ack, Work(self._sizes.worked_wide // 3, MANY_GROUPS), shape)

    def bare_best(self) -> tuple[int, dict[int, Cost]]:
        """Find the better number of callers."""
        return self._best.of(f"bare claim {self.server.name}", bare.CALLERS, self.run_bare)

    def plain_best(self) -> tuple[int, dict[int, Cost]]:
        """Find the best number of callers."""
        return self._best.of(f"httpx claim {self.server.name}", plain.CALLERS, self.run_plain)

    def raw_best(self) -> raw.Shape:
        """Find the best shape."""
        return self._best.of(f"raw claim {self.server.name}", raw.WORK_SHAPES, self.try_raw)[0]


@pytest.fixture
def sides(server: Server, best: Best, sizes: Sizes) -> Sides:
    """All sides on this server."""
    return Sides(server, best, sizes)


def test_workers(server: Server, report: Report, sides: Sides, sizes: Sizes, rounds: int) -> None:
    callers, bares = sides.bare_best()
    pool, plains = sides.plain_best()
    work = Work(sizes.worked, GROUPS)
    costs = rounds_of(
        rounds,
        {
            "httpx": lambda: sides.run_plain(pool),
            "bare": lambda: sides.run_bare(callers),
            RQFAST: lambda: sides.filled(ours.claim_and_ack, work, WORKERS),
        },
    )
    goals = GOALS.get(server.name, GOALS["1 node"])
    add_rates(report, "claim+ack", server, f"{WORKERS} workers, claim then ack, {GROUPS:,} groups", costs, goals)
    curve = {
        n: sides.filled(ours.claim_and_ack, Work(min(sizes.worked, 400 + 20 * n), MANY_GROUPS), n).rate
        for n in CONCURRENCY
    }
    for n in bare.FEW_CALLERS:
        bares[n] = sides.filled(bare.claim_and_ack, Work(sizes.bare_worked // 8, GROUPS), n)
    report.data["throughput"] = {
        RQFAST: curve,
        "bare": {n: cost.rate for n, cost in sorted(bares.items())},
        "httpx": {n: cost.rate for n, cost in plains.items()},
    }


def test_many_workers(server: Server, report: Report, sides: Sides, sizes: Sizes, rounds: int) -> None:
    pool, shape = sides.plain_best()[0], sides.raw_best()
    work = Work(sizes.worked_wide, MANY_GROUPS)
    costs = rounds_of(
        min(rounds, 3),
        {
            "httpx": lambda: sides.run_plain(pool),
            "raw": lambda: sides.run_raw(shape),
            ALIKE: lambda: sides.run_raw(SHAPE_ALIKE),
            RQFAST: lambda: sides.filled(ours.claim_and_ack, work, MANY_WORKERS),
        },
    )
    what = f"{MANY_WORKERS:,} in flight, claim then ack, {MANY_GROUPS:,} groups"
    add_rates(report, "claim+ack", server, what, costs, {"httpx": 280, "raw": 0.9, ALIKE: None})


@pytest.mark.parametrize(
    ("together", "what", "goal", "entries"),
    [
        (True, "one worker, lease = claim(ack=lease)", 3.3, 1.0),
        (False, "one worker, ack(lease), then claim", 2.0, 2.0),
    ],
    ids=["together", "apart"],
)
def test_one_worker(
    server: Server,
    report: Report,
    sides: Sides,
    sizes: Sizes,
    rounds: int,
    together: bool,
    what: str,
    goal: float,
    entries: float,
) -> None:
    work = Work(sizes.worked_alone, 100)
    costs = rounds_of(
        min(rounds, 3),
        {
            "httpx": lambda: sides.run_plain(1),
            RQFAST: lambda: sides.filled(ours.claim_and_ack, work, 1, together=together),
        },
    )
    add_rates(report, "claim+ack", server, what, costs, {"httpx": goal})
    cost = middle(costs[RQFAST])
    # The first claim carries no ack.
    written = [round((cost.entries - together) / cost.messages, 2)]
    report.add(
        Row("claim+ack", server.name, what, "httpx writes 4.0", "Raft entries", written, [], entries, at_most=True),
    )


def test_one_worker_ahead(server: Server, report: Report, sides: Sides, sizes: Sizes, rounds: int) -> None:
    """The plain loop of claim and ack, with two options of the transport."""
    ahead = {"claim_ahead": 32, "ack_soon": True}
    costs = rounds_of(
        min(rounds, 3),
        {
            "httpx": lambda: sides.run_plain(1),
            RQFAST: lambda: sides.filled(ours.claim_and_ack, Work(sizes.worked, GROUPS), 1, **ahead),
        },
    )
    add_rates(report, "claim+ack", server, "one worker with claim_ahead=32, ack_soon=True", costs, {"httpx": 30})
