"""The queues that the page may show, and those that it keeps open."""

import asyncio
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from threading import Lock

from starlette.exceptions import HTTPException

from ..arguments.database_url import DatabaseUrl
from ..maintenance.schema_admin import AdminConnection, with_admin_connection
from ..sql import Statements
from ..texts.text import describe_queue
from .connection import Connection
from .data import QueueData
from .shared_reads import Reading, SharedReads

# How many queues stay open. Those that nobody has looked at for the longest time are closed first.
MAX_OPEN = 8


class Queues:
    """Opens the queues of a database. The name of the default queue is "".

    Args:
        home: The queue that the page was started for.
        shows_all: Whether the page may show the others too.
    """

    def __init__(self, where: DatabaseUrl, home: str, shows_all: bool) -> None:
        self.home = home
        self.shows_all = shows_all
        self._where = where
        self._reads = SharedReads()
        self._opening = Statements(None).opening
        self._open: dict[str, QueueData] = {}
        self._users = Counter[str]()
        self._lock = Lock()

    def names(self) -> list[str]:
        """Return the names of the queues that the user can switch to, as far as they are known."""
        return (self._listed().value or []) if self.shows_all else []

    def _listed(self) -> Reading[list[str]]:
        return self._reads.get("names", lambda: asyncio.run(with_admin_connection(self._where, self._read_names)))

    async def _read_names(self, database: AdminConnection) -> list[str]:
        if not (await database.read([self._opening["registry_there"]]))[0][0]:
            return []
        return [row[0] for row in await database.read([self._opening["registry_read"]])]

    @contextmanager
    def use(self, name: str) -> Iterator[QueueData]:
        """Keep a queue open for one request."""
        if name != self.home:
            self._check(name)
        with self._lock:
            data = self._open.pop(name, None) or QueueData(Connection(self._where, name or None))
            self._open[name] = data
            self._users[name] += 1
        try:
            yield data
        finally:
            with self._lock:
                self._users -= Counter([name])
                unused = [one for one in self._open if one not in self._users]
                surplus = [self._open.pop(one) for one in unused[: max(0, len(self._open) - MAX_OPEN)]]
            for one in surplus:
                one.connection.close()

    def _check(self, name: str) -> None:
        if not self.shows_all:
            raise HTTPException(404, f"This page shows only {describe_queue(self.home)}.")
        listed = self._listed()
        if listed.value is None:
            raise HTTPException(503, listed.error or "The database has not listed its queues yet. Try again.")
        if name not in listed.value:
            raise HTTPException(404, f"This database does not have {describe_queue(name)}.")

    def close(self) -> None:
        with self._lock:
            opened, self._open = self._open, {}
        for data in opened.values():
            data.connection.close()
        self._reads.close()
