"""Sends POST requests over the connections of aiohttp's pool, alone or one behind another.

aiohttp connects, keeps connections alive and parses the replies. But `ClientSession.post` builds the URL, the headers
and several objects again for each request, which is a large part of a lone call. Here the head is built only once.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING

import aiohttp
from aiohttp.connector import Connection
from yarl import URL

from .connector import Connector, peer_of
from .replies import HttpReply
from .send_queue import abort, unsent_bytes

if TYPE_CHECKING:
    from aiohttp.http import RawResponseMessage

# A transfer counts as progress only after this many bytes. Otherwise, a connection that only trickles would keep the
# client from sending a faster copy of the request.
MIN_PROGRESS = 1000


def check_encoding(headers: Mapping[str, str]) -> None:
    """Refuse a compressed reply, because a small one could unpack to gigabytes."""
    encoding = headers.get("Content-Encoding", "identity")
    if encoding != "identity":
        raise aiohttp.ClientPayloadError(
            f"the reply is compressed ({encoding}), which rqlite never does; check your proxy"
        )


def invalid_http(error: aiohttp.http.HttpProcessingError) -> aiohttp.ClientPayloadError:
    return aiohttp.ClientPayloadError(f"the reply is not valid HTTP: {error.message!r}")


def http_reply(node: str, status: int, headers: Mapping[str, str], body: bytes) -> HttpReply:
    # rqlite sends its version with every reply, even with errors, so a reply without it comes from another server
    # (rqlite v10.2.7, http/service.go, `Service.addBuildVersion`).
    return HttpReply(status, headers.get("Location", ""), body, node, "X-Rqlite-Version" in headers)


class Endpoint:
    """A path on a node, with the head of its requests."""

    def __init__(self, session: aiohttp.ClientSession, node: str, path: str) -> None:
        try:
            url = URL(node + path)
        except ValueError as error:
            raise aiohttp.InvalidURL(node) from error
        if not isinstance(session.connector, Connector):
            raise aiohttp.ClientConnectionError("the session is closed")
        self.connector = session.connector
        self.request = aiohttp.ClientRequest("POST", url, headers=session.headers, loop=asyncio.get_running_loop())
        headers = (f"{name}: {value}" for name, value in self.request.headers.items() if name != "Content-Length")
        self.head = "\r\n".join([f"POST {url.raw_path_qs} HTTP/1.1", *headers]).encode()

    def encode(self, body: bytes) -> bytes:
        return b"%b\r\nContent-Length: %d\r\n\r\n%b" % (self.head, len(body), body)


class Post:
    """One request, which must be closed. If `reply` is cancelled, it stays open and the next call continues.

    Attributes:
        behind: a request whose connection it uses, if that is still open.
        on_written: gets the request just before its first byte is written. It can raise to prevent that.
        peer: the IP address to which it was written, or None if no byte was.
        connected_at: the monotonic time at which its connection was opened.
        size: the bytes of its body.
        received: the bytes of the reply's body so far.
        is_piped: it was written before the reply to another request had come.
    """

    def __init__(self, node: str, path: str, body: bytes, timeout: aiohttp.ClientTimeout) -> None:
        self.node = node
        self.path = path
        self.behind: Post | None = None
        self.on_written: Callable[[Post], None] | None = None
        self.is_piped: bool = False
        self.peer: str | None = None
        self.connected_at: float = math.inf
        self.size: int = len(body)
        self.received: int = 0
        # The counts of received and of unsent bytes when `has_moved` last saw progress.
        self._mark: tuple[int, int] | None = None
        self._head_at = math.inf
        self._body = body
        self._timeout = timeout
        self._connection: Connection | None = None
        # `_next` is the request that is pipelined behind this one. It waits for its `_turn`, which `close` sets, before
        # it reads from the shared connection.
        self._next: Post | None = None
        self._turn: asyncio.Event | None = None
        self._response: tuple[RawResponseMessage, aiohttp.StreamReader] | None = None
        self._pieces: list[bytes] = []
        self._reply: HttpReply | None = None

    @property
    def is_answered(self) -> bool:
        return self._reply is not None

    def has_moved(self) -> bool:
        """Return whether the request or its reply has made progress since this last returned True."""
        if (unsent := self._unsent()) is None:
            return False
        self._mark = self._mark or (0, unsent)
        # With TLS, asyncio does not count the buffer of the underlying transport (CPython 3.11,
        # Lib/asyncio/sslproto.py, `SSLProtocol._get_write_buffer_size`). So `unsent` rises when the system takes bytes
        # from that buffer, and a change in either direction is progress.
        if self.received - self._mark[0] + abs(unsent - self._mark[1]) < MIN_PROGRESS:
            return False
        self._mark = self.received, unsent
        return True

    def _unsent(self) -> int | None:
        transport = None if self._connection is None else self._connection.transport
        return None if transport is None or transport.is_closing() else unsent_bytes(transport)

    async def reply(self, endpoint: Endpoint) -> HttpReply:
        """Send the request unless that was done, and return the reply. Raises aiohttp's errors."""
        if self._reply is not None:
            return self._reply
        if self._connection is None:
            try:
                self._connection = self._join() or await endpoint.connector.connect(endpoint.request, [], self._timeout)
            except TimeoutError as error:
                raise aiohttp.ConnectionTimeoutError(f"Connection timeout to host {self.node}") from error
            self._write(self._connection, endpoint)
        if self._turn is not None:
            await self._turn.wait()
        message = await self._read(self._connection)
        if self.is_piped and message.code != 200:
            # A proxy that cannot handle pipelining may have mangled the request, so its error status proves nothing.
            # Count the reply as lost. A copy on its own connection gets the true answer.
            raise aiohttp.ClientPayloadError(f"HTTP {message.code} for a pipelined request")
        self._reply = http_reply(self.node, message.code, message.headers, b"".join(self._pieces))
        self._reply.seconds = time.monotonic() - self._head_at
        self.close()
        return self._reply

    async def _read(self, connection: Connection) -> RawResponseMessage:
        """Read the rest of the reply, and return its head."""
        protocol = connection.protocol
        if protocol is None:
            raise aiohttp.ServerDisconnectedError
        try:
            # A proxy may send interim replies, such as "100 Continue".
            while self._response is None or self._response[0].code < 200:
                self._response = await protocol.read()
                self._head_at = time.monotonic()
            message, content = self._response
            check_encoding(message.headers)
            while not content.at_eof():
                self._pieces.append(await content.readany())
                self.received += len(self._pieces[-1])
        except aiohttp.http.HttpProcessingError as error:
            raise invalid_http(error) from error
        except RuntimeError as error:
            # After a garbled chunk, aiohttp closes the connection but does not pass the error to the body's reader,
            # which raises a plain RuntimeError (aiohttp 3.14: `ResponseHandler.data_received` in client_proto.py,
            # `StreamReader._wait` in streams.py).
            if protocol.transport is not None:
                raise
            raise aiohttp.ClientPayloadError("the connection ended inside the body of the reply") from error
        return message

    def _join(self) -> Connection | None:
        """Take the place behind the other request, and return its connection."""
        other, self.behind = self.behind, None
        if other is None or other.node != self.node or other._next is not None:
            return None
        if other._connection is None or other._connection.closed:
            return None
        other._next, self._turn, self.is_piped = self, asyncio.Event(), True
        return other._connection

    def _write(self, connection: Connection, endpoint: Endpoint) -> None:
        protocol, transport = connection.protocol, connection.transport
        if protocol is None or transport is None or transport.is_closing():
            raise aiohttp.ServerDisconnectedError
        if not self.is_piped:
            # `set_response_params` replaces the connection's parser (aiohttp 3.14, client_proto.py). For a pipelined
            # request, that would lose the part of the earlier reply that has arrived.
            protocol.set_response_params(read_until_eof=True, auto_decompress=False)
        # `on_written` notes the time of sending, so call it before the write. The write releases the GIL, and if
        # another thread then keeps it, the measured round trip would be too short.
        if self.on_written is not None:
            self.on_written(self)
        self.peer, self.connected_at = peer_of(transport), endpoint.connector.opened_at.get(protocol, math.inf)
        transport.write(endpoint.encode(self._body))
        self._body = b""

    def close(self) -> None:
        """Pass the connection to the next request or to the pool. Close it if this exchange is incomplete."""
        connection, self._connection = self._connection, None
        if connection is None:
            return
        following, self._next = self._next, None
        if following is not None and following._turn is not None:
            following._turn.set()
            if self._reply is not None and self._response is not None and not self._response[0].should_close:
                return
        transport = connection.transport
        # A node may refuse a large request before it has read all of it. The rest is then still in the write buffer,
        # and the connection must not go back to the pool.
        if transport is not None and not connection.closed:
            if self._reply is not None and following is None and not transport.get_write_buffer_size():
                connection.release()
                return
            abort(transport)
        connection.close()
