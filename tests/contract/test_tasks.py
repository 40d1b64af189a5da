"""Async calls can be passed to `asyncio.create_task` and task groups, like coroutines."""

from __future__ import annotations

import asyncio
import inspect
from collections.abc import Callable, Iterator
from typing import Any

import pytest

import rqfast
from tests.support.backends import ENGINES, IN_PROCESS
from tests.support.selection import BACKENDS
from tests.support.views import Queue, queue_name, run_async


@pytest.fixture(
    params=[name if name in IN_PROCESS else pytest.param(name, marks=pytest.mark.cluster(name)) for name in BACKENDS]
)
def aq(request: pytest.FixtureRequest) -> Iterator[Queue]:
    q = Queue(request.param, "async", ENGINES[request.param](request), queue_name())
    yield q
    q.close()


def test_create_task(aq: Queue) -> None:
    async def script() -> None:
        async with rqfast.connect_async(aq.url, **aq.options) as transport:
            seq = await asyncio.create_task(transport.publish("g", 1))
            claim = asyncio.create_task(transport.claim("w", wait=20))
            assert "CallFuture" in repr(claim) or "ClaimFuture" in repr(claim)
            lease = await claim
            assert (lease.seq, lease.event) == (seq, 1)
            await asyncio.create_task(transport.ack(lease))
            with pytest.raises(rqfast.LeaseLost):
                await asyncio.create_task(transport.ack(lease))
            assert await asyncio.create_task(transport.claim("w")) is None
            await asyncio.create_task(transport.close())

    run_async(script(), "calls as tasks")


CALLS: dict[str, Callable[[Any], Any]] = {
    "publish": lambda t: t.publish("g", 1),
    "publish with an option": lambda t: t.publish("g", 1, delay=1),
    "publish_soon": lambda t: t.publish_soon("g", 1),
    "publish_many": lambda t: t.publish_many([("g", 1)]),
    "publish_many atomic": lambda t: t.publish_many([("g", 1)], atomic=True),
    "flush": lambda t: t.flush(),
    "claim": lambda t: t.claim("w"),
    "claim with wait": lambda t: t.claim("w", wait=0.01),
    "claim_many": lambda t: t.claim_many("w", 30, 2),
    "claim_run": lambda t: t.claim_run("w", 30, 2),
    "ack_many": lambda t: t.ack_many([]),
    "stats": lambda t: t.stats(),
    "purge": lambda t: t.purge("g"),
    "pause": lambda t: t.pause("other"),
    "close": lambda t: t.close(),
    "close again": lambda t: t.close(),
}


def test_each_call_in_a_task_group_and_with_a_time_limit(aq: Queue) -> None:
    async def script() -> None:
        for limited in (False, True):
            async with rqfast.connect_async(aq.url, **aq.options) as transport:
                for name, call in CALLS.items():
                    if limited:
                        await asyncio.wait_for(call(transport), 30)
                        continue
                    async with asyncio.TaskGroup() as group:
                        task = group.create_task(call(transport), name=name)
                    assert task.done(), name

    run_async(script(), "each call in a task group")


@pytest.mark.parametrize("steps", range(3))
def test_a_cancelled_task_gives_its_message_back(aq: Queue, steps: int) -> None:
    """The task is cancelled before its first step, or while it waits."""

    async def script() -> None:
        async with rqfast.connect_async(aq.url, **aq.options) as transport:
            waiting = asyncio.create_task(transport.claim("w", 600, wait=None))
            for _ in range(steps):
                await asyncio.sleep(0)
            waiting.cancel()
            with pytest.raises(asyncio.CancelledError):
                await waiting
            seq = await transport.publish("g", 1)
            claim = transport.claim("w", 600)
            # Cancel the task after its message has arrived but before it runs again.
            late = asyncio.create_task(claim)
            claim.add_done_callback(lambda _: late.cancel())
            with pytest.raises(asyncio.CancelledError):
                await late
            del claim
            lease = await transport.claim("w", 600, wait=20)
            assert lease is not None and (lease.seq, lease.attempts) == (seq, 1)
            await transport.ack(lease)

    run_async(script(), "claims whose tasks are cancelled")


METHODS = ("publish", "claim", "ack", "publish_many", "stats", "close")


@pytest.mark.filterwarnings("ignore:'asyncio.iscoroutinefunction':DeprecationWarning")
def test_methods_are_coroutine_functions(embedded_q: Queue) -> None:
    async def script() -> None:
        async with rqfast.connect_async(embedded_q.url, **embedded_q.options) as transport:
            port = rqfast.CoroutineTransport(transport)
            for name in METHODS:
                assert asyncio.iscoroutinefunction(getattr(transport, name)), name
                assert inspect.iscoroutinefunction(getattr(transport, name)), name
                assert inspect.iscoroutinefunction(getattr(port, name)), name

    run_async(script(), "the marks of an async transport")


def test_a_transport_of_coroutine_functions(aq: Queue) -> None:
    async def script() -> None:
        transport = await rqfast.connect_async(aq.url, **aq.options)
        async with rqfast.CoroutineTransport(transport) as port:
            call = port.publish("g", 1, headers={"a": 1})
            assert inspect.iscoroutine(call)
            assert (await port.stats()).messages == 0  # it starts when it is awaited
            seq = await call
            lease = await port.claim("w")
            assert (lease.seq, lease.headers) == (seq, {"a": 1})
            await port.ack(lease)
            with pytest.raises(rqfast.LeaseLost):
                await port.ack(lease)
        with pytest.raises(rqfast.Closed):
            await port.publish("g", 1)

    run_async(script(), "a transport of coroutine functions")
