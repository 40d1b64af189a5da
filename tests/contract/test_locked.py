"""Another program locks the database. Callers must still get true results."""

from __future__ import annotations

import asyncio
import signal
import sqlite3
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

import rqfast
from rqfast.call_future import wait_until_done
from tests.support.backends import COLOURS
from tests.support.cluster import wait_until
from tests.support.storage import held
from tests.support.views import Address, open_address


def check_told(path: Path, told: dict[str, Any]) -> None:
    """Check the results of these publishes against the file."""
    with closing(sqlite3.connect(path)) as database:
        rows = database.execute("SELECT event, seq FROM rqfast_5_messages").fetchall()
    seqs = dict(rows)
    assert len(seqs) == len(rows), "published twice"
    for event, said in told.items():
        seq = seqs.get(f'"{event}"')
        if isinstance(said, rqfast.Unavailable | rqfast.Closed):
            assert seq is None, f"{event}: told {said!r}, and it is in"
        elif not isinstance(said, rqfast.OutcomeUnknown):
            assert seq == said, f"{event}: told {said!r}"


async def answers(calls: dict[str, asyncio.Future[Any]]) -> dict[str, Any]:
    async with asyncio.timeout(30):
        said = await asyncio.gather(*calls.values(), return_exceptions=True)
    return dict(zip(calls, said, strict=True))


@pytest.mark.steady_clock
def test_a_lock_held_for_longer_than_calls_wait(tmp_path: Path) -> None:
    path = tmp_path / "queue.db"

    async def script() -> dict[str, Any]:
        async with rqfast.connect_async(path, busy_timeout=0.3) as transport:
            told = {"before": transport.publish("g", "before")}
            await told["before"]
            with held(path):
                told["one"] = transport.publish("g", "one")
                await asyncio.sleep(0.1)
                told["two"] = transport.publish("g", "two")
                said = await answers(told)
                assert isinstance(said["one"], rqfast.Unavailable)
                assert isinstance(said["two"], rqfast.Unavailable)
                told["three"] = transport.publish("g", "three")
                await asyncio.sleep(0.1)
            said = await answers(told)
            assert isinstance(said["three"], int)
            await transport.publish("g", "after")
            return said

    check_told(path, asyncio.run(script()))


@pytest.mark.steady_clock
@pytest.mark.parametrize("released", ["before", "after"])
def test_closing_while_a_lock_is_held(tmp_path: Path, released: str) -> None:
    """The lock ends before or after the waiting transaction times out."""
    path = tmp_path / "queue.db"

    async def script() -> dict[str, Any]:
        transport = await rqfast.connect_async(path, busy_timeout=0.8)
        told = {"before": transport.publish("g", "before")}
        await told["before"]
        with held(path):
            told["in flight"] = transport.publish("g", "in flight")
            await asyncio.sleep(0.1)
            told["in line"] = transport.publish("g", "in line")
            closing = asyncio.ensure_future(transport.close())
            await asyncio.sleep(0.1 if released == "before" else 1.0)
        async with asyncio.timeout(30):
            await closing
        return await answers(told)

    check_told(path, asyncio.run(script()))


def test_the_loop_ends_while_a_lock_is_held(tmp_path: Path) -> None:
    """A transaction that waits for the lock cannot be cancelled, so no caller may hear that it was not applied.

    `asyncio.run` cancels tasks like this at its end, and `close` does so after its timeout.
    """
    path = tmp_path / "queue.db"

    async def script() -> dict[str, Any]:
        transport: Any = await rqfast.connect_async(path, busy_timeout=20)
        told = {"before": transport.publish("g", "before")}
        await told["before"]
        with held(path):
            told["in flight"] = transport.publish("g", "in flight")
            await asyncio.sleep(0.1)
            told["in line"] = transport.publish("g", "in line")
            await asyncio.sleep(0)
            for task in asyncio.all_tasks() - {asyncio.current_task()}:
                task.cancel()
            async with asyncio.timeout(10):
                await wait_until_done(told["in flight"])
        async with asyncio.timeout(30):
            await transport.close()
        return await answers(told)

    check_told(path, asyncio.run(script()))


@pytest.mark.steady_clock
@pytest.mark.parametrize("colour", COLOURS)
def test_a_claim_that_acknowledged_and_then_meets_a_lock(tmp_path: Path, colour: str) -> None:
    """Its `ack=` was applied, so the claim returns None, not an error."""
    path = tmp_path / "queue.db"
    with open_address(Address(str(path), {}, colour), busy_timeout=0.1) as view, ThreadPoolExecutor(1) as pool:
        view.publish("g", "before")
        lease = view.claim("w", 600)
        assert lease is not None
        view.publish("later", "after", delay=0.3)
        claim = pool.submit(view.claim, "w", 600, wait=0.8, ack=lease)
        wait_until("the ack of a waiting claim", lambda: seqs_of(path) != [lease.seq, lease.seq + 1])
        with held(path):
            assert claim.result(30) is None
        assert seqs_of(path) == [lease.seq + 1]
        following = view.claim("w", wait=10)
        assert following is not None and following.event == "after"


def seqs_of(path: Path) -> list[int]:
    with closing(sqlite3.connect(path)) as database:
        return [seq for (seq,) in database.execute("SELECT seq FROM rqfast_5_messages ORDER BY seq")]


def test_timeout_limits_the_wait_for_a_lock(tmp_path):
    path = tmp_path / "queue.db"
    with rqfast.connect(path, timeout=0.2) as short, rqfast.connect(path, timeout=600, busy_timeout=0.1) as own:
        for queue, seconds in ((short, 0.2), (own, 0.1)):
            with held(path), pytest.raises(rqfast.Unavailable, match=f"for {seconds} s"):
                queue.publish("g", 1)


@pytest.mark.slow
@pytest.mark.skipif(sys.platform == "win32", reason="sends a signal")
@pytest.mark.parametrize("days", [1, 100])
def test_a_timeout_of_days_waits_for_a_lock_and_lets_ctrl_c_through(tmp_path, days):
    path = tmp_path / "queue.db"
    with rqfast.connect(path, timeout=timedelta(days=days)) as queue:
        for call in (lambda: queue.publish("g", "interrupted"), lambda: rqfast.connect(path, timeout=days * 86_400)):
            ctrl_c = threading.Timer(1, signal.pthread_kill, (threading.get_ident(), signal.SIGINT))
            with held(path), pytest.raises(KeyboardInterrupt):
                ctrl_c.start() or call()
        with ThreadPoolExecutor(1) as pool:
            with held(path):
                waiting = pool.submit(queue.publish, "h", "waited")
                with pytest.raises(TimeoutError):
                    waiting.result(1.2)
            assert [waiting.result()] == [one.seq for one in queue.peek("h")]
