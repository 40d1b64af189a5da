"""Group parked: the time of a claim when many other groups cannot be claimed."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

import aiohttp
import pytest

from rqfast import Message, connect_async
from tests.support.cluster import find_rqlited, wait_until

from .harness.claims import add_claims, claims_in_turn, repeated
from .harness.events import event_of, group_name
from .harness.report import Report
from .harness.servers import Server, running
from .harness.sizes import Sizes
from .harness.workload import VISIBILITY, Work, queue_on

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

LIVE = Work(1000, 100)
PIECE = 2000
LONG = 3600.0
OPTIMIZE_SECONDS = 60.0
LONGEST_CLAIM = 10.0

Obstacle = Callable[[Any, Sizes], Awaitable[None]]


async def publish_behind(transport: Any, sizes: Sizes, delay: float = 0.0) -> None:
    """Publish a message to each of many groups."""
    await transport.publish_many(
        Message(group_name(LIVE.groups + n), event_of(n), delay=delay) for n in range(sizes.behind)
    )


async def parked(transport: Any, sizes: Sizes) -> None:
    """Park many groups by a nack with a delay."""
    await publish_behind(transport, sizes)
    while leases := await transport.claim_many("w", VISIBILITY, PIECE):
        await transport.nack_many(leases, LONG)


async def deferred(transport: Any, sizes: Sizes) -> None:
    """Fill groups with messages that are not due."""
    await publish_behind(transport, sizes, LONG)


async def lapsed(transport: Any, sizes: Sizes) -> None:
    """Let the leases of many groups expire at the same time."""
    await publish_behind(transport, sizes)
    end, taken = time.monotonic() + sizes.lapse, 0
    while leases := await transport.claim_many("w", end - time.monotonic(), PIECE):
        taken += len(leases)
    assert taken == sizes.behind and time.monotonic() < end, f"{taken} claimed in {sizes.lapse:g} s"
    await asyncio.sleep(end - time.monotonic() + 0.05)


async def live(transport: Any, priority: int = 0) -> None:
    """Publish the messages that the measured claims take."""
    await transport.publish_many((group, event, priority) for group, event in LIVE.rows())


async def against_without(
    server: Server, queues: tuple[str, str], obstacle: Obstacle, sizes: Sizes, priority: int = 0, warm: bool = True
) -> list[list[float]]:
    """Time claims on a queue without the obstacle and on one with it, in turn.

    With `warm=False`, the second queue has only the obstacle's messages, and the first claim counts too. Plain inserts
    of one row are then timed as well.
    """
    async with AsyncExitStack() as stack:
        without, having = [await stack.enter_async_context(connect_async(server.url, queue=queue)) for queue in queues]
        await live(without, priority)
        await obstacle(having, sizes)
        if warm:
            await live(having, priority)
        insert = None if warm else await stack.enter_async_context(plain_insert(server))
        return await claims_in_turn([without, having], sizes.claims, min_priority=priority, warm=warm, beside=insert)


@asynccontextmanager
async def plain_insert(server: Server) -> AsyncIterator[Callable[[], Awaitable[None]]]:
    """Yield a function that inserts one row without rqfast, the fastest possible write."""
    server.execute("CREATE TABLE IF NOT EXISTS plain_insert(x)")
    async with aiohttp.ClientSession(server.leader_url) as session:

        async def insert() -> None:
            async with session.post("/db/execute", json=[["INSERT INTO plain_insert VALUES(1)"]]) as reply:
                assert "error" not in await reply.text()

        yield insert


@pytest.mark.parametrize(
    ("what", "obstacle", "priority"),
    [
        ("{:,} groups parked", parked, 0),
        ("{:,} groups deferred", deferred, 0),
        ("min_priority=1 behind {:,} groups of priority 0", publish_behind, 1),
    ],
    ids=["parked", "deferred", "min_priority"],
)
def test_claim_behind(
    server: Server,
    report: Report,
    sizes: Sizes,
    what: str,
    obstacle: Obstacle,
    priority: int,
) -> None:
    def run() -> list[list[float]]:
        with queue_on(server) as without, queue_on(server) as having:
            return asyncio.run(against_without(server, (without, having), obstacle, sizes, priority))

    theirs, ours = repeated(run)
    what = f"claim, {what.format(sizes.behind)}"
    add_claims(report, "parked", server.name, what, "without", ours, theirs)


def test_claim_after_leases_lapsed(server: Server, report: Report, sizes: Sizes) -> None:
    def run() -> list[list[float]]:
        with queue_on(server) as without, queue_on(server) as having:
            return asyncio.run(against_without(server, (without, having), lapsed, sizes, warm=False))

    theirs, ours, inserts = repeated(run)
    what = f"claim, right after {sizes.behind:,} leases lapsed together"
    add_claims(report, "parked", server.name, what, "without", ours, theirs, longest=LONGEST_CLAIM, beside=inserts)


@pytest.mark.skipif(find_rqlited() is None, reason="only rqlited runs PRAGMA optimize")
def test_claim_after_optimize(report: Report, sizes: Sizes) -> None:
    """Start a server that runs `PRAGMA optimize` every 5 s, and let it do so while the queues are nearly empty."""

    async def optimized(server: Server, queues: tuple[str, str]) -> list[list[float]]:
        async with AsyncExitStack() as stack:
            transports = [await stack.enter_async_context(connect_async(server.url, queue=queue)) for queue in queues]
            for transport in transports:
                await transport.publish_many((f"few{n}", n) for n in range(3))
                await transport.claim_many("w", LONG, 3)
            await asyncio.to_thread(wait_optimized, server, queues[1])
            await live(transports[0])
            await transports[1].publish_many(Work(sizes.behind, sizes.behind // 10).rows())
            return await claims_in_turn(transports, sizes.claims)

    def run(server: Server) -> list[list[float]]:
        with queue_on(server) as small, queue_on(server) as large:
            return asyncio.run(optimized(server, (small, large)))

    with running(1, ("-auto-optimize-int", "5s")) as server:
        theirs, ours = repeated(lambda: run(server))
    what = f"claim at {sizes.behind:,} messages after PRAGMA optimize on a nearly empty queue"
    add_claims(report, "parked", server.name, what, "the same at 1,000", ours, theirs)


def wait_optimized(server: Server, queue: str) -> None:
    """Wait until sqlite_stat1 has the tables of the queue. The server fills it at a snapshot."""
    pattern = f"rqfast_{queue}_%"

    def noted() -> bool:
        server.snapshot()
        if not server.query("SELECT 1 FROM sqlite_master WHERE name='sqlite_stat1'"):
            return False
        return server.query("SELECT count(*) FROM sqlite_stat1 WHERE tbl LIKE ?", pattern) != [(0,)]

    wait_until("PRAGMA optimize to have run", noted, OPTIMIZE_SECONDS, every=1.0)
