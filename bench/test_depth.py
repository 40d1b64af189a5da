"""Group depth: the time of a claim with 1,000 to 1,000,000 messages in the queue."""

from __future__ import annotations

import asyncio
import time
from contextlib import AsyncExitStack
from functools import partial

import pytest

from rqfast import connect_async

from .harness.claims import add_claims, claims_in_turn, repeated
from .harness.measure import quantile
from .harness.report import Report
from .harness.servers import Server
from .harness.sizes import Sizes
from .harness.workload import VISIBILITY, Work, fill, queue_on
from .reference import AsyncRqliteTransport
from .sides import plain

pytestmark = [pytest.mark.full, pytest.mark.timeout(1800)]

A_GROUP = 10
PLAIN_CLAIMS = 15


def plain_claims(server: Server, depth: int) -> list[float]:
    """Time some claims of the legacy client."""
    plain.fill(server, depth, depth // A_GROUP)
    times: list[float] = []

    async def run() -> None:
        transport = await AsyncRqliteTransport.from_url(server.leader_url)
        for _ in range(PLAIN_CLAIMS):
            start = time.perf_counter()
            lease = await transport.claim("w", VISIBILITY)
            times.append(time.perf_counter() - start)
            assert lease is not None
        await transport.close()

    asyncio.run(run())
    server.drop(None)
    return times


def test_claim_at_depth(server: Server, report: Report, sizes: Sizes) -> None:
    """Compare each depth with the smallest one."""
    curve: dict[int, float] = {}

    async def both(small: str, large: str) -> list[list[float]]:
        async with AsyncExitStack() as stack:
            transports = [
                await stack.enter_async_context(connect_async(server.url, queue=queue)) for queue in (small, large)
            ]
            return await claims_in_turn(transports, sizes.claims)

    def run(depth: int) -> list[list[float]]:
        with queue_on(server) as small, queue_on(server) as large:
            fill(server, small, Work(sizes.depths[0], sizes.depths[0] // A_GROUP))
            fill(server, large, Work(depth, depth // A_GROUP))
            return asyncio.run(both(small, large))

    for depth in sizes.depths[1:]:
        theirs, ours = repeated(partial(run, depth))
        curve[depth] = quantile(ours, 0.5)
        curve.setdefault(sizes.depths[0], quantile(theirs, 0.5))
        what = f"claim at {depth:,} messages in {depth // A_GROUP:,} groups"
        goal = 1.5 if depth == sizes.depths[-1] else None
        add_claims(report, "depth", server.name, what, f"at {sizes.depths[0]:,}", ours, theirs, goal=goal)
    plains = {depth: quantile(plain_claims(server, depth), 0.5) for depth in sizes.plain_depths}
    report.data["claim_seconds"] = {"rqfast": curve, "httpx": plains}
