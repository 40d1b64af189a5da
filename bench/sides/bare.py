"""A hand-written client: the same statements as rqfast, one operation per request, over aiohttp and orjson.

Each task has its own lane. It sends a request and waits for the reply.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import aiohttp

from rqfast.backends.rqlite.http.client import EXECUTE

from ..harness.servers import Server
from .program import Lane, publish_of, texts_of

HEADERS = {"Content-Type": "application/json"}


class Bare:
    """A caller that sends one request at a time on its own lane."""

    def __init__(self, session: aiohttp.ClientSession, url: str, lane: Lane) -> None:
        self._session, self._url, self._lane = session, url + EXECUTE, lane

    async def publish(self, group: str, event: Any) -> int:
        """Return the seq."""
        request = self._lane.request([publish_of(group, event)])
        async with self._session.post(self._url, data=request.body) as reply:
            return int(request.results(await reply.read())[0])


@asynccontextmanager
async def callers_on(server: Server, queue: str, count: int) -> AsyncIterator[list[Bare]]:
    """Yield callers that share a session."""
    texts = texts_of(queue)
    lanes = [Lane(texts) for _ in range(count)]
    url = server.leader_url
    connector = aiohttp.TCPConnector(limit=0)
    async with aiohttp.ClientSession(connector=connector, headers=HEADERS) as session:
        async with session.post(url + EXECUTE, data=Lane.opening(queue, lanes)) as reply:
            assert reply.status == 200 and b'"error"' not in await reply.read()
        yield [Bare(session, url, lane) for lane in lanes]
