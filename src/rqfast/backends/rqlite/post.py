"""Sends one POST request over a connection of aiohttp's pool.

aiohttp connects, keeps connections alive and parses the replies. But `ClientSession.post` builds the URL, the headers
and several objects again for each request, which is a large part of a lone call. Here the head is built only once.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

import aiohttp
from aiohttp.connector import Connection
from aiohttp.http import HttpProcessingError, RawResponseMessage
from yarl import URL

from .replies import HttpReply


def check_encoding(headers: Mapping[str, str]) -> None:
    """Refuse a compressed reply, because a small one could unpack to gigabytes."""
    encoding = headers.get("Content-Encoding", "identity")
    if encoding != "identity":
        raise aiohttp.ClientPayloadError(
            f"the reply is compressed ({encoding}), which rqlite never does; check your proxy"
        )


def http_reply(node: str, status: int, headers: Mapping[str, str], body: bytes) -> HttpReply:
    # rqlite sends its version with every reply, even with errors.
    return HttpReply(status, headers.get("Location", ""), body, node, "X-Rqlite-Version" in headers)


class Endpoint:
    """A path on a node, with the head of its requests."""

    def __init__(self, session: aiohttp.ClientSession, node: str, path: str) -> None:
        try:
            url = URL(node + path)
        except ValueError as error:
            raise aiohttp.InvalidURL(node) from error
        if session.connector is None:
            raise aiohttp.ClientConnectionError("the session is closed")
        self.connector = session.connector
        self.request = aiohttp.ClientRequest("POST", url, headers=session.headers, loop=asyncio.get_running_loop())
        headers = (f"{name}: {value}" for name, value in self.request.headers.items() if name != "Content-Length")
        self.head = "\r\n".join([f"POST {url.raw_path_qs} HTTP/1.1", *headers]).encode()


class Post:
    """One request, which must be closed. If `reply` is cancelled, it stays open and the next call continues."""

    def __init__(self, node: str, path: str, body: bytes, timeout: aiohttp.ClientTimeout) -> None:
        self.node = node
        self.path = path
        self._body = body
        self._timeout = timeout
        self._connection: Connection | None = None
        self._response: tuple[RawResponseMessage, aiohttp.StreamReader] | None = None
        self._pieces: list[bytes] = []
        self._reply: HttpReply | None = None

    async def reply(self, endpoint: Endpoint) -> HttpReply:
        """Send the request unless that was done, and return the reply. Raises aiohttp's errors."""
        if self._reply is not None:
            return self._reply
        if self._connection is None:
            try:
                self._connection = await endpoint.connector.connect(endpoint.request, [], self._timeout)
            except TimeoutError as error:
                raise aiohttp.ConnectionTimeoutError(f"Connection timeout to host {self.node}") from error
            self._write(self._connection, endpoint)
        protocol = self._connection.protocol
        assert protocol is not None
        try:
            # A proxy may send interim replies, such as "100 Continue".
            while self._response is None or self._response[0].code < 200:
                self._response = await protocol.read()
            message, content = self._response
            check_encoding(message.headers)
            while not content.at_eof():
                self._pieces.append(await content.readany())
        except HttpProcessingError as error:
            raise aiohttp.ClientPayloadError(f"the reply is not valid HTTP: {error.message!r}") from error
        self._reply = http_reply(self.node, message.code, message.headers, b"".join(self._pieces))
        self.close()
        return self._reply

    def _write(self, connection: Connection, endpoint: Endpoint) -> None:
        protocol, transport = connection.protocol, connection.transport
        if protocol is None or transport is None or transport.is_closing():
            raise aiohttp.ServerDisconnectedError
        protocol.set_response_params(read_until_eof=True, auto_decompress=False)
        transport.write(b"%b\r\nContent-Length: %d\r\n\r\n%b" % (endpoint.head, len(self._body), self._body))

    def close(self) -> None:
        """Return the connection to the pool, or close it if the request or its reply is incomplete."""
        connection, self._connection = self._connection, None
        if connection is None:
            return
        transport = connection.transport
        # A node may refuse a large request before it has read all of it.
        if transport is not None and not connection.closed:
            if self._reply is not None and not transport.get_write_buffer_size():
                connection.release()
                return
            transport.abort()
        connection.close()
