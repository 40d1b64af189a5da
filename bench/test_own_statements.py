"""Calls that commit together with a statement of the user, compared with plain calls."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import time
from typing import Any

import pytest

from rqfast import StatementError, connect_async

from .harness.compare import RQFAST, add_rates, rounds_of
from .harness.measure import Cost
from .harness.report import Report
from .harness.servers import Server
from .harness.sizes import Sizes
from .harness.workload import Work, queue_on

pytestmark = [pytest.mark.full(0, 3), pytest.mark.timeout(900)]

ON_FILES_TOO = True
CALLERS = 64
PLAIN = "plain calls"


@pytest.mark.parametrize(("failing", "goal"), [(0, 0.5), (1, 1 / 3)], ids=["all-succeed", "one-always-fails"])
def test_publish(server: Server, report: Report, sizes: Sizes, rounds: int, failing: int, goal: float) -> None:
    costs = rounds_of(
        rounds,
        {
            PLAIN: lambda: asyncio.run(publish(server, sizes.fleet, with_statements=False)),
            RQFAST: lambda: asyncio.run(publish(server, sizes.fleet, failing=failing)),
        },
    )
    what = f"publish with one INSERT, {CALLERS} in flight" + (", one of them always fails" if failing else "")
    add_rates(report, "own statements", server, what, costs, {PLAIN: goal})


async def publish(server: Server, seconds: float, *, with_statements: bool = True, failing: int = 0) -> Cost:
    """Publish for some seconds. Count only the calls that can succeed."""
    server.execute("CREATE TABLE IF NOT EXISTS own(n INTEGER PRIMARY KEY, text TEXT)")
    numbers, work = itertools.count(), Work(0, CALLERS)
    done = 0

    async def call(client: Any, caller: int, end: float) -> None:
        nonlocal done
        group, fails = work.group(caller), caller < failing
        while time.monotonic() < end:
            number = next(numbers)
            insert = ["INSERT INTO own(n, text) VALUES(?, ?)", "no number" if fails else number, group]
            with contextlib.suppress(*([StatementError] if fails else [])):
                await client.publish(group, work.event(number), with_statements=[insert] if with_statements else [])
            done += not fails

    with queue_on(server) as queue:
        async with connect_async(server.url, queue=queue, hub=False) as client:
            start = time.monotonic()
            await asyncio.gather(*(call(client, caller, start + seconds) for caller in range(CALLERS)))
            cost = Cost(done, time.monotonic() - start)
    server.execute("DROP TABLE own")
    return cost
