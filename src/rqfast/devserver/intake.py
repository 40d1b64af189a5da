"""Read the bodies of requests, with limits on their size, their time and the number of large ones."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager

from aiohttp import web

MAX_BODY = 64 << 20
BODY_SECONDS = 60.0
LARGE, LARGE_AT_ONCE = 1 << 20, 4


class Intake:
    """The reader of all request bodies of one server."""

    def __init__(self) -> None:
        self._large = asyncio.Semaphore(LARGE_AT_ONCE)

    @asynccontextmanager
    async def read(self, request: web.Request) -> AsyncIterator[bytes]:
        """Read the whole body. A large one counts against the limit until the block ends.

        Raises:
            web.HTTPRequestEntityTooLarge: the body is too large.
            TimeoutError: the body did not arrive in time.
        """
        _check_size(request.content_length or 0)
        pieces, size = [], 0
        async with AsyncExitStack() as stack:
            async with asyncio.timeout(BODY_SECONDS):
                while piece := await request.content.readany():
                    if size <= LARGE < size + len(piece):
                        await stack.enter_async_context(self._large)
                    pieces.append(piece)
                    size += len(piece)
                    _check_size(size)
            body = b"".join(pieces)
            pieces.clear()
            yield body


def _check_size(size: int) -> None:
    if size > MAX_BODY:
        raise web.HTTPRequestEntityTooLarge(MAX_BODY, size)
