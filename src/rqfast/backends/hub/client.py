"""A client's side of the hub, which merges the requests of all processes on a machine.

The client keeps its lanes and numbers. If the hub does not answer, the client sends the same number to the database.
So a request takes effect once, whatever happens to the hub.
"""

import asyncio
import contextlib
import logging
import random
import socket
import sys
from typing import Any

from ..._core import Batch, Request, StatementTexts, hub_takes_claims
from ...call_future import cancel_tasks, start_background_task
from ...sql import Statements
from ..other_queues import other_queues
from .connection import Answer, HubConnection
from .frames import MAX_REQUEST, PROTOCOL, FrameReader, frame

log: logging.Logger = logging.getLogger("rqfast")

CONNECT_TIMEOUT = 1.0
MAX_ROWS = 256


class HubClient:
    """Sends requests through the hub at `path`, as long as it answers. Belongs to one event loop.

    Attributes:
        texts: makes requests in the form that a hub takes.
    """

    def __init__(self, path: str | None, queue: str | None, statements: Statements, trim_log: bool = True) -> None:
        self.path = path
        self._trim_log = trim_log
        self._queue = queue
        self.texts: StatementTexts = StatementTexts(statements.queue, False)
        self._connection: HubConnection | None = None
        self._connecting: asyncio.Task[None] | None = None
        self._complaint = ""

    async def open(self, database: str) -> None:
        """Connect. If no hub answers, return soon and keep trying. A hub refuses clients of another `database`."""
        if self.path is None:
            return
        hello: dict[str, object] = {"protocol": PROTOCOL, "queue": self._queue, "database": database}
        hello |= {} if self._trim_log else {"keep_log": True}
        tried = asyncio.Event()
        self._connecting = start_background_task(self._stay_connected(self.path, hello, tried), "rqfast: hub")
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CONNECT_TIMEOUT):
                await tried.wait()

    async def close(self) -> None:
        if self._connecting is not None:
            await cancel_tasks(self._connecting)
            # The loop closes the socket in its next iteration.
            await asyncio.sleep(0)

    def close_soon(self) -> None:
        """Close the connection without waiting. This works in any thread."""
        if self._connecting is not None:
            with contextlib.suppress(RuntimeError):  # The loop is closed.
                self._connecting.get_loop().call_soon_threadsafe(self._connecting.cancel)

    def takes(self, batch: Batch) -> bool:
        """Return whether to send a batch through the hub. A large one gains nothing from it."""
        return (
            self._connection is not None
            and self._connection.takes_requests
            and not batch.exclusive
            and batch.admin is None
            and batch.rows <= MAX_ROWS
            and batch.size <= MAX_REQUEST
            and hub_takes_claims(batch)
        )

    async def send(self, request: Request) -> Answer:
        return (None, False) if self._connection is None else await self._connection.send(request)

    def stop_waiting(self, lane: str) -> None:
        """End the open request of a lane without a reply."""
        if self._connection is not None:
            self._connection.stop_waiting(lane)

    def wake_on_work(self, wakes: asyncio.Event, takes_any: bool) -> None:
        """Set `wakes` when another process publishes. `takes_any` means messages of each group and priority."""
        if self._connection is not None:
            self._connection.wake_on_work(wakes, takes_any)

    def report_commit(self, batch: Batch) -> None:
        """Report the changes of a batch that the hub could not see, so that it wakes other processes."""
        if self._connection is None:
            return
        queues = other_queues(batch)
        if not batch.claims_only and not self.takes(batch):
            queues.add(self._queue)
        if queues:
            self._connection.report_changes(list(queues))

    async def _stay_connected(self, path: str, hello: dict[str, Any], tried: asyncio.Event) -> None:
        loop = asyncio.get_running_loop()
        while True:
            connection = None
            try:
                _, connection = await loop.create_unix_connection(lambda: HubConnection(hello, path), path)
                first: list[asyncio.Future[Any]] = [connection.is_welcome, connection.closed]
                await asyncio.wait(first, return_when=asyncio.FIRST_COMPLETED)
                if connection.is_welcome.done():
                    self._connection = connection
                    if self._complaint:
                        log.info("the hub at %s answers again", path)
                        self._complaint = ""
                tried.set()
                # Not `await connection.closed`: if this task is cancelled, the connection must still be closed.
                await asyncio.wait([connection.closed])
                self._complain(connection.closed.result())
            except OSError as error:
                self._complain(f"cannot be reached ({error.strerror or error})")
            finally:
                self._connection = None
                # After its loop was closed, the garbage collector ends this task and closes the socket.
                if connection is not None and not loop.is_closed():
                    connection.leave("")
            tried.set()
            # Clients must not all connect at the same moment.
            await asyncio.sleep(random.uniform(0.5, 1.5))

    def _complain(self, text: str) -> None:
        """Log why there is no hub, once until it answers again."""
        if not self._complaint:
            self._complaint = text
            log.warning("the hub at %s %s; this process talks to the database itself", self.path, text)


def read_status(path: str, timeout: float = 1.0) -> dict[str, int]:
    """Return how many clients and queues a hub has, and its `Counts`.

    Args:
        path: the hub's socket.
        timeout: the maximum pause, in seconds.

    Raises:
        OSError: the hub does not answer.
    """
    if sys.platform == "win32":
        raise NotImplementedError
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        connection.settimeout(timeout)
        connection.connect(path)
        connection.sendall(frame(b'{"status":true}'))
        reader = FrameReader()
        while count := connection.recv_into(reader.free_space()):
            for message in reader.read(count):
                return dict(message)
    raise ConnectionError("the hub closed the connection")
