"""A SQLite transport that is dropped without close() finishes its calls, and leaves no thread or file."""

from __future__ import annotations

import asyncio
import gc
import subprocess
import sys
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import rqfast
from tests.contract.fork_safety import check_file
from tests.contract.resources import open_files
from tests.support.hub import HubInThread
from tests.support.processes import run

pytestmark = pytest.mark.slow

OPTIONS: dict[str, dict[str, Any]] = {"plain": {}, "claim_ahead": {"claim_ahead": 8}, "ack_soon": {"ack_soon": True}}


@pytest.fixture(params=[*OPTIONS, *([] if sys.platform == "win32" else ["hub"])])
def options(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[dict[str, Any]]:
    if request.param == "hub":
        with HubInThread(str(tmp_path / "q.db")) as hub:
            yield {"hub": hub.address}
    else:
        yield OPTIONS[request.param]


def used() -> tuple[int, int]:
    """Count the threads, except for those of the user's loop, and the open files."""
    return sum(thread.name.startswith("rqfast") for thread in threading.enumerate()), open_files()


def drop_blocking(path: Path, options: dict[str, Any]) -> None:
    gc.disable()
    before = used()
    rqfast.connect(path, **options).stats()
    queue = rqfast.connect(path, **options)
    queue.publish_many((f"g{n}", n) for n in range(5))
    lease = queue.claim("w", 600)
    assert lease is not None
    queue.ack(lease)
    futures = [queue.publish_soon("later", n) for n in range(20)]
    del queue
    assert len({future.result(30) for future in futures}) == 20
    give_up = time.monotonic() + 30
    while used() != before or threading.active_count() > 1:
        assert time.monotonic() < give_up, (before, used())
        time.sleep(0.01)


def drop_async(path: Path, options: dict[str, Any]) -> None:
    async def script() -> None:
        before = used()
        queue = await rqfast.connect_async(path, **options)
        await queue.publish("g", (await queue.stats()).messages)
        del queue
        async with asyncio.timeout(30):
            while used() != before:
                await asyncio.sleep(0.1)
                gc.collect()

    asyncio.run(script())


def test_a_blocking_transport(tmp_path: Path, options: dict[str, Any]) -> None:
    run(drop_blocking, tmp_path / "q.db", options)
    check_file(tmp_path / "q.db", 24)
    with rqfast.connect(tmp_path / "q.db") as queue:
        assert [lease.attempts for lease in queue.claim_many("w", 600, 10)] == [1] * 5


def test_an_async_transport(tmp_path: Path, options: dict[str, Any]) -> None:
    run(drop_async, tmp_path / "q.db", options)
    check_file(tmp_path / "q.db", 1)


def test_the_program_ends_right_after_the_drop(tmp_path: Path, options: dict[str, Any]) -> None:
    path = tmp_path / "q.db"
    script = f"import rqfast; rqfast.connect({str(path)!r}, **{options}).publish_soon('g', 1)"
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, timeout=60)
    assert (done.returncode, done.stderr) == (0, b"")
    check_file(path, 1)


def end_while_claiming_ahead(path: Path, how: str) -> None:
    gc.disable()
    before = used()
    for number in range(100):
        queue = rqfast.connect(path.with_name(f"{number}.db"), claim_ahead=8)
        queue.publish_many((f"g{n}", n) for n in range(5))
        assert queue.claim("w", 600) is not None
        # A thread now reads the rates. Each round ends at another moment of that.
        time.sleep(number / 20_000)
        if how == "close":
            queue.close()
        del queue
        for thread in set(threading.enumerate()) - {threading.current_thread()}:
            thread.join(30)
        assert used() == before, f"round {number}"


@pytest.mark.parametrize("how", ["drop", "close"])
def test_a_read_of_claim_ahead_leaves_no_file_open(tmp_path: Path, how: str) -> None:
    run(end_while_claiming_ahead, tmp_path / "q.db", how)
