"""What 1,000 limits cost the workers of a queue. Every group is under one of them."""

from __future__ import annotations

import pytest

from rqfast import connect

from .harness.compare import RQFAST, add_rates, rounds_of
from .harness.measure import Cost
from .harness.report import Report
from .harness.servers import Server
from .harness.sizes import Sizes
from .harness.workload import Work, fill, queue_on
from .sides import ours

pytestmark = [pytest.mark.full(3), pytest.mark.timeout(900)]

LIMITS = 1000
WORKERS = 64
WITHOUT = "without limits"


def claim_and_ack(server: Server, work: Work, *, limits: int = 0) -> Cost:
    """Let the workers empty a queue. No limit is ever reached."""
    with queue_on(server) as queue:
        fill(server, queue, work)
        with connect(server.url, queue=queue) as transport:
            for n in range(limits):
                transport.limit(work.group(n), running=WORKERS)
        return ours.claim_and_ack(server, queue, work, WORKERS)


def test_workers(server: Server, report: Report, sizes: Sizes, rounds: int) -> None:
    work = Work(sizes.scaled(8000), LIMITS)
    costs = rounds_of(
        rounds,
        {
            WITHOUT: lambda: claim_and_ack(server, work),
            RQFAST: lambda: claim_and_ack(server, work, limits=LIMITS),
        },
    )
    add_rates(
        report,
        "limits",
        server,
        f"`claim` and `ack` in {WORKERS} tasks, with {LIMITS:,} limits",
        costs,
        {WITHOUT: 0.9},
    )
