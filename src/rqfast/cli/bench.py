"""`rqfast bench`: measure how fast a database is."""

import asyncio
import time
from collections.abc import Awaitable, Callable
from itertools import count
from typing import Annotated, Any

import orjson
import typer

from ..arguments.database_url import DatabaseUrl
from ..errors import RqfastError
from ..maintenance.schema_admin import drop_queue
from ..soak.run import new_queue_name
from ..transport.aio import AsyncTransport
from ..transport.connect import connect_async
from .common.console import Column, json_line, print_error, print_table, print_text, redact_url
from .common.database import CONNECT_RETRIES, resolve_database, temporary_database
from .common.options import Json, Url, duration_option
from .common.progress import Bar

PUBLISHERS, WORKERS, BATCH = 256, 64, 5000
VISIBILITY = 60.0
# The maximum number of messages that `publish_many` leaves for the workers.
MAX_BACKLOG = 200_000
COLUMNS = (
    Column("", narrow="fold"),
    Column("per second", right=True),
    Column("median", right=True),
    Column("99th percentile", right=True),
)


class Load:
    """The calls that are measured. Each returns its number of messages, or 0 if there is nothing left to do."""

    def __init__(self, transport: AsyncTransport[Any], size: int, groups: int) -> None:
        self._transport = transport
        self._payload = orjson.dumps("x" * max(0, size - 2))
        self._groups = (f"group-{n % groups}" for n in count())
        self._backlog = 0

    async def publish(self) -> int:
        await self._transport.publish(next(self._groups), self._payload)
        return 1

    async def publish_many(self) -> int:
        """Publish many messages. The workers claim them afterwards."""
        if self._backlog >= MAX_BACKLOG:
            return 0
        self._backlog += BATCH
        return len(await self._transport.publish_many([(next(self._groups), self._payload) for _ in range(BATCH)]))

    async def claim(self) -> int:
        lease = await self._transport.claim("bench", VISIBILITY)
        if lease is None:
            return 0
        await self._transport.ack(lease)
        return 1


# The number of concurrent callers, and the call that each of them repeats.
MEASUREMENTS: dict[str, tuple[int, Callable[[Load], Awaitable[int]]]] = {
    "publish, 1 caller": (1, Load.publish),
    f"publish, {PUBLISHERS} callers": (PUBLISHERS, Load.publish),
    "publish_many": (1, Load.publish_many),
    "claim and ack, 1 worker": (1, Load.claim),
    f"claim and ack, {WORKERS} workers": (WORKERS, Load.claim),
}


def bench(
    url: Url = None,
    seconds: Annotated[float, duration_option(min=0.1, help="Duration of each measurement.")] = 3.0,
    size: Annotated[int, typer.Option(min=1, max=1_000_000, help="Payload size in bytes.")] = 100,
    groups: Annotated[int, typer.Option(min=1, help="Number of groups.")] = 1000,
    json: Json = False,
) -> None:
    """Measure how fast this machine can publish and claim messages on a database.

    The benchmark uses a new queue and removes it at the end. It writes as fast as it can, which slows down other users
    of the database. Several clients together are faster than one, until the server is busy.
    """
    where = resolve_database(url)
    queue = new_queue_name("bench")
    if not json:
        print_text(
            f"Running {len(MEASUREMENTS)} measurements of {seconds:g} s each in a new queue of {redact_url(where.url)}"
        )
    results: list[dict[str, Any]] = []

    async def run() -> None:
        async with connect_async(where.url, queue=queue, **where.short_waits(CONNECT_RETRIES)) as transport:
            load = Load(transport, size, groups)
            for what in MEASUREMENTS:
                bar.show(sum(result["messages"] for result in results), len(results), what)
                results.append(await _measure(what, load, seconds))

    with temporary_database(where), Bar("Measuring", len(MEASUREMENTS), has_rate=False) as bar:
        try:
            asyncio.run(run())
        except KeyboardInterrupt:
            print_error("interrupted, removing the queue")
            raise
        finally:
            _drop_queue(where, queue)
    if json:
        for result in results:
            json_line(result)
    else:
        print_table(COLUMNS, [_row(result) for result in results])


async def _measure(what: str, load: Load, seconds: float) -> dict[str, Any]:
    """Let the callers repeat their call until the time is over. Return the result for JSON."""
    callers, call = MEASUREMENTS[what]
    messages, times = 0, list[float]()
    deadline = (began := time.monotonic()) + seconds

    async def repeat() -> None:
        nonlocal messages
        while (start := time.monotonic()) < deadline and (done := await call(load)):
            times.append(time.monotonic() - start)
            messages += done

    await asyncio.gather(*(repeat() for _ in range(callers)))
    elapsed = time.monotonic() - began
    times.sort()

    def percentile(part: float) -> float | None:
        """Return the time in milliseconds within which this part of the calls finished."""
        return round(times[int(part * len(times))] * 1000, 3) if times and call != Load.publish_many else None

    return {
        "id": f"{call.__name__}_{callers}",
        "what": what,
        "messages": messages,
        "seconds": round(elapsed, 3),
        "a_second": round(messages / elapsed, 1),
        "median_ms": percentile(0.5),
        "p99_ms": percentile(0.99),
    }


def _row(result: dict[str, Any]) -> list[str]:
    times = [result["median_ms"], result["p99_ms"]]
    return [result["what"], f"{result['a_second']:,.0f}", *("" if ms is None else f"{ms:,.1f} ms" for ms in times)]


def _drop_queue(where: DatabaseUrl, queue: str) -> None:
    """Drop the queue. If that fails, print its name, so that the user can remove its tables."""
    try:
        asyncio.run(drop_queue(where, queue))
    except RqfastError as error:
        print_error(f"could not remove the queue {queue}: {error}")
