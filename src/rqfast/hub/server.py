"""The process of the hub."""

import asyncio
import logging
from collections.abc import Callable
from dataclasses import asdict
from typing import Any

from ..backends.base import Backend
from ..backends.hub.frames import HEARTBEAT, PROTOCOL
from ..errors import ConfigError
from ..texts.text import describe_queue
from .connection import ClientConnection
from .merger import Counts, Merger
from .socket import listen

log: logging.Logger = logging.getLogger("rqfast")

MAX_CLIENTS = 1000
MAX_QUEUES = 1000


class Hub:
    """Listens on a socket and merges the requests of its clients, for all queues of one database.

    Args:
        path: the socket. Its folder must be private.
        open_backend: returns the backend of a queue, not yet open.
        group: a group whose members may connect.
    """

    def __init__(self, path: str, open_backend: Callable[[str | None], Backend], group: str | None = None) -> None:
        self.path = path
        self.group = group
        self._open_backend = open_backend
        self._mergers: dict[str | None, asyncio.Task[Merger]] = {}
        self._clients: set[ClientConnection] = set()
        self._server: asyncio.Server | None = None
        self._beating: asyncio.Task[None] | None = None
        self._counts = Counts()

    async def start(self) -> None:
        """Listen.

        Raises:
            ConfigError: the path cannot be used.
        """
        listener = listen(self.path, self.group)
        self._server = await asyncio.get_running_loop().create_unix_server(
            lambda: ClientConnection(self), sock=listener
        )
        self._beating = asyncio.create_task(self._beat(), name="rqfast: hub's heartbeat")

    async def close(self) -> None:
        """Stop listening, answer the requests in flight, and close all connections.

        Clients whose requests are still waiting ask the database.
        """
        if self._server is not None:
            self._server.close()
        for opening in list(self._mergers.values()):
            if not opening.done():
                opening.cancel()
            elif not opening.cancelled() and opening.exception() is None:
                await opening.result().close()
        if self._beating is not None:
            self._beating.cancel()
        for client in list(self._clients):
            client.close()

    def status(self) -> dict[str, int]:
        """Return the number of clients and queues, and `Counts`."""
        return {
            "clients": sum(client.is_welcome for client in self._clients),
            "queues": len(self._mergers),
            **asdict(self._counts),
        }

    def add(self, client: ClientConnection) -> bool:
        """Add a client, or return False if there are too many. With a group, no user can take all places."""
        of_user = sum(other.user == client.user for other in self._clients)
        if len(self._clients) >= MAX_CLIENTS or (self.group is not None and of_user >= MAX_CLIENTS // 2):
            return False
        self._clients.add(client)
        return True

    def remove(self, client: ClientConnection) -> None:
        self._clients.discard(client)

    def wake(self, queue: str | None) -> None:
        """Wake a waiting client of a queue. If its claim leaves messages, that wakes the next one."""
        opening = self._mergers.get(queue)
        if opening is not None and opening.done() and not opening.cancelled() and opening.exception() is None:
            opening.result().wake(1)

    async def merger(self, hello: dict[str, Any], client: ClientConnection) -> Merger:
        """Return the merger of a client's queue.

        Raises:
            RqfastError: the client has another version or another database, or the queue cannot be opened.
        """
        if hello["protocol"] != PROTOCOL:
            raise ConfigError("the hub and this process have different versions of rqfast; restart the older one")
        queue = hello["queue"]
        if queue not in self._mergers and len(self._mergers) >= MAX_QUEUES:
            raise ConfigError("it serves too many queues")
        opening = self._mergers.get(queue)
        if opening is None:
            opening = self._mergers[queue] = asyncio.create_task(self._open(queue))
            opening.add_done_callback(lambda opening: self._forget_failed(queue, opening))
        # A client that leaves must not cancel the opening for the others.
        merger = await asyncio.shield(opening)
        if merger.backend.database_id != hello["database"]:
            raise ConfigError("it serves another database; check RQFAST_HUB and the URL of this process")
        merger.welcome(client, bool(hello.get("keep_log")))
        return merger

    async def _open(self, queue: str | None) -> Merger:
        backend = self._open_backend(queue)
        try:
            await backend.open()
        except BaseException:
            await backend.close()
            raise
        log.info("the hub serves %s", describe_queue(queue))
        return Merger(backend, self._counts)

    def _forget_failed(self, queue: str | None, opening: asyncio.Task[Merger]) -> None:
        """Remove a queue that could not be opened. The next client tries again."""
        if opening.cancelled() or opening.exception() is not None:
            del self._mergers[queue]

    async def _beat(self) -> None:
        while True:
            await asyncio.sleep(HEARTBEAT)
            for client in list(self._clients):
                client.beat()
            for queue, opening in list(self._mergers.items()):
                if opening.done() and opening.exception() is None and opening.result().is_unused:
                    del self._mergers[queue]
                    await opening.result().close()
