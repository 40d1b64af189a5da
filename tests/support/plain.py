"""The legacy client (bench/reference) for tests. Its calls block, also those of the async version."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Protocol, cast

import httpx

from bench.reference import AsyncRqliteTransport, Event, Lease, RqliteTransport
from tests.support.views import BlockingView, run_async

COLOURS = ("sync", "async")


class Plain(Protocol):
    """The methods of the legacy client."""

    def publish(self, group_id: str, event: Event, priority: int = 0) -> None: ...
    def claim(self, worker_id: str, visibility: float, min_priority: int = 0) -> Lease | None: ...
    def ack(self, lease: Lease) -> None: ...
    def nack(self, lease: Lease, delay: float = 0) -> None: ...
    def close(self) -> None: ...


def first_node(url: str) -> str:
    """Return the first node of a URL, because the legacy client only knows one."""
    return url.partition(",")[0]


def open_plain(url: str, colour: str, clock: Callable[[], float] = time.time) -> Plain:
    """Open a client, which the caller must close."""
    node = first_node(url)
    if colour == "sync":
        return RqliteTransport(node, clock=clock)

    async def connect() -> AsyncRqliteTransport:
        await (await AsyncRqliteTransport.from_url(node)).close()
        return AsyncRqliteTransport(httpx.AsyncClient(trust_env=False), node, 10.0, clock)

    return cast(Plain, BlockingView(run_async(connect(), "from_url")))
