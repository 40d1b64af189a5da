"""The messages between clients and hub: JSON texts, each after its length in 4 bytes.

A client sends

    {"protocol": .., "queue": .., "database": ..}                  once, first
    [lane, number, ..]                                             a request, see `encode_request`
    {"waits": any}                                                 its claims wait; `any`: they take each message
    {"changed": [queue, ..]}                                       it has written to these queues past the hub
    {"status": true}                                               asks for counts, see `read_status`

and the hub answers

    {"welcome": true}               the client may send requests
    {"refused": text}               it may not, and the hub closes the connection
    [lane, number, ..]              the reply, see `encode_reply`
    [lane, number]                  this request was not applied here and will not be: ask the database
    [lane, number, null]            a copy may still be applied: ask the database
    {"clients": .., ..}             the counts, and the hub closes the connection
    {"wake": true}                  there may be a message for the waiting claims
    {}                              the hub works on the request; sent every `HEARTBEAT` seconds
"""

from typing import Any

from ... import __version__
from ..._core import load_reply

# Any release may change these messages, so a hub serves only the clients of its own.
PROTOCOL: str = __version__
HEARTBEAT = 0.25
# Requests above this size gain nothing from a hub.
MAX_REQUEST = 64 << 10
# The length of a message takes this many bytes.
HEAD = 4
BUFFER_SIZE = 8 << 10


def frame(body: bytes) -> bytes:
    """Return a message with its length."""
    return len(body).to_bytes(HEAD, "big") + body


class FrameReader:
    """Splits the bytes of a connection into messages.

    It has a buffer of its own, because asyncio otherwise maps 256 KiB of new memory for each read.
    """

    def __init__(self, limit: int | None = None) -> None:
        self._limit = limit
        self._buffer = bytearray(BUFFER_SIZE)
        self._used = 0

    def free_space(self) -> memoryview:
        """Return the memory for the next bytes."""
        if self._used == len(self._buffer):
            self._buffer = self._buffer + bytes(self._used)
        return memoryview(self._buffer)[self._used :]

    def read(self, count: int) -> list[Any]:
        """Return the messages that are complete with the next `count` bytes.

        Raises:
            ValueError: a message is too long, or is not JSON.
        """
        buffer = self._buffer
        self._used += count
        found, start = [], 0
        while self._used >= start + HEAD:
            end = start + HEAD + int.from_bytes(buffer[start : start + HEAD], "big")
            if self._limit is not None and end - start > self._limit:
                raise ValueError(f"a message has more than {self._limit} bytes")
            if self._used < end:
                break
            found.append(load_reply(buffer[start + HEAD : end]))
            start = end
        if start:
            self._used -= start
            buffer[: self._used] = buffer[start : start + self._used]
            if not self._used and len(buffer) > BUFFER_SIZE:
                self._buffer = bytearray(BUFFER_SIZE)
        return found
