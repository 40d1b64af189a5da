"""Heavy use leaks nothing: 10,000 cancelled claims, 64 threads on one transport, a second loop."""

from __future__ import annotations

import asyncio
import gc
import sys
import threading
import time
import warnings
from collections import defaultdict
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, NamedTuple

import pytest

import rqfast
from rqfast.call_future import wait_until_done
from tests.contract.resources import memory, open_files
from tests.support.backends import ENGINES
from tests.support.views import Queue, View, queue_name

pytestmark = pytest.mark.slow

THREADS = 64
ROUNDS = 10
CLAIMS = 10_000
TOGETHER = 250
CONNECTIONS = 4  # a transport may keep them open or close them
GROWTH = 4 << 20  # bytes: a leak of 420 for each cancelled claim would be found

on_two = pytest.mark.parametrize(
    "engine", ["embedded", pytest.param("one node", marks=pytest.mark.cluster("one node"))]
)


@pytest.fixture
def q(request: pytest.FixtureRequest, engine: str) -> Iterator[Queue]:
    q = Queue(engine, "sync", ENGINES[engine](request), queue_name())
    yield q
    q.close()


class Left(NamedTuple):
    """What a process has open."""

    files: int
    threads: int

    @classmethod
    async def now(cls) -> Left:
        """Count once all other tasks have ended."""
        async with asyncio.timeout(30):
            while others := asyncio.all_tasks() - {asyncio.current_task()}:
                await asyncio.wait(others)
        return cls(files(), threading.active_count())


def files() -> int:
    """Count open files and sockets. Return 0 if the system does not show them."""
    gc.collect()
    return open_files()


async def cancel_claims(transport: Any, count: int) -> None:
    """Cancel claims. Half of them wait forever. The others have a reply in flight or received."""
    for turn in range(count // TOGETHER):
        claims = [transport.claim(f"w{n}", 600, wait=None if n % 2 else 0) for n in range(TOGETHER)]
        for _ in range(turn % 7):
            await asyncio.sleep(0.0002)
        for claim in claims:
            claim.cancel()
            await wait_until_done(claim)


@on_two
@pytest.mark.skipif(sys.platform == "win32", reason="Windows has no /proc to count sockets and memory in")
def test_ten_thousand_cancelled_claims(q: Queue) -> None:
    """Sockets, threads, tasks, memory and messages are as before."""

    async def script() -> tuple[Left, Left, int]:
        async with rqfast.connect_async(q.url, **q.options) as transport:
            await transport.publish_many((f"g{n}", n) for n in range(20))
            await cancel_claims(transport, CLAIMS // 2)  # warm up everything that is kept
            await transport.stats()
            before, bytes_before = await Left.now(), memory()
            await cancel_claims(transport, CLAIMS)
            await transport.stats()
            async with asyncio.timeout(30):
                leases: list[Any] = []
                while len(leases) < 20:
                    leases += await transport.claim_many("w", 600, 20, wait=5)
            assert {lease.attempts for lease in leases} == {1}
            assert await transport.ack_many(leases) == []
            del leases
            return before, await Left.now(), memory() - bytes_before

    before, after, growth = asyncio.run(script())
    assert after.files <= before.files + CONNECTIONS
    assert after.threads <= before.threads
    assert growth < GROWTH


@on_two
def test_sixty_four_threads_on_one_transport(q: Queue) -> None:
    """Each message is claimed once, in publish order within its group."""
    view = q.open()
    seen: dict[str, list[int]] = defaultdict(list)
    total = THREADS * ROUNDS
    acked: list[int] = []

    def work(view: View, number: int) -> None:
        for n in range(ROUNDS):
            view.publish(f"g{number}", n)
            lease = view.claim(f"w{number}", 600, wait=30)
            assert lease is not None
            # The lease keeps other threads out until the ack.
            seen[lease.group_id].append(lease.event)
            view.ack(lease)
            acked.append(lease.seq)

    with ThreadPoolExecutor(THREADS) as pool:
        for future in [pool.submit(work, view, number) for number in range(THREADS)]:
            future.result(60)
    assert len(set(acked)) == len(acked) == total
    assert seen == {f"g{number}": list(range(ROUNDS)) for number in range(THREADS)}
    assert view.stats().messages == 0


@on_two
@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
# If this warning of uvloop raises, its loop never finishes closing.
@pytest.mark.filterwarnings("ignore:unclosed resource:ResourceWarning")
def test_a_second_loop(q: Queue) -> None:
    """If a transport's loop has ended, calls on another loop say so, and it can be closed there.

    Python warns about the sockets of the old loop.
    """
    kept: list[Any] = []

    async def first() -> None:
        kept.append(await rqfast.connect_async(q.url, **q.options))
        await kept[0].publish("g", 1)

    async def second() -> None:
        for call in (lambda: kept[0].publish("g", 2), lambda: kept[0].claim("w"), lambda: kept[0].stats()):
            with pytest.raises(rqfast.RqfastError, match="open another one on this loop"):
                await call()
        await kept[0].close()
        async with rqfast.connect_async(q.url, **q.options) as transport:
            lease = await transport.claim("w")
            assert lease.event == 1
            await transport.ack(lease)

    asyncio.run(first())
    asyncio.run(second())
    kept.clear()
    gc.collect()


@pytest.mark.parametrize("engine", ["dev server", pytest.param("one node", marks=pytest.mark.cluster("one node"))])
def test_a_transport_that_is_dropped_without_close(q: Queue) -> None:
    """Its thread and sockets close at once. One warning names it."""

    def are_left() -> bool:
        return open_files() > before or any(thread.name == "rqfast-loop" for thread in threading.enumerate())

    def use_and_drop() -> None:
        view = rqfast.connect(q.url, **q.options)
        view.publish_soon("g", 1)
        view.publish_many([("g", 2)])
        lease = view.claim("w")
        assert lease is not None
        view.ack(lease)

    # The dev server runs in this process and keeps files open after its first use.
    with rqfast.connect(q.url, **q.options) as view:
        view.stats()
    before = files()
    gc.disable()  # must work without garbage collection
    try:
        with warnings.catch_warnings(record=True) as caught:
            warnings.simplefilter("always")
            use_and_drop()
            give_up = time.monotonic() + 30
            while are_left():
                assert time.monotonic() < give_up, "the thread or the sockets of a dropped transport are still there"
                time.sleep(0.01)
    finally:
        gc.enable()
    [warning] = [one for one in caught if one.category is ResourceWarning]
    assert "RqliteTransport" in str(warning.message)
    assert q.sql(f"SELECT event FROM {q.table('messages')}") == [("2",)]
