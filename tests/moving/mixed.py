"""A queue that rqfast takes over, and the clients of harel or of its older form that use it."""

import asyncio
import json
import sqlite3
import time
from typing import Any

import httpx
import pytest

from bench import reference
from rqfast.arguments.database_url import parse_database_url
from rqfast.maintenance.schema_admin import AdminConnection, with_admin_connection
from rqfast.migrations.upgrade import Upgrade
from tests.support.backends import BEHIND_HUB
from tests.support.command import call
from tests.support.legacy_tables import take_over
from tests.support.plain import first_node, open_plain
from tests.support.views import BlockingView, QueueUnderTest, run_async

HAREL, OLDER_FORM = KINDS = ("harel", "older form")
# What both raise for an error of SQLite, on a node and in a file.
REFUSED = (RuntimeError, sqlite3.DatabaseError)
NOT_ON_HUBS = pytest.mark.not_on("hub on file", "hub on node", reason="a hub has no part in creating or moving tables")


def number_of(raw):
    """Return the number in an event. Tests publish it bare with rqfast."""
    event = json.loads(raw)
    return event if isinstance(event, int) else int(event.get("kind") or event["number"])


class OlderFormInFile(reference.RqliteTransport):
    """Runs the statements of the older form in a file, each in its own transaction."""

    def __init__(self, path, clock):
        self._session = sqlite3.connect(path, timeout=60, isolation_level=None, check_same_thread=False)
        self._session.execute("PRAGMA journal_mode=WAL")
        self._clock = clock
        self._execute(reference.statements.TABLES)

    def _execute(self, batch, path=""):
        return [{"rows_affected": self._session.execute(text, values).rowcount} for text, *values in batch]

    def _query(self, statement):
        return self._session.execute(statement[0], statement[1:]).fetchall()


class Old:
    """A client of harel or of the older form, whose events are numbers."""

    def __init__(self, transport, event):
        self._transport, self._event = transport, event

    def publish(self, group, number, priority=0):
        self._transport.publish(group, self._event(number), priority)

    def claim(self, visibility=60.0):
        return self._transport.claim("old", visibility)

    def __getattr__(self, name):
        return getattr(self._transport, name)


class MixedQueue(QueueUnderTest):
    """A database of its own. The clients of rqfast and the old ones are both sync, or both async."""

    def __init__(self, engine, colour, database, kind=OLDER_FORM):
        super().__init__(BEHIND_HUB.get(engine, engine), colour, database, "prefix:harel" if kind == HAREL else None)
        self.kind, self.in_file = kind, self.engine == "embedded"
        self._old = []
        if kind == HAREL:
            pytest.importorskip("harel", reason="harel is not installed: pip install '.[harel]'")

    def open_old(self, clock=time.time):
        """Start an old program. Like each start, this creates the tables that are missing."""
        if self.kind == HAREL:
            from harel import Event

            old = Old(self._open_harel(clock), lambda number: Event(kind=str(number)))
        elif self.in_file:
            old = Old(OlderFormInFile(self.database.path, clock), reference.Event)
        else:
            old = Old(open_plain(self.url, self.colour, clock), reference.Event)
        self._old.append(old)
        return old

    def _open_harel(self, clock) -> Any:
        from harel.engine.aio_transport import AsyncRqliteTransport, AsyncSqliteTransport
        from harel.engine.transport import RqliteTransport, SqliteTransport

        node = first_node(self.url)
        if self.colour == "sync":
            return SqliteTransport(self.database.path, clock) if self.in_file else RqliteTransport(node, 60, clock)

        async def connect():
            if self.in_file:
                return await AsyncSqliteTransport.create(str(self.database.path), clock)
            await (await AsyncRqliteTransport.from_url(node, connect_retries=1)).close()
            return AsyncRqliteTransport(httpx.AsyncClient(trust_env=False), node, 60, clock)

        return BlockingView(run_async(connect(), "harel's transport"))

    def take_over(self, **options):
        """Do what the guide says, and return the first client of rqfast."""
        take_over(self, self.queue)
        return self.open(decode=number_of, **options)

    def upgrade_with_stops(self, after_each_transaction):
        async def upgrade(database):
            async def write(statements):
                await database.write(statements)
                after_each_transaction()

            await Upgrade(AdminConnection(database.read, write), self.queue).run(print)

        asyncio.run(with_admin_connection(parse_database_url(self.url), upgrade, 60))

    def command(self, *arguments):
        """Run `rqfast` on this queue."""
        return call(*arguments, "--url", self.url, *(("--queue", self.queue) if self.queue else ()))

    def objects_of_harel(self):
        """Return the names of harel's tables and of the triggers on them."""
        tables = "'messages','groups','harel_transport_messages','harel_transport_groups'"
        query = f"SELECT name FROM sqlite_master WHERE type IN ('table','trigger') AND tbl_name IN ({tables})"
        return sorted(name for (name,) in self.sql(query))

    def close(self):
        for old in self._old:
            old.close()
        super().close()
