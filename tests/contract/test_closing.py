"""Closing a transport returns messages that no caller received."""

import asyncio
import gc
import socket
import sys
import time
import warnings
from collections.abc import Iterator
from pathlib import Path

import pytest

from rqfast import AsyncRqliteTransport, CallFuture, Closed, connect, connect_async
from rqfast.dispatch.async_dispatcher import DRAIN_TIMEOUT
from tests.support.views import Queue, run_async


@pytest.mark.not_on("sync", reason="a call has ended when it returns")
def test_closing_gives_back_a_claim_in_flight(q: Queue) -> None:

    async def script() -> None:
        transport = await connect_async(q.url, **q.options)
        await asyncio.gather(transport.publish("a", 1), transport.publish("b", 2))
        held = await transport.claim("w", 600)
        assert held is not None
        claim = transport.claim("w", 600)
        await asyncio.sleep(0)
        await transport.close()
        with pytest.raises(Closed):
            await claim

    run_async(script(), "a claim in flight while its transport is closed")
    lease = q.open().claim("other", 600, wait=15)
    assert lease is not None
    assert lease.attempts == 1


@pytest.mark.not_on("sync", reason="has its own test among those of opening")
def test_closing_ends_a_waiting_claim(q: Queue) -> None:

    async def script() -> None:
        transport = await connect_async(q.url, **q.options)
        claim = transport.claim("w", wait=None)
        await asyncio.sleep(0.05)
        await transport.close()
        with pytest.raises(Closed):
            await claim
        with pytest.raises(Closed):
            transport.publish("g", 1)

    run_async(script(), "a waiting claim whose transport is closed")


def test_a_closed_queue_is_freed_without_python_code(tmp_path: Path) -> None:
    """Python ignores an exception there, such as a KeyboardInterrupt that arrived meanwhile."""
    # Garbage of other tests can outlast a collection, if an object that the collector does not track refers to it.
    # It stays frozen, because `gc.unfreeze` would also undo what tests/conftest.py has frozen.
    gc.freeze()
    queue = connect(tmp_path / "queue.db")
    queue.publish("g", 1)
    queue.close()
    gc.collect()
    callbacks, gc.callbacks[:] = gc.callbacks[:], []  # those of other packages
    called: list[str] = []
    sys.setprofile(lambda frame, event, _: called.append(frame.f_code.co_name) if event == "call" else None)
    try:
        del queue
        gc.collect()
    finally:
        sys.setprofile(None)
        gc.callbacks[:] = callbacks
    assert called == []


@pytest.fixture
def silent_url() -> Iterator[str]:
    """The URL of a server that accepts connections and never answers."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield f"http://127.0.0.1:{server.getsockname()[1]}"


@pytest.mark.slow
def test_closing_ends_an_opening_that_gets_no_answer(silent_url: str, monkeypatch: pytest.MonkeyPatch) -> None:

    async def script() -> None:
        transport = AsyncRqliteTransport(silent_url, timeout=60)
        publish = transport.publish("g", 1)
        closing = transport.close()
        await asyncio.sleep(0.1)
        # Skip the time that closing waits for the publish.
        monkeypatch.setattr(time, "monotonic", lambda real=time.monotonic: real() + DRAIN_TIMEOUT)
        await closing
        assert isinstance(publish.exception(), Closed)
        assert asyncio.all_tasks() == {asyncio.current_task()}

    asyncio.run(script())


def test_a_program_that_gives_up_on_close_leaves_no_session_open(silent_url: str) -> None:
    """`asyncio.run` then cancels the closing."""

    async def script() -> CallFuture[int]:
        transport = AsyncRqliteTransport(silent_url)
        publish = transport.publish("g", 1)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(transport.close(), 0.1)
        return publish

    gc.collect()
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        assert isinstance(asyncio.run(script()).exception(), Closed)
        gc.collect()
    assert [str(one.message) for one in caught] == []
