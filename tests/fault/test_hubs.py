"""Hubs that die, hang, restart or serve something else. Each call takes effect once, and its caller gets the truth."""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

import rqfast
from rqfast.backends.hub.client import read_status
from tests.support.cluster import Cluster
from tests.support.hub import HubInThread, HubProcess
from tests.support.loops import LOOPS
from tests.support.selection import size
from tests.support.views import queue_name

if sys.platform == "win32":
    pytest.skip("this system has no Unix sockets", allow_module_level=True)

CLIENTS = 8
# What happens to the hub while its clients work.
FAULTS = {
    "killed": (signal.SIGKILL,),
    "restarted": (signal.SIGTERM,),
    "paused": (signal.SIGSTOP, signal.SIGCONT),
}


@pytest.fixture(params=["file", pytest.param("three nodes", marks=pytest.mark.cluster("three nodes"))])
def url(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[str]:
    """A database with a queue of its own name."""
    if request.param == "file":
        yield str(tmp_path / "queue.db")
    else:
        cluster: Cluster = request.getfixturevalue("three_nodes")
        yield cluster.url


@pytest.mark.slow
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.normal_run("file-killed", "three nodes-killed", "three nodes-restarted", "three nodes-paused")
def test_nothing_is_lost_doubled_or_out_of_order(url: str, fault: str) -> None:
    asyncio.run(work_through_faults(url, fault))


async def work_through_faults(url: str, fault: str) -> None:
    queue = queue_name()
    options: dict[str, Any] = {"queue": queue}
    async with rqfast.connect_async(url, **options):
        pass  # creates the queue
    published: dict[str, list[int]] = {f"g{n}": [] for n in range(CLIENTS)}
    handled: dict[str, list[int]] = {group: [] for group in published}
    stopped = asyncio.Event()

    async def publish(group: str) -> None:
        async with rqfast.connect_async(url, hub=hub.address, **options) as client:
            number = 0
            while not stopped.is_set():
                await client.publish(group, number)
                published[group].append(number)
                number += 1
                await asyncio.sleep(size(0.05, 0))

    async def handle() -> None:
        async with rqfast.connect_async(url, hub=hub.address, **options) as client:
            lease = None
            while True:
                lease = await client.claim(ack=lease, wait=0 if stopped.is_set() else 0.2)
                if lease is not None:
                    handled[lease.group_id].append(lease.event)
                elif stopped.is_set():
                    return

    with HubProcess(url) as hub:
        publishers = [asyncio.create_task(publish(group)) for group in published]
        workers = [asyncio.create_task(handle()) for _ in range(CLIENTS)]
        for _ in range(3):
            await asyncio.sleep(0.7)
            for number in FAULTS[fault]:
                await asyncio.to_thread(hub.signal, number)
                # A client leaves a hub after a second without an answer.
                await asyncio.sleep(1.5)
            if fault != "paused":
                await asyncio.to_thread(hub.start)
        stopped.set()
        async with asyncio.timeout(60):
            await asyncio.gather(*publishers)
            await asyncio.gather(*workers)
    assert sum(map(len, published.values())) > 0
    assert handled == published


@pytest.mark.slow
def test_clients_share_transactions(url: str) -> None:
    async def scenario() -> None:
        queue = queue_name()
        with HubInThread(url) as hub:
            clients = [await rqfast.connect_async(url, queue=queue, hub=hub.address) for _ in range(10)]
            for number in range(10):
                await asyncio.gather(*(client.publish(f"g{n}", number) for n, client in enumerate(clients)))
            status = read_status(hub.path)
            for client in clients:
                await client.close()
        assert (status["clients"], status["requests"], status["returned"]) == (10, 100, 0)
        assert status["transactions"] <= 60

    asyncio.run(scenario())


@pytest.mark.slow
def test_a_publish_wakes_a_claim_of_another_process(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    # No regular poll may find the message.
    monkeypatch.setattr("rqfast.dispatch.claims.poll_policy.FIRST_PAUSE", 60.0)

    async def scenario() -> None:
        options: dict[str, Any] = {"queue": queue_name(), "max_poll": 60.0}
        with HubInThread(url) as hub:
            async with (
                rqfast.connect_async(url, hub=hub.address, **options) as worker,
                rqfast.connect_async(url, hub=hub.address, **options) as other,
            ):
                claim = asyncio.ensure_future(worker.claim(wait=50.0))
                assert await worker.claim() is None
                # The transports of one process also wake each other. This one publishes from another process.
                program = "import rqfast, sys; rqfast.connect(sys.argv[1], queue=sys.argv[2]).publish('g', 1)"
                child = await asyncio.create_subprocess_exec(
                    sys.executable, "-c", program, url, options["queue"], env=os.environ | {"RQFAST_HUB": hub.address}
                )
                lease = await asyncio.wait_for(claim, 40.0)
                assert lease is not None and lease.event == 1
                assert await child.wait() == 0
                await other.ack(lease)

    asyncio.run(scenario())


def test_a_statement_that_fails_affects_no_other_client(url: str) -> None:
    async def scenario() -> None:
        queue = queue_name()
        with HubInThread(url) as hub:
            clients = [await rqfast.connect_async(url, queue=queue, hub=hub.address) for _ in range(10)]

            async def publish(number: int) -> object:
                statements = [["INSERT INTO missing(n) VALUES(?)", 1]] if number % 5 == 0 else []
                try:
                    return type(await clients[number].publish("g", number, with_statements=statements))
                except rqfast.RqfastError as error:
                    return type(error)

            for _ in range(5):
                results = await asyncio.gather(*map(publish, range(10)))
                assert Counter(results) == {int: 8, rqfast.StatementError: 2}
            stats = await clients[0].stats()
            assert stats.messages == 40
            for client in clients:
                await client.close()

    asyncio.run(scenario())


def test_a_hub_refuses_clients_of_another_database(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async def scenario() -> None:
        for name in ("a.db", "b.db"):
            async with rqfast.connect_async(tmp_path / name):
                pass
        with HubInThread(str(tmp_path / "a.db")) as hub:
            async with rqfast.connect_async(tmp_path / "b.db", hub=hub.address) as client:
                assert await client.publish("g", 1) == 1
            assert read_status(hub.path)["requests"] == 0

    with caplog.at_level(logging.WARNING, "rqfast"):
        asyncio.run(scenario())
    warnings = [record.getMessage() for record in caplog.records]
    assert len(warnings) == 1 and "refused this process: it serves another database" in warnings[0]


def test_a_queue_in_memory_needs_no_hub(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RQFAST_HUB", f"unix:{tmp_path}/hub.sock")
    with rqfast.connect(":memory:") as client:
        assert client.publish("g", 1) == 1


@pytest.mark.slow
def test_a_hub_stops_while_its_clients_are_busy(tmp_path: Path) -> None:
    url = str(tmp_path / "queue.db")

    async def scenario() -> None:
        async def publish(client: Any, group: str) -> None:
            for number in range(100):
                await client.publish(group, number)

        hub = await asyncio.to_thread(HubInThread, url)
        clients = [await rqfast.connect_async(url, hub=hub.address) for _ in range(10)]
        busy = [asyncio.create_task(publish(client, f"g{n}")) for n, client in enumerate(clients)]
        await asyncio.sleep(0.1)
        async with asyncio.timeout(30):
            await asyncio.to_thread(hub.close)
            await asyncio.gather(*busy)
        assert (await clients[0].stats()).messages == 1000
        for client in clients:
            await client.close()

    rqfast.connect(url, hub=False).close()
    asyncio.run(scenario())


def test_without_a_hub_clients_use_the_database(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    with (
        caplog.at_level(logging.WARNING, "rqfast"),
        rqfast.connect(tmp_path / "queue.db", hub=f"unix:{tmp_path}/nobody.sock") as client,
    ):
        assert [client.publish("g", n) for n in range(3)] == [1, 2, 3]
    assert ["cannot be reached" in record.getMessage() for record in caplog.records] == [True]


def test_a_client_on_uvloop_uses_the_hub(tmp_path):
    async def scenario():
        async with rqfast.connect_async(path, hub=hub.address) as client, asyncio.timeout(60):
            while not read_status(hub.path)["requests"]:
                await client.publish("g", 1)
            assert (await client.claim()).event == 1

    path = str(tmp_path / "queue.db")
    rqfast.connect(path).close()
    with HubInThread(path) as hub, asyncio.Runner(loop_factory=LOOPS["uvloop"]) as runner:
        runner.run(scenario())


@pytest.mark.slow
def test_a_worker_behind_a_hub_claims_few_large_events_ahead(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    url, sizes = str(tmp_path / "queue.db"), Counter[int]()
    with rqfast.connect(url) as queue:
        queue.publish_many((f"g{n}", "x" * 1_000_000 * (n >= 150)) for n in range(250))
    with HubInThread(url) as hub:
        worker = rqfast.Worker(url, hub=hub.address)

        @worker.subscriber(max_attempts=5, dead_letter=True)
        async def handle(event: str, ctx: rqfast.Context) -> None:
            sizes[ctx.fence] += len(event)

        assert worker.run(burst=True).acked == 250
    assert max(sizes.values()) <= 16_000_000
    assert not caplog.records


def test_a_run_is_settled_behind_a_hub(tmp_path: Path) -> None:
    url = str(tmp_path / "queue.db")
    with rqfast.connect(url) as queue:
        queue.publish_many(("g", n) for n in range(400))
    with HubInThread(url) as hub, rqfast.connect(url, hub=hub.address) as queue:
        # The large claim bypasses the hub, and the small one does not.
        for limit, first in ((300, 0), (10, 2)):
            run = queue.claim_run(limit=limit)
            assert [(one.event, one.attempts) for one in run] == [(first + n, 1) for n in range(limit)]
            queue.ack(run[0])
            queue.ack(run[1])
            queue.nack(run[2], count=False)
        assert queue.stats().messages == 396
