"""Decide who may connect, how many at once, and for how long."""

from __future__ import annotations

import asyncio
import ipaddress
from typing import cast
from urllib.parse import urlsplit

from aiohttp import web

MAX_CONNECTIONS = 512
# In bytes. The part of a body that arrives together with the head counts too.
MAX_HEAD = 1 << 20
# How long a client may take to send a head, may stay idle, and may leave a reply unread.
HEAD_SECONDS, IDLE_SECONDS, WRITE_SECONDS = 10.0, 120.0, 60.0


def is_loopback(host: str) -> bool:
    """Return True if only this machine can reach the host."""
    try:
        return host == "localhost" or ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def is_local(request: web.Request) -> bool:
    """Return True unless the request comes from a web page or names another host."""
    # `request.host` would look up a name if the header is missing.
    host = request.headers.get("Host", "")
    try:
        return "Origin" not in request.headers and is_loopback(urlsplit(f"//{host}").hostname or "")
    except ValueError:
        return False


class Guards:
    """All connections of one server."""

    def __init__(self) -> None:
        # In the order in which they began to wait.
        self._guards: dict[asyncio.BaseTransport, Guard] = {}

    def add(self, guard: Guard, transport: asyncio.Transport) -> None:
        """Register a connection. At the limit, close the one that has been idle longest."""
        if len(self._guards) >= MAX_CONNECTIONS:
            idle = (one for one in self._guards.values() if not one.in_request)
            next(idle, guard).abort()
        self._guards[transport] = guard

    def remove(self, transport: asyncio.BaseTransport | None) -> None:
        """Forget a closed connection."""
        if transport is not None:
            self._guards.pop(transport, None)

    def begin(self, transport: asyncio.BaseTransport | None) -> None:
        """Note that the head of a request has arrived."""
        guard = self._guards.get(transport) if transport is not None else None
        if guard is not None:
            guard.begin()

    def end(self, transport: asyncio.BaseTransport | None) -> None:
        """Note that a request was answered."""
        guard = self._guards.pop(transport, None) if transport is not None else None
        if guard is not None and transport is not None:
            self._guards[transport] = guard
            guard.end()


class Guard(asyncio.Protocol):
    """A wrapper with time limits around the HTTP protocol of one connection."""

    def __init__(self, inner: asyncio.Protocol, guards: Guards) -> None:
        self._inner = inner
        self._guards = guards
        self._transport: asyncio.Transport | None = None
        self._waits_for_head = False
        self._head = 0
        self._limit: asyncio.TimerHandle | None = None
        self._write_limit: asyncio.TimerHandle | None = None
        self.in_request = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self._guards.add(self, self._transport)
        self._inner.connection_made(transport)
        self._wait_for_head()

    def data_received(self, data: bytes) -> None:
        if not self.in_request and not self._waits_for_head:
            self._wait_for_head()
        if self._waits_for_head:
            self._head += len(data)
            if self._head > MAX_HEAD:
                self.abort()
                return
        self._inner.data_received(data)

    def eof_received(self) -> bool | None:
        return self._inner.eof_received()

    def pause_writing(self) -> None:
        self._write_limit = asyncio.get_running_loop().call_later(WRITE_SECONDS, self.abort)
        self._inner.pause_writing()

    def resume_writing(self) -> None:
        _cancel(self._write_limit)
        self._inner.resume_writing()

    def connection_lost(self, exc: Exception | None) -> None:
        _cancel(self._limit)
        _cancel(self._write_limit)
        self._guards.remove(self._transport)
        self._inner.connection_lost(exc)

    def begin(self) -> None:
        """Stop the timer for the head. `Intake` limits the body."""
        self.in_request, self._waits_for_head = True, False
        _cancel(self._limit)

    def end(self) -> None:
        """Start the idle timer."""
        self.in_request = False
        self._end_in(IDLE_SECONDS)

    def abort(self) -> None:
        """Close the connection now."""
        if self._transport is not None:
            self._transport.abort()

    def _wait_for_head(self) -> None:
        self._waits_for_head, self._head = True, 0
        self._end_in(HEAD_SECONDS)

    def _end_in(self, seconds: float) -> None:
        _cancel(self._limit)
        self._limit = asyncio.get_running_loop().call_later(seconds, self.abort)


def _cancel(handle: asyncio.TimerHandle | None) -> None:
    if handle is not None:
        handle.cancel()
