"""One client's connection to the hub."""

import asyncio
import logging
import time
from typing import TYPE_CHECKING, Any, cast

import orjson

from .._core import Reply, Request, decode_request, encode_reply
from ..backends.hub.address import peer_user
from ..backends.hub.frames import MAX_REQUEST, FrameReader, frame
from ..errors import RqfastError
from ..sql.user_statements import check_for_hub
from .merger import Merger
from .socket import may_connect

if TYPE_CHECKING:
    from .server import Hub

log: logging.Logger = logging.getLogger("rqfast")

# A client has few lanes, and one open request in each.
MAX_OPEN = 16
# After some errors, a client takes a new lane. With more than this, it must connect again.
MAX_LANES = 1000
# Unread answers of one client. It is disconnected above this size.
MAX_UNREAD = 64 << 20
# How long a client may take to introduce itself.
HELLO_SECONDS = 5.0


class ClientConnection(asyncio.BufferedProtocol):
    """Reads the requests of one client and sends the answers."""

    def __init__(self, hub: Hub) -> None:
        self._hub = hub
        self._reader = FrameReader(MAX_REQUEST + 4)
        self._merger: Merger | None = None
        self._opening: asyncio.Task[None] | None = None
        self._open: dict[str, int] = {}
        self._lanes: set[str] = set()
        self._connected_at = time.monotonic()
        self.is_open: bool = False
        self.user: int = -1

    @property
    def is_welcome(self) -> bool:
        return self._merger is not None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Check the user of the other side."""
        # The transports of uvloop are no subclasses of asyncio's.
        self._transport = cast(asyncio.Transport, transport)
        self.user = peer_user(transport.get_extra_info("socket"))
        if not may_connect(self.user, self._hub.group):
            log.warning("the hub refused a process of user %d", self.user)
            self._transport.abort()
        elif not self._hub.add(self):
            self.refuse("it has too many clients")
        else:
            self.is_open = True

    def connection_lost(self, exc: Exception | None) -> None:
        """Drop the waiting requests of this client."""
        self.is_open = False
        self._hub.remove(self)
        if self._opening is not None:
            self._opening.cancel()
        if self._merger is not None:
            self._merger.remove(self)

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._reader.free_space()

    def buffer_updated(self, nbytes: int) -> None:
        """Process the messages of the client. Close the connection if one is not what it should be."""
        if not self.is_open:
            return
        try:
            for message in self._reader.read(nbytes):
                if type(message) is list:
                    self._add(decode_request(message))
                elif "waits" in message and self._merger is not None:
                    self._merger.add_waiting(self, bool(message["waits"]))
                elif "changed" in message and self._merger is not None:
                    for queue in message["changed"]:
                        self._hub.wake(queue)
                elif "status" in message:
                    self._write(orjson.dumps(self._hub.status()))
                    self.close()
                    return
                elif "protocol" in message and self._opening is None:
                    self._opening = asyncio.create_task(self._begin(message))
                else:
                    raise ValueError("an unknown message")
        except (ValueError, TypeError, LookupError, OverflowError, AttributeError) as error:
            # The text could contain events, so log only what kind of error it was.
            log.warning("the hub closed a connection: a client sent a wrong message (%s)", type(error).__name__)
            self.close()

    def _add(self, request: Request) -> None:
        if self._merger is None:
            raise ValueError("a request before the welcome")
        for _, (text, *_) in request.after_claims:
            check_for_hub(text)
        self._open[request.lane] = request.number
        self._lanes.add(request.lane)
        if len(self._open) > MAX_OPEN or len(self._lanes) > MAX_LANES:
            raise ValueError("too many lanes")
        self._merger.add(request, self)

    async def _begin(self, hello: dict[str, Any]) -> None:
        """Accept or refuse the client."""
        try:
            self._merger = await self._hub.merger(hello, self)
        except (RqfastError, OSError) as error:
            self.refuse(str(error))
        except LookupError, TypeError:
            self.refuse("it did not introduce itself correctly")
        else:
            self._write(orjson.dumps({"welcome": True}))

    def refuse(self, reason: str) -> None:
        """Tell the client why it cannot use this hub, and close the connection."""
        self._write(orjson.dumps({"refused": reason}))
        self.close()

    def close(self) -> None:
        """Close the connection after everything was written."""
        self.is_open = False
        self._transport.close()

    def answer(self, request: Request, reply: Reply | None, in_doubt: bool) -> None:
        """Send the answer to a request. None tells the client to ask the database."""
        if self._open.get(request.lane) == request.number:
            del self._open[request.lane]
        self._write(encode_reply(request.lane, request.number, reply, in_doubt))

    def wake(self) -> None:
        """Tell the client that there may be a message for its waiting claims."""
        self._write(b'{"wake":true}')

    def beat(self) -> None:
        """Tell a client with an open request that the hub works on it. Disconnect one that says nothing."""
        if self._open:
            self._write(b"{}")
        elif self._opening is None and time.monotonic() - self._connected_at > HELLO_SECONDS:
            self._transport.abort()

    def _write(self, body: bytes) -> None:
        self._transport.write(frame(body))
        if self._transport.get_write_buffer_size() > MAX_UNREAD:
            log.warning("the hub closed the connection of a client that does not read its answers")
            self.is_open = False
            self._transport.abort()
