"""The legacy client (bench/reference): pure Python on httpx, with a client for each task.

Its claims read the whole table, so it gets few messages, each in its own group. More would slow it down. It writes 1
Raft entry per publish, and 4 per message that is claimed and acknowledged. Other numbers fail the run.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack
from typing import Any, TypeAlias

import orjson

from ..harness.measure import Cost, measured
from ..harness.servers import Server
from ..harness.target import Target
from ..harness.workload import VISIBILITY, Work
from ..reference import AsyncRqliteTransport, Event, statements
from .transports import GROUPS, rows_of, transports_for

PIECE = 5000

Task: TypeAlias = Callable[[AsyncRqliteTransport, int], Coroutine[Any, Any, None]]


def _run(server: Server, callers: int, messages: int, task: Task) -> Cost:
    async def run() -> Cost:
        async with AsyncExitStack() as stack:
            transports = await transports_for(callers, Target(server.name, server.leader_url), stack)
            with measured(server, messages, f"{callers} caller{'s' * (callers > 1)}") as cost:
                await asyncio.gather(*(task(transport, k) for k, transport in enumerate(transports)))
        return cost

    return asyncio.run(run())


def _check_entries(cost: Cost, each: int) -> None:
    """Round, because Raft adds a few entries of its own, as in elections."""
    assert cost.entries is not None
    found = cost.entries / cost.messages
    assert round(found, 1) == each, f"httpx wrote {found:.2f} Raft entries a message, not {each}: no honest baseline"


def publish(server: Server, messages: int, callers: int) -> Cost:
    """Publish into the default queue."""
    fill(server, 0, 0)
    rows = iter(rows_of(messages, GROUPS))

    async def task(transport: AsyncRqliteTransport, _: int) -> None:
        for group, event in rows:
            await transport.publish(group, event)

    cost = _run(server, callers, messages, task)
    _check_entries(cost, 1)
    assert server.query("SELECT count(DISTINCT event->>'number') FROM messages") == [(messages,)]
    server.drop(None)
    return cost


def fill(server: Server, messages: int, groups: int) -> None:
    """Fill the queue by SQL. Publishing would take minutes."""
    server.drop(None)
    Target(server.name, server.leader_url).execute(*statements.TABLES)
    work = Work(messages, groups)
    for first in range(0, messages, PIECE):
        piece = range(first, min(first + PIECE, messages))
        rows = orjson.dumps([[work.group(n), Event(**work.event(n)).model_dump_json()] for n in piece]).decode()
        server.execute(
            "INSERT INTO messages(group_id,event) SELECT value->>0, value->>1 FROM json_each(?) ORDER BY key", rows
        )
    server.execute('INSERT OR IGNORE INTO "groups"(group_id) SELECT DISTINCT group_id FROM messages')


def claim_and_ack(server: Server, messages: int, callers: int) -> Cost:
    """Claim and acknowledge all messages."""
    fill(server, messages, messages)
    tickets, done = itertools.count(), []

    async def task(transport: AsyncRqliteTransport, k: int) -> None:
        while next(tickets) < messages:
            lease = await transport.claim(f"w{k}", VISIBILITY)
            assert lease is not None, "httpx found nothing where there is work"
            done.append(lease.event.number)
            await transport.ack(lease)

    cost = _run(server, callers, messages, task)
    _check_entries(cost, 4)
    assert sorted(done) == list(range(messages)), "httpx lost or doubled a message"
    server.drop(None)
    return cost
