"""Limits on the cost of a fixed workload: Raft entries, requests and Python calls, but no times.

If a limit is exceeded, each call does more work than before. Lower a limit
that is far from being reached.
"""

from __future__ import annotations

import asyncio
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from types import FrameType
from typing import Any, NamedTuple

import pytest

from rqfast import connect_async
from rqfast.backends.rqlite.http.post import Post
from tests.support.devserver import DevDatabase, DevServer
from tests.support.views import queue_name

CALLS = 1000
# Calls of Python functions per publish, while CALLS publishes are made and awaited.
PYTHON_CALLS_A_PUBLISH = 3.0
# Calls of C functions from Python code, per publish.
C_CALLS_A_PUBLISH = 0.5


class Spent(NamedTuple):
    """The cost of some work."""

    entries: int
    requests: int


@pytest.fixture
def requests(monkeypatch: pytest.MonkeyPatch) -> list[str]:
    """Collect the paths of all requests that rqfast sends."""
    sent: list[str] = []
    create = Post.__init__

    def counted(self: Post, node: str, path: str, *others: Any) -> None:
        sent.append(path)
        create(self, node, path, *others)

    monkeypatch.setattr(Post, "__init__", counted)
    return sent


async def spent_on(server: DevServer, requests: list[str], work: Callable[[], Awaitable[object]]) -> Spent:
    """Run `work` and return its cost."""
    database = DevDatabase(server)
    entries, before = await asyncio.to_thread(database.raft_entries), len(requests)
    await work()
    return Spent(await asyncio.to_thread(database.raft_entries) - entries, len(requests) - before)


@asynccontextmanager
async def opened(server: DevServer) -> AsyncIterator[Any]:
    """Open a transport on a new queue and make its lanes ready."""
    async with connect_async(server.url, queue=queue_name()) as transport:
        await transport.publish("warm", 0)
        lease = await transport.claim("w")
        await transport.ack(lease)
        yield transport


@pytest.mark.steady_clock
def test_publishes_made_together_share_two_requests(dev_server: DevServer, requests: list[str]) -> None:
    async def main() -> None:
        async with opened(dev_server) as t:

            async def work() -> None:
                await asyncio.gather(*(t.publish(f"g{n % 10}", n) for n in range(CALLS)))

            cost = await spent_on(dev_server, requests, work)
        assert cost.entries <= 2 and cost.requests <= 2, cost

    asyncio.run(main())


@pytest.mark.steady_clock
def test_publish_many_fills_its_requests(dev_server: DevServer, requests: list[str]) -> None:
    async def main() -> None:
        async with opened(dev_server) as t:
            cost = await spent_on(
                dev_server, requests, lambda: t.publish_many((f"g{n % 10}", n) for n in range(10 * CALLS))
            )
        # A request has up to 2,000 rows.
        assert cost.entries <= 6 and cost.requests <= 6, cost

    asyncio.run(main())


@pytest.mark.steady_clock
@pytest.mark.parametrize(("together", "each"), [(True, 1), (False, 2)], ids=["claim(ack=)", "ack, then claim"])
def test_one_worker_writes_what_its_calls_need(
    dev_server: DevServer, requests: list[str], together: bool, each: int
) -> None:
    messages = 20

    async def main() -> None:
        async with opened(dev_server) as t:
            await t.publish_many((f"g{n % 5}", n) for n in range(messages))

            async def work() -> None:
                lease = await t.claim("w", 600)
                for _ in range(messages - 1):
                    if together:
                        lease = await t.claim("w", 600, ack=lease)
                    else:
                        await t.ack(lease)
                        lease = await t.claim("w", 600)
                await t.ack(lease)

            cost = await spent_on(dev_server, requests, work)
        extra = 1 if together else 0  # the first claim has no lease to acknowledge
        # There is one extra poll, because the transport does not know yet that there is work.
        assert cost.entries == each * messages + extra and cost.requests <= cost.entries + 1, cost

    asyncio.run(main())


@pytest.mark.steady_clock
def test_workers_that_call_together_share_requests(dev_server: DevServer, requests: list[str]) -> None:
    workers = 64

    async def main() -> None:
        async with opened(dev_server) as t:
            await t.publish_many((f"g{n}", n) for n in range(workers))

            async def work() -> None:
                leases = await asyncio.gather(*(t.claim(f"w{n}", 600) for n in range(workers)))
                await asyncio.gather(*map(t.ack, leases))

            cost = await spent_on(dev_server, requests, work)
        # One poll, one request for the claims, one for the acks.
        assert cost.entries <= 2 and cost.requests <= 3, cost

    asyncio.run(main())


@pytest.mark.steady_clock
def test_claims_that_find_nothing_write_nothing(dev_server: DevServer, requests: list[str]) -> None:
    async def main() -> None:
        async with opened(dev_server) as t:

            async def work() -> None:
                for n in range(20):
                    assert await t.claim(f"w{n}", 600) is None

            cost = await spent_on(dev_server, requests, work)
        assert cost.entries == 0 and cost.requests <= 20, cost

    asyncio.run(main())


def test_python_calls_of_a_publish(dev_server: DevServer, monkeypatch: pytest.MonkeyPatch) -> None:
    """Count with `sys.setprofile` in this thread. The dev server runs in another."""
    counted = {"call": 0, "c_call": 0}

    def count(_frame: FrameType, event: str, _argument: object) -> None:
        if event in counted:
            counted[event] += 1

    async def main() -> None:
        async with opened(dev_server) as t:
            publish, event = t.publish, {"number": 1, "text": "x" * 40}
            # After a stall, timers would add calls. This clock stands still, and is a C function like the real one.
            monkeypatch.setattr(time, "monotonic", time.monotonic().conjugate)
            # No timer comes due now, so the loop must not wake for one while the server works.
            selector = asyncio.get_running_loop()._selector
            select = selector.select
            monkeypatch.setattr(selector, "select", lambda timeout: select(0 if timeout == 0 else None))
            sys.setprofile(count)
            try:
                made = [publish("g", event) for _ in range(CALLS)]
                for future in made:
                    await future
            finally:
                sys.setprofile(None)
                monkeypatch.undo()

    before = sys.getprofile()
    try:
        asyncio.run(main())
    finally:
        sys.setprofile(before)
    calls, c_calls = counted["call"] / CALLS, counted["c_call"] / CALLS
    assert calls <= PYTHON_CALLS_A_PUBLISH, f"{calls:.2f} calls of Python functions a publish"
    assert c_calls <= C_CALLS_A_PUBLISH, f"{c_calls:.2f} calls of C functions a publish"
