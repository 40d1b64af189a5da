"""A connection that a blocking thread uses itself. aiohttp's connector opens it, and aiohttp's parser reads it."""

from __future__ import annotations

import asyncio
import os
import select
import socket
import ssl
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from inspect import isbuiltin
from typing import Any

import aiohttp

from .client import REQUEST_TIMEOUT
from .connector import CONNECT_TIMEOUT, peer_of
from .post import Endpoint, Post, check_encoding, http_reply, invalid_http
from .replies import HttpReply
from .send_queue import queued_bytes

# A reply is late after this many seconds. The event loop then watches the request for silence and timeouts.
LATE = 0.05
# A thread that waits for a reply wakes up after each LATE. If it does not for this long, it is blocked.
BLOCKED = 2 * LATE
READ_SIZE = 65536
READABLE: int = getattr(select, "POLLIN", 0)
_NOT_READY = BlockingIOError, ssl.SSLWantReadError

_open: set[socket.socket] = set()


def _close_inherited() -> None:
    # If a signal handler forks during a call, the child continues that call. It must not take the parent's reply.
    while _open:
        _open.pop().close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_inherited)


def can_lend() -> bool:
    """Return False on Windows, whose loop cannot give a socket away, and if gevent has replaced the threads."""
    return isbuiltin(getattr(select, "poll", None)) and isbuiltin(threading.get_ident)


class _NoFlowControl:
    """A stand-in for the protocol on which aiohttp's `StreamReader` pauses and resumes reading.

    A blocking thread needs no flow control, because it reads only when it wants more.
    """

    _reading_paused = False

    def pause_reading(self) -> None: ...
    def resume_reading(self, resume_parser: bool = True) -> None: ...


class LentConnection:
    """A socket that has left aiohttp's pool. One thread at a time sends on it, and the loop may close it at any time.

    Attributes:
        used_at: the monotonic time of its last request.
        late_at: when the sending thread wakes up next, at the latest.
    """

    def __init__(self, endpoint: Endpoint, sock: socket.socket, peer: str, opened_at: float) -> None:
        self.endpoint, self.socket, self.peer, self.opened_at = endpoint, sock, peer, opened_at
        self.used_at: float = time.monotonic()
        self._way = endpoint.connector.way_to(endpoint.request.url)
        self._number = sock.fileno()
        self._new_poll: Callable[[], Any] = vars(select)["poll"]
        self._is_closed = self._is_spent = False
        self.late_at: float = 0.0
        self._user: LentPost | None = None
        protocol: Any = _NoFlowControl()
        self._parser = aiohttp.http.HttpResponseParser(
            protocol, asyncio.get_running_loop(), READ_SIZE, read_until_eof=True, auto_decompress=False
        )
        _open.add(sock)

    def watch(self) -> Any:
        """Return a poll object for the next reply, or None if the connection is not fit for a request.

        A request to a node that has closed the connection would end as `OutcomeUnknown` instead of `Unavailable`.
        """
        poll = self._new_poll()
        poll.register(self._number, READABLE)
        is_usable = not (self._is_closed or self._is_spent) and self.opened_at > self._way.silent_at
        return poll if is_usable and not poll.poll(0) else None

    def is_idle(self) -> bool:
        """Return whether it is open, trusted, and has nothing to read but the session tickets of TLS."""
        with suppress(Exception):  # A library such as gevent may have replaced the socket.
            try:
                self.socket.recv(1)
            except _NOT_READY:
                return self.watch() is not None
        return False

    def send(self, post: LentPost, body: bytes, poll: Any, on_late: Callable[[], bool]) -> HttpReply:
        """Send a request, and return its reply. See `LoneRequest.send` for `on_late`."""
        try:
            self._user = post
            return self._exchange(post, body, poll, on_late)
        finally:
            self.leave(post)

    def _exchange(self, post: LentPost, body: bytes, poll: Any, on_late: Callable[[], bool]) -> HttpReply:
        if self._is_closed:
            raise aiohttp.ServerDisconnectedError
        # The socket is non-blocking, but only small requests come here, and they fit into the system's buffer.
        self.socket.sendall(self.endpoint.encode(body))
        self.used_at = head_at = time.monotonic()
        self.late_at = head_at + LATE
        response: tuple[aiohttp.http.RawResponseMessage, aiohttp.StreamReader] | None = None
        while response is None or not response[1].is_eof():
            if not (data := self._receive(poll, on_late)):
                self._is_closed = True
                self._parser.feed_eof()
                continue
            for found in self._parser.feed_data(data)[0]:
                # Do not use the connection again if the server will close it, or has sent a second reply. That reply
                # could be taken for the reply to the next request.
                if response is not None or found[0].should_close:
                    self._is_spent = True
                # A proxy may send interim replies, such as "100 Continue".
                if response is None and found[0].code >= 200:
                    response, head_at = found, time.monotonic()
                    check_encoding(found[0].headers)
            if response is not None:
                # If Ctrl-C interrupts the parser in the body, aiohttp stores the KeyboardInterrupt here like any other
                # error (aiohttp 3.14, _http_parser.pyx, `cb_on_body`).
                if error := response[1].exception():
                    raise error
                post.received += len(data)
        message, content = response
        reply = http_reply(post.node, message.code, message.headers, content.read_nowait())
        reply.seconds = time.monotonic() - head_at
        return reply

    def _receive(self, poll: Any, on_late: Callable[[], bool]) -> bytes:
        while not self._is_closed:
            if (now := time.monotonic()) >= self.late_at:
                if on_late():
                    raise aiohttp.ClientConnectionError("the call has ended without this reply")
                self.late_at = now + LATE
            poll.poll(1000 * (self.late_at - now))
            try:
                return self.socket.recv(READ_SIZE)
            except _NOT_READY:
                continue
        raise aiohttp.ServerDisconnectedError

    def leave(self, post: LentPost) -> None:
        """Note that the thread of this request no longer uses the socket."""
        if self._user is post:
            self._user = None
        self._close_if_unused()

    def _close_if_unused(self) -> None:
        if self._is_closed and self._user is None:
            self.socket.close()
            _open.discard(self.socket)

    def close(self) -> None:
        """Close it, or wake the sending thread to do so. Its file descriptor must not be reused under that thread."""
        # `SSLSocket.shutdown` also turns off the encryption (CPython 3.11, Lib/ssl.py). A thread that is about to send
        # would then send its request in plain text, so call the method of the base class. That need not be
        # `socket.socket`, which gevent can replace at any time.
        methods = [vars(base)["shutdown"] for base in type(self.socket).__mro__ if "shutdown" in vars(base)]
        with suppress(OSError):
            methods[-1](self.socket, socket.SHUT_RD)
        self._is_closed = True
        self._close_if_unused()


class LentPost(Post):
    """A request that a thread sends on a lent connection. The loop can wait for it as for any other.

    Attributes:
        outcome: what `LentConnection.send` has returned or raised.
    """

    def __init__(self, node: str, path: str, connection: LentConnection) -> None:
        super().__init__(node, path, b"", REQUEST_TIMEOUT)
        self.peer, self.connected_at = connection.peer, connection.opened_at
        self.outcome: HttpReply | Exception | None = None
        self._lent = connection
        self._ended: asyncio.Event | None = None

    @property
    def ended(self) -> asyncio.Event:
        """Set this on the loop when the thread has an outcome, or cannot wait for one."""
        self._ended = self._ended or asyncio.Event()
        return self._ended

    def _unsent(self) -> int | None:
        return queued_bytes(self._lent.socket)

    async def reply(self, endpoint: Endpoint) -> HttpReply:
        # Do not wait for a thread that is blocked. Its signal handler may be waiting for a call behind this one.
        late_at = None
        while not self.ended.is_set() and late_at != self._lent.late_at:
            late_at = self._lent.late_at
            with suppress(TimeoutError):
                async with asyncio.timeout(BLOCKED):
                    await self.ended.wait()
        outcome = self.outcome
        if isinstance(outcome, HttpReply):
            self._reply = outcome
            return outcome
        if isinstance(outcome, aiohttp.ClientError | OSError):
            raise outcome
        if isinstance(outcome, aiohttp.http.HttpProcessingError):
            raise invalid_http(outcome)
        raise aiohttp.ClientConnectionError(repr(outcome) if outcome else "the calling thread was interrupted")


async def borrow(endpoint: Endpoint) -> LentConnection | None:
    """Take a connection out of aiohttp's pool. Return None if a thread could not use it. Raises aiohttp's errors."""
    connector, url = endpoint.connector, endpoint.request.url
    connection = await connector.connect(endpoint.request, [], REQUEST_TIMEOUT)
    if context := connection.transport and connection.transport.get_extra_info("sslcontext"):
        connection.release()
        # An SSL context from outside the standard library, such as truststore's, checks the certificate in a way that
        # needs a blocking handshake. That would block the event loop.
        if type(context).__module__ != "ssl":
            return None
        # asyncio keeps the state of TLS to itself. So the thread gets a plain connection with a handshake of its own.
        plain = aiohttp.ClientRequest(
            "POST", url.with_scheme("http").with_port(url.port), loop=asyncio.get_running_loop()
        )
        connection = await connector.connect(plain, [], REQUEST_TIMEOUT)
    try:
        transport = connection.transport
        if transport is None or (shared := transport.get_extra_info("socket")) is None:
            return None
        peer, opened_at, sock = peer_of(transport), connector.opened_at[connection.protocol], shared.dup()
    finally:
        connection.close()
    try:
        sock.setblocking(False)
        if context:
            name = str(url.raw_host).rstrip(".")
            sock = context.wrap_socket(sock, server_hostname=name, do_handshake_on_connect=False)
            await _shake_hands(sock)
        return LentConnection(endpoint, sock, peer, opened_at)
    except BaseException:
        sock.close()
        raise


async def _shake_hands(sock: ssl.SSLSocket) -> None:
    loop, readable = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(sock.fileno(), readable.set)
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT):
            while True:
                with suppress(ssl.SSLWantReadError):
                    return sock.do_handshake()
                readable.clear()
                await readable.wait()
    finally:
        loop.remove_reader(sock.fileno())
