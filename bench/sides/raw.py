"""The raw ceiling: the highest rate that the server can reach with the least possible client work.

It uses rqfast's tables and statements (see program.py), with the fastest number of rows per request and of requests in
flight. For publishing, all bodies are encoded beforehand. For claim and ack, each request acknowledges the messages
that the last one on its lane claimed, and claims as many again. These bodies depend on the last reply, so they are
encoded while the server works on another lane's request.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, NamedTuple

from rqfast.backends.rqlite.http import EXECUTE

from ..harness.measure import Cost, measured
from ..harness.servers import Server
from ..harness.workload import Work, check_published, check_worked
from .program import Lane, ack_of, claim_of, publish_of, texts_of
from .socket_client import Connection, request_of


class Shape(NamedTuple):
    """Rows per request and requests in flight."""

    rows: int
    in_flight: int

    def __str__(self) -> str:
        return f"{self.rows} rows a request, {self.in_flight} in flight"


# The fastest is used.
PUBLISH_SHAPES = (Shape(500, 3), Shape(1000, 2), Shape(1000, 3), Shape(2000, 2), Shape(2000, 3), Shape(5000, 2))
WORK_SHAPES = (Shape(250, 2), Shape(500, 2), Shape(1000, 1), Shape(1000, 2), Shape(2000, 2))


class Line:
    """A lane with its own connection."""

    def __init__(self, url: str, lane: Lane, connection: Connection) -> None:
        self.lane = lane
        self._url, self._connection = url, connection

    def encode(self, body: bytes) -> bytes:
        """Return the HTTP request."""
        return request_of(self._url, EXECUTE, body)

    async def send(self, request: bytes) -> bytes:
        """Return the reply."""
        return await self._connection.post(request)


@asynccontextmanager
async def lines_to(server: Server, queue: str, count: int) -> AsyncIterator[list[Line]]:
    """Open `count` lines."""
    url, texts = server.leader_url, texts_of(queue)
    lanes = [Lane(texts) for _ in range(count)]
    connections = [await Connection.open(url) for _ in lanes]
    try:
        reply = await connections[0].post(request_of(url, EXECUTE, Lane.opening(queue, lanes)))
        assert b'"error"' not in reply
        yield [Line(url, lane, connection) for lane, connection in zip(lanes, connections, strict=True)]
    finally:
        for connection in connections:
            connection.close()


def publish(server: Server, queue: str, work: Work, shape: Shape) -> Cost:
    """Publish all messages. Each group uses one line, which keeps its order."""

    def encoded(line: Line, place: int) -> list[bytes]:
        numbers = [n for n in range(work.messages) if n % work.groups % shape.in_flight == place]
        bodies = []
        for first in range(0, len(numbers), shape.rows):
            calls = [publish_of(work.group(n), work.event(n)) for n in numbers[first : first + shape.rows]]
            bodies.append(line.encode(line.lane.request(calls).body))
        return bodies

    async def send(line: Line, requests: list[bytes]) -> None:
        for request in requests:
            reply = await line.send(request)
            if b'"error"' in reply:
                raise RuntimeError(reply[:500])

    async def run() -> Cost:
        async with lines_to(server, queue, shape.in_flight) as lines:
            requests = [encoded(line, place) for place, line in enumerate(lines)]
            with measured(server, work.messages, str(shape)) as cost:
                await asyncio.gather(*map(send, lines, requests))
        return cost

    cost = asyncio.run(run())
    check_published(server, queue, work)
    return cost


def claim_and_ack(server: Server, queue: str, work: Work, shape: Shape) -> Cost:
    """Claim and acknowledge all messages."""
    done: list[Any] = []

    async def send(line: Line) -> None:
        claim = claim_of("raw", shape.rows)
        leases: list[Any] = []
        while True:
            request = line.lane.request([*map(ack_of, leases), claim])
            leases = request.results(await line.send(line.encode(request.body)))[-1]
            if not leases:
                return
            done.extend(leases)
            claim = claim_of("raw", shape.rows)

    async def run() -> Cost:
        async with lines_to(server, queue, shape.in_flight) as lines:
            with measured(server, work.messages, str(shape)) as cost:
                await asyncio.gather(*map(send, lines))
        return cost

    cost = asyncio.run(run())
    check_worked(server, queue, work, ((lease.group_id, lease.event["number"]) for lease in done))
    return cost
