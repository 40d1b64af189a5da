"""Cancelling an async call at any moment leaves no gap in a stream and no message leased."""

from __future__ import annotations

import asyncio
import gc
import random
import socket
from collections import defaultdict
from collections.abc import AsyncIterator, Iterator
from typing import Any

import pytest

import rqfast
from tests.support.backends import ENGINES
from tests.support.ports import NOWHERE
from tests.support.views import Queue, queue_name, run_async

GROUPS = 3
STREAMS = 12
ITEMS = 120


@pytest.fixture(params=["embedded", pytest.param("one node", marks=pytest.mark.cluster("one node"))])
def aq(request: pytest.FixtureRequest) -> Iterator[Queue]:
    q = Queue(request.param, "async", ENGINES[request.param](request), queue_name())
    yield q
    q.close()


# -- publish_many ------------------------------------------------------------------------------------------


async def slowly(given: list[tuple[str, int]]) -> AsyncIterator[tuple[str, int]]:
    for item in given:
        if random.random() < 0.1:
            await asyncio.sleep(0)
        yield item


async def stream_and_cancel(transport: Any, number: int, kind: str, after: float | None) -> None:
    """Cancel a stream after `after` seconds. None cancels it before its first request."""
    before = []
    for lane in range(2):
        before.append(transport.publish(f"before {lane}", ITEMS))
        await asyncio.sleep(0)
    given = [(f"{number} {n % GROUPS}", n // GROUPS) for n in range(ITEMS)]
    many = asyncio.create_task(transport.publish_many(given if kind == "iterable" else slowly(given)))
    if after is None:
        await asyncio.sleep(0)
    else:
        await asyncio.wait((many,), timeout=after)
    many.cancel()
    # Publish to the same groups meanwhile.
    await transport.publish(f"{number} 0", ITEMS)
    await asyncio.gather(many, *before, return_exceptions=True)


@pytest.mark.parametrize("kind", ["iterable", "async iterable"])
def test_a_stream_that_is_cancelled_leaves_no_gap(aq: Queue, kind: str) -> None:
    """The queue has a prefix of each group's messages."""

    async def script() -> None:
        # Small batches, so that many are in flight at once.
        async with rqfast.connect_async(aq.url, max_batch=7, max_in_flight=70, **aq.options) as transport:
            for number in range(STREAMS):
                await stream_and_cancel(transport, number, kind, random.uniform(0, 0.02) if number % 2 else None)

    run_async(script(), "streams that are cancelled")
    found: dict[str, list[int]] = defaultdict(list)
    for group, event in aq.sql(f"SELECT group_id, event FROM {aq.table('messages')} ORDER BY seq"):
        if int(event) != ITEMS:
            found[group].append(int(event))
    for group, events in found.items():
        assert events == list(range(len(events))), group
    assert sum(map(len, found.values())) < STREAMS * ITEMS, "no stream was cancelled in time"


# -- a claim with several acks -----------------------------------------------------------------------------


async def leased(transport: Any) -> list[Any]:
    """Return two leases. Two messages are ready."""
    await transport.publish_many([("a", 0), ("b", 0), ("c", 1), ("d", 1)])
    leases = [await transport.claim("w", 600) for _ in range(2)]
    assert [lease.event for lease in leases] == [0, 0]
    return leases


async def check_nothing_is_leased(transport: Any) -> None:
    """All remaining messages are ready at once."""
    left = []
    async with asyncio.timeout(20):
        while len(left) < 2:
            left += await transport.claim_many("other", 600, 4, wait=1)
    assert {(lease.group_id, lease.attempts) for lease in left if lease.event} == {("c", 1), ("d", 1)}


def test_a_claim_with_several_acks(aq: Queue) -> None:
    async def script() -> None:
        async with rqfast.connect_async(aq.url, **aq.options) as transport:
            leases = await transport.claim_many("w", 600, 2, ack=await leased(transport))
            assert {lease.group_id for lease in leases} == {"c", "d"}
            assert await transport.claim_many("w", 600, 2, ack=leases) == []

    run_async(script(), "a claim with several acks")
    assert aq.sql(f"SELECT count(*) FROM {aq.table('messages')}") == [(0,)]


@pytest.mark.parametrize("lost", [0, 1])
def test_a_claim_of_whose_acks_one_was_lost(aq: Queue, lost: int) -> None:
    async def script() -> None:
        async with rqfast.connect_async(aq.url, **aq.options) as transport:
            leases = await leased(transport)
            await transport.ack(leases[lost])
            with pytest.raises(rqfast.LeaseLost) as caught:
                await transport.claim_many("w", 600, 2, ack=leases)
            assert caught.value.seq == leases[lost].seq
            await check_nothing_is_leased(transport)

    run_async(script(), "a claim with a lost ack")


@pytest.mark.parametrize("turns", [*range(8), None])
def test_a_claim_with_several_acks_that_is_cancelled(aq: Queue, turns: int | None) -> None:
    """Cancel after `turns` loop turns. None cancels between the result and the task's next step."""

    async def take(claim: Any) -> Any:
        return await claim

    async def script() -> None:
        async with rqfast.connect_async(aq.url, **aq.options) as transport:
            claim = transport.claim_many("w", 600, 2, ack=await leased(transport))
            tasks: list[asyncio.Task[Any]] = []
            if turns is None:
                claim.add_done_callback(lambda _: tasks[0].cancel())
            tasks.append(asyncio.ensure_future(take(claim)))
            if turns is not None:
                for _ in range(turns):
                    await asyncio.sleep(0.0005 if aq.engine == "one node" else 0)
                tasks[0].cancel()
            came = await asyncio.gather(*tasks, return_exceptions=True)
            if isinstance(came[0], list):
                return  # it had already returned
            tasks.clear()
            del claim
            await check_nothing_is_leased(transport)

    run_async(script(), "a claim with several acks that is cancelled")


@pytest.mark.parametrize("wait", [None, 30])
def test_a_waiting_claim_with_several_acks_that_is_cancelled(aq: Queue, wait: float | None) -> None:
    async def script() -> None:
        async with rqfast.connect_async(aq.url, **aq.options) as transport:
            await transport.publish_many([("a", 0), ("b", 0)])
            leases = await transport.claim_many("w", 600, 2)
            claim = asyncio.ensure_future(transport.claim_many("w", 600, 2, wait=wait, ack=leases))
            await asyncio.sleep(0.1)
            claim.cancel()
            with pytest.raises(asyncio.CancelledError):
                await claim
            await transport.publish_many([("c", 1), ("d", 1)])
            await check_nothing_is_leased(transport)

    run_async(script(), "a waiting claim with several acks that is cancelled")
    assert aq.sql(f"SELECT count(*) FROM {aq.table('messages')}") == [(2,)]


# -- opening -----------------------------------------------------------------------------------------------


@pytest.fixture(params=["refuses", "says nothing"])
def unreachable(request: pytest.FixtureRequest) -> Iterator[str]:
    """The URL of a port that is closed or never answers."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield NOWHERE if request.param == "refuses" else f"http://127.0.0.1:{server.getsockname()[1]}"


@pytest.mark.steady_clock
@pytest.mark.parametrize("how", ["connect_async", "first call", "entered"])
@pytest.mark.parametrize("after", [0.0, 0.3])
def test_opening_that_is_cancelled_ends_at_once(unreachable: str, how: str, after: float) -> None:
    """It leaves no task and no session."""

    async def begin() -> None:
        if how == "connect_async":
            await rqfast.connect_async(unreachable)
        elif how == "first call":
            transport: Any = rqfast.AsyncRqliteTransport(unreachable)
            try:
                await transport.publish("g", 1)
            finally:
                await transport.close()
        else:
            async with rqfast.connect_async(unreachable):
                pass

    async def script() -> None:
        before = asyncio.all_tasks()
        task = asyncio.ensure_future(begin())
        await asyncio.sleep(after)
        task.cancel()
        async with asyncio.timeout(2):
            await asyncio.gather(task, return_exceptions=True)
        assert task.cancelled()
        await asyncio.sleep(0)
        assert asyncio.all_tasks() - before == set()

    run_async(script(), "opening that is cancelled")
    gc.collect()


def test_awaiting_an_iterator_that_belongs_to_no_claim() -> None:
    class Stray:
        def __init__(self, kind: Any) -> None:
            self._kind = kind

        def __await__(self) -> Any:
            return self._kind()

    async def script() -> None:
        async with rqfast.connect_async(":memory:") as transport:
            claim = transport.claim()
            with pytest.raises((TypeError, AttributeError)):
                await Stray(type(claim.__await__()))
            assert await claim is None

    asyncio.run(script())
