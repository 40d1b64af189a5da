"""Group core: CPU of the whole client per call (encoding, HTTP, replies), minus the event loop's own cost."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from typing import Any

import aiohttp
import orjson
import pytest

from rqfast import connect, connect_async
from rqfast._core import decode_reply, result_rows

from .harness.claims import BLOCKS
from .harness.ratio import Ratio
from .harness.report import Report, Row
from .harness.rounds import schedule
from .harness.servers import Server
from .harness.sizes import Sizes
from .harness.workload import VISIBILITY, Work, check_published, check_worked, fill, queue_on
from .sides.bare import HEADERS
from .sides.coalescer import Coalescer
from .sides.floor import cpu_of_futures
from .sides.program import Lane, publish_of, texts_of

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]

IN_FLIGHT = 2048
US = 1e6

Publish = Callable[[str, Any], Any]


async def cpu_of_publishes(publish: Publish, work: Work) -> float:
    """Return the CPU seconds of all publishes, without making the events."""
    rows = list(work.rows())
    turn = iter(rows)

    async def task() -> None:
        for group, event in turn:
            await publish(group, event)

    start = time.process_time()
    await asyncio.gather(*(task() for _ in range(IN_FLIGHT)))
    return time.process_time() - start


def run_publishes(server: Server, work: Work, opening: Callable[[], Any]) -> float:
    """Publish to a new default queue."""

    async def run() -> float:
        async with opening() as transport:
            return await cpu_of_publishes(transport.publish, work)

    server.drop(None)
    connect(server.url).close()
    seconds = asyncio.run(run())
    check_published(server, None, work)
    return seconds


def test_lone_call_cpu(server: Server, report: Report, sizes: Sizes) -> None:
    """The other side posts a ready-made INSERT, and does not parse the reply."""
    work = Work(sizes.pairs // 4, 100)
    server.execute("CREATE TABLE posted(event TEXT)")
    url = f"{server.leader_url}/db/execute?transaction"
    body = orjson.dumps([["INSERT INTO posted VALUES(?)", orjson.dumps(work.event(0)).decode()]])
    ours: list[float] = []
    theirs: list[float] = []

    async def run() -> None:
        async def post(group: str, event: Any) -> None:
            async with session.post(url, data=body) as reply:
                await reply.read()

        async with connect_async(server.url) as queue, aiohttp.ClientSession(headers=HEADERS) as session:
            sides: list[tuple[Publish, list[float]]] = [(queue.publish, ours), (post, theirs)]
            for _ in schedule.rounds(1 + BLOCKS, lambda: [Ratio(ours[1:], theirs[1:])]):
                for call, times in sides:
                    start = time.process_time()
                    for group, event in work.rows():
                        await call(group, event)
                    times.append((time.process_time() - start) / work.messages * US)

    asyncio.run(run())
    for table in ("posted", "rqfast_5_messages"):
        assert server.query(f"SELECT count(*) FROM {table}") == [(len(ours) * work.messages,)]
    server.execute("DROP TABLE posted")
    what = "client CPU of a lone async publish"
    # The first block opens the connections.
    report.add(Row("core", server.name, what, "a bare aiohttp POST", "µs", ours[1:], theirs[1:], 1.4, True))


def test_publish_cpu(server: Server, report: Report, sizes: Sizes, rounds: int) -> None:
    ours: list[float] = []
    theirs: list[float] = []
    floors: list[float] = []
    work = Work(sizes.scaled(60_000, server.nodes), 1000)

    def one_round() -> None:
        floor = cpu_of_futures(work.messages, IN_FLIGHT)
        floors.append(floor / work.messages * US)
        plain = run_publishes(server, work, lambda: Coalescer(server, None))
        mine = run_publishes(server, work, lambda: connect_async(server.url))
        theirs.append((plain - floor) / work.messages * US)
        ours.append((mine - floor) / work.messages * US)

    for _ in schedule.rounds(rounds, lambda: [Ratio(ours, theirs)]):
        one_round()
    report.data["floor_us"] = floors
    what = f"client CPU of a publish over the floor, {IN_FLIGHT:,} in flight"
    against = "coalescer in plain Python and orjson"
    report.add(Row("core", server.name, what, against, "µs", ours, theirs, 0.9, at_most=True))


def test_claim_and_ack_cpu(server: Server, report: Report, sizes: Sizes, rounds: int) -> None:
    ours: list[float] = []
    work = Work(sizes.floor // 2, 4000)

    async def work_off(transport: Any, k: int, done: list[Any]) -> None:
        worker = f"w{k}"
        while (lease := await transport.claim(worker, VISIBILITY)) is not None:
            done.append(lease)
            await transport.ack(lease)

    async def run(queue: str, done: list[Any]) -> float:
        async with connect_async(server.url, queue=queue) as transport:
            start = time.process_time()
            await asyncio.gather(*(work_off(transport, k, done) for k in range(IN_FLIGHT)))
            return time.process_time() - start

    def one_round() -> None:
        floor = cpu_of_futures(2 * work.messages, IN_FLIGHT)
        done: list[Any] = []
        with queue_on(server) as queue:
            fill(server, queue, work)
            mine = asyncio.run(run(queue, done))
            check_worked(server, queue, work, ((lease.group_id, lease.event["number"]) for lease in done))
        ours.append((mine - floor) / work.messages * US)

    for _ in range(rounds):
        one_round()
    add_cpu(report, server, f"client CPU of a claim+ack over the floor, {IN_FLIGHT:,} in flight", ours, 0.9)


def add_cpu(report: Report, server: Server, what: str, ours: list[float], goal: float) -> None:
    """Add a row with an absolute goal."""
    report.add(Row("core", server.name, what, "", "µs", ours, [], goal, at_most=True))


@pytest.mark.benchmark(group="encoding")
def test_encoding(benchmark: Any) -> None:
    """Encode 1,000 publishes as one request, without I/O."""
    texts, work = texts_of("bench"), Work(1000, 100)
    rows = list(work.rows())

    def encode() -> int:
        return len(Lane(texts).request([publish_of(group, event) for group, event in rows]).body)

    assert benchmark.pedantic(encode, rounds=200, warmup_rounds=20) > 50_000


@pytest.mark.benchmark(group="decoding")
def test_decoding(benchmark: Any) -> None:
    """Decode a reply of 1,000 rows."""
    row = [1, "g1", '{"number":1}', 1, 0, None, 1.7e9, 1.7e9, 0, 7]
    reply = orjson.dumps({"results": [{}, {"columns": list("abcdefghij"), "values": [row] * 1000}]})

    def decode() -> int:
        found, error = decode_reply(reply)
        assert error is None
        return len(result_rows(found)[1])

    assert benchmark.pedantic(decode, rounds=200, warmup_rounds=20) == 1000
