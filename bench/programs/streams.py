"""The programs of the comparisons with Redis Streams. They use one stream, and one reader keeps its order."""

from __future__ import annotations

import asyncio
import multiprocessing
import time
from collections.abc import Iterable, Iterator
from typing import Any

import orjson

from .deep_groups import READERS, STREAM
from .job import Job
from .live import WARM_UP, paced

# The messages in a pipeline of XADD, and the most that one XREADGROUP returns.
PIPELINE, COUNT = 10_000, 1000
BLOCK_MS = 1000


def _connect(url: str) -> Any:
    from redis import Redis

    redis = Redis.from_url(url, protocol=2)
    redis.ping()
    return redis


def _fill(job: Job, redis: Any, rows: Iterable[object] | None = None) -> None:
    pipeline = redis.pipeline(transaction=False)
    for count, row in enumerate(rows or job.rows(), 1):
        pipeline.xadd(STREAM, {"row": orjson.dumps(row)})
        if len(pipeline) == PIPELINE:
            pipeline.execute()
            job.note_progress(count)
    pipeline.execute()


def _handle(job: Job, fields: dict[bytes, bytes]) -> dict[str, Any]:
    group, event = orjson.loads(fields[b"row"])
    job.done.append((group, event["number"]))
    return event


def _read_back(job: Job, url: str) -> None:
    with _connect(url) as redis:
        for _, fields in redis.xrange(STREAM):
            _handle(job, fields)


def _events(job: Job, redis: Any) -> Iterator[dict[str, Any]]:
    """Yield each event. The acknowledgements travel with the next read, so a batch costs one round trip."""
    pipeline = redis.pipeline(transaction=False)
    while len(job.done) < job.messages:
        pipeline.xreadgroup(READERS, "reader", {STREAM: ">"}, count=COUNT, block=BLOCK_MS)
        for _, entries in pipeline.execute()[-1]:
            yield from (_handle(job, fields) for _, fields in entries)
            pipeline.xack(STREAM, READERS, *(entry for entry, _ in entries))
    pipeline.execute()
    assert redis.xpending(STREAM, READERS)["pending"] == 0, "some messages were not acknowledged"
    assert redis.xlen(STREAM) == job.messages, "some messages were doubled"


def consume_after_pipelines(job: Job, url: str) -> None:
    """Publish in pipelines, which alone is timed."""
    with _connect(url) as redis, job.timed():
        _fill(job, redis)
    _read_back(job, url)


def publish_in_pipelines(job: Job, url: str, seconds: float) -> None:
    """Publish for `seconds`. Then read the stream in parts, because it is too long for one reply."""
    with _connect(url) as redis:
        with job.timed():
            _fill(job, redis, job.rows_for(seconds))
        count, start = 0, b"-"
        while entries := redis.xrange(STREAM, start, count=PIPELINE):
            numbers = [orjson.loads(fields[b"row"])[1]["number"] for _, fields in entries]
            assert numbers == list(range(count, count + len(entries))), "a message was lost, doubled or out of order"
            count, start = count + len(entries), b"(" + entries[-1][0]
    assert count == job.messages, f"the stream has {count} of {job.messages} messages"


async def consume_after_tasks(job: Job, url: str, tasks: int) -> None:
    """Publish in many tasks with a connection each, which alone is timed."""
    from redis.asyncio import Redis

    rows = job.rows()

    async def loop() -> None:
        for row in rows:
            await redis.xadd(STREAM, {"row": orjson.dumps(row)})

    async with Redis.from_url(url, protocol=2) as redis:
        # Each read blocks its connection, so all of them are open before the time begins.
        await asyncio.gather(*(redis.xread({STREAM: "$"}, block=100) for _ in range(tasks)))
        with job.timed():
            await asyncio.gather(*(loop() for _ in range(tasks)))
    _read_back(job, url)


def consume_backlog(job: Job, url: str) -> None:
    """Handle all messages. As for rqfast's worker, the time runs from the first one to the last."""
    with _connect(url) as redis:
        redis.xgroup_create(STREAM, READERS, mkstream=True)
        _fill(job, redis)
        with job.timed():
            first, last = (time.perf_counter() for _ in _events(job, redis) if len(job.done) in (1, job.messages))
    job.seconds = last - first


def _produce(job: Job, url: str, rate: float, start: float) -> None:
    """Send each message at once. Like `publish_soon`, this does not wait for the reply."""
    with _connect(url) as redis, redis.client() as client:
        for row in paced(job, rate, start):
            client.connection.send_command("XADD", STREAM, "*", "row", orjson.dumps(row))
        for _ in range(job.messages):
            client.connection.read_response()


def consume_live(job: Job, url: str, rate: float, skip: int) -> None:
    """Record the delay from XADD to the reader, for `rate` messages a second, but not for the first `skip`."""
    with _connect(url) as redis:
        redis.xgroup_create(STREAM, READERS, mkstream=True)
        arguments = job, url, rate, time.time() + WARM_UP
        producer = multiprocessing.get_context("spawn").Process(target=_produce, args=arguments, daemon=True)
        producer.start()
        with job.timed():
            job.latencies = [time.time() - event["planned"] for event in _events(job, redis)][skip:]
    producer.join()
