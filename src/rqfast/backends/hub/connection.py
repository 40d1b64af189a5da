"""One connection to a hub."""

import asyncio
import math
from typing import Any, cast

import orjson

from ..._core import Reply, Request, decode_reply_of_hub, encode_request
from .address import is_trusted
from .frames import MAX_REQUEST, FrameReader, frame

# Seconds without a message from the hub until a client with an open request leaves it.
MAX_SILENCE = 1.0
# After a hub refused a request, the client sends the next ones itself for some seconds. They may fail too.
PAUSE_AFTER_REFUSAL = 1.0

# The reply, and whether the hub may still apply the request. Without a reply, ask the database.
Answer = tuple[Reply | None, bool]


class HubConnection(asyncio.BufferedProtocol):
    """Sends requests to a hub and receives the answers.

    Args:
        hello: introduces the client.
        path: the hub's socket.

    Attributes:
        is_welcome: done once the hub accepts requests.
        closed: done when the connection has ended. The result says why.
    """

    def __init__(self, hello: dict[str, Any], path: str) -> None:
        self._hello = hello
        self._path = path
        self._loop = asyncio.get_running_loop()
        self.is_welcome: asyncio.Future[None] = self._loop.create_future()
        self.closed: asyncio.Future[str] = self._loop.create_future()
        self._reader = FrameReader()
        self._open: dict[str, tuple[int, asyncio.Future[Answer]]] = {}
        self._last_message = -math.inf
        self._watch: asyncio.TimerHandle | None = None
        self._direct_until = -math.inf
        self._wakes: asyncio.Event | None = None

    @property
    def takes_requests(self) -> bool:
        """Whether to send the next request through this hub."""
        return not self.closed.done() and self._loop.time() >= self._direct_until

    async def send(self, request: Request) -> Answer:
        try:
            body = encode_request(request)
        except TypeError:
            # Bytes have no JSON form.
            return None, False
        if len(body) > MAX_REQUEST or self.closed.done():
            return None, False
        answer: asyncio.Future[Answer] = self._loop.create_future()
        self._open[request.lane] = request.number, answer
        self._transport.write(frame(body))
        if self._watch is None:
            self._last_message = self._loop.time()
            self._watch = self._loop.call_later(MAX_SILENCE / 4, self._check_silence)
        return await answer

    def stop_waiting(self, lane: str) -> None:
        """End the open request of a lane without a reply."""
        _, answer = self._open.pop(lane, (0, None))
        if answer is not None and not answer.done():
            answer.set_result((None, True))

    def wake_on_work(self, wakes: asyncio.Event, takes_any: bool) -> None:
        """See `HubClient`."""
        if not self.closed.done():
            self._wakes = wakes
            self._write({"waits": takes_any})

    def report_changes(self, queues: list[str | None]) -> None:
        """Let the hub wake the claims that wait for these queues."""
        # A hub that hangs must not fill the memory of its clients.
        if not self.closed.done() and not self._transport.get_write_buffer_size():
            self._write({"changed": queues})

    def leave(self, reason: str) -> None:
        """Close the connection. Let the database answer the open requests."""
        if not self.closed.done():
            self.closed.set_result(reason)
            self._transport.abort()
        for lane in list(self._open):
            self.stop_waiting(lane)

    def _write(self, message: dict[str, Any]) -> None:
        self._transport.write(frame(orjson.dumps(message)))

    def _check_silence(self) -> None:
        """Leave a hub that does not answer. One timer serves all requests."""
        self._watch = None
        if not self._open:
            return
        if self._loop.time() - self._last_message > MAX_SILENCE:
            self.leave(f"did not answer for {MAX_SILENCE:g} s")
        else:
            self._watch = self._loop.call_later(MAX_SILENCE / 4, self._check_silence)

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Introduce this client, unless another user could have put the hub there."""
        # The transports of uvloop are no subclasses of asyncio's.
        self._transport = cast(asyncio.Transport, transport)
        if is_trusted(transport.get_extra_info("socket"), self._path):
            self._write(self._hello)
        else:
            self.leave("belongs to another user, and others can write to a folder above it")

    def connection_lost(self, exc: Exception | None) -> None:
        self.leave("closed the connection")

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._reader.free_space()

    def buffer_updated(self, nbytes: int) -> None:
        self._last_message = self._loop.time()
        try:
            for message in self._reader.read(nbytes):
                if type(message) is list:
                    self._answer(message[0], message[1], message[2:])
                elif message:
                    self._control(message)
        except (ValueError, TypeError, LookupError) as error:
            self.leave(f"sent something that is no answer ({error})")

    def _answer(self, lane: str, number: int, result: list[Any]) -> None:
        wanted, answer = self._open.get(lane, (0, None))
        if answer is None or wanted != number:
            return
        del self._open[lane]
        if answer.done():
            return
        if len(result) > 1:
            answer.set_result((decode_reply_of_hub(result), False))
        else:
            self._direct_until = self._loop.time() + PAUSE_AFTER_REFUSAL
            answer.set_result((None, bool(result)))

    def _control(self, message: dict[str, Any]) -> None:
        if "wake" in message and self._wakes is not None:
            self._wakes.set()
            self._wakes = None
        elif "welcome" in message and not self.is_welcome.done():
            self.is_welcome.set_result(None)
        elif "refused" in message:
            self.leave(f"refused this process: {message['refused']}")
