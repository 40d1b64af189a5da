"""A user table, and message sources on it."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable
from contextlib import asynccontextmanager
from typing import Any, TypeVar

from rqfast import connect_async
from rqfast.inbox.columns import Column
from rqfast.inbox.row import Row
from rqfast.inbox.table import Address, Inbox
from rqfast.worker.sources.inbox_source import InboxSource
from tests.support.place import Place
from tests.support.views import Database

T = TypeVar("T")

WAIT = 60.0

DDL = (
    "CREATE TABLE {table}(id INTEGER PRIMARY KEY, target TEXT, prio INT, retry_at REAL, attempt INT, "
    "locked_until REAL, token TEXT, payload BLOB, headers TEXT, done REAL)"
)
ROLES: dict[str, Any] = {
    "id": Column("id", generated=True),
    "fifo_group": "target",
    "priority": "prio",
    "retry_at": "retry_at",
    "attempt": "attempt",
    "locked_until": "locked_until",
    "token": "token",
    "payload": "payload",
    "headers": "headers",
}


class Table(Place):
    """A user table."""

    def __init__(self, engine: str, database: Database) -> None:
        super().__init__(engine, database)
        self.name = f"jobs_{self.queue}"
        self._tables = [self.name]

    def make(self, ddl: str = DDL, name: str | None = None, *indexes: str) -> None:
        """Create a table. Statements name it as {table}."""
        table = name or self.name
        self._tables.append(table)
        for statement in (ddl, *indexes):
            self.database.execute(statement.replace("{table}", table), ())

    def box(self, **changes: Any) -> Inbox:
        """An Inbox of the table. A role of None is omitted."""
        return Inbox.describe(self.name, **{name: one for name, one in (ROLES | changes).items() if one is not None})

    def add(self, *groups: str, **values: Any) -> None:
        """Insert a row for each group by plain SQL. The payload is its group and number."""
        for number, group in enumerate(groups, 1):
            row = {"target": group, "payload": f"{group}{number}"} | values
            places = ",".join("?" * len(row))
            self.database.execute(f"INSERT INTO {self.name}({','.join(row)}) VALUES({places})", tuple(row.values()))

    def rows(self, what: str = "*") -> list[tuple[Any, ...]]:
        """The table's rows, by id."""
        return self.database.sql(f"SELECT {what} FROM {self.name} ORDER BY id", ())

    @asynccontextmanager
    async def feed(
        self, source: Inbox | Address | None = None, url: str | None = None, max_poll: float = 0.1, **options: Any
    ) -> AsyncIterator[InboxSource]:
        """A source with its own transport."""
        settings: dict[str, Any] = {"worker_id": "w", "visibility": 30.0} | options
        async with connect_async(url or self.url, max_poll=max_poll, **self.options) as transport:
            yield InboxSource(source or self.box(), transport, **settings)

    def close(self) -> None:
        self.database.drop(self.queue)
        if self.engine != "embedded":
            for table in self._tables:
                self.database.execute(f"DROP TABLE IF EXISTS {table}", ())
        self.database.close()


async def take(feed: InboxSource, limit: int = 1) -> list[Row]:
    """Claim rows. Some must come."""
    return await soon(feed.claim(limit), f"a claim of {limit}")


async def nothing(feed: InboxSource) -> None:
    """A claim that does not wait finds nothing."""
    found = await soon(feed.claim(10, waits=False), "a claim that does not wait")
    assert found == []


async def soon(work: Awaitable[T], what: str) -> T:
    """Await with a timeout."""
    try:
        async with asyncio.timeout(WAIT):
            return await work
    except TimeoutError:
        raise AssertionError(f"{what}: nothing in {WAIT} s") from None
