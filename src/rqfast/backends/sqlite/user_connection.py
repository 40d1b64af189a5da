"""Publishes on a connection of the user, inside the transaction that the user opened.

The statements run in a savepoint, so a failed publish leaves the transaction unchanged. The message becomes visible
when the user commits.
"""

from __future__ import annotations

import os
import sqlite3
import threading
import uuid
from typing import Any

from ..._core import Batch, Batcher, Publish, Reply, ResultSlot
from ...errors import InvalidMessage, Unavailable
from ..locks import NonReentrantLock
from .database import SqliteDatabase
from .errors import is_busy

# An ORM session wraps a pool connection, which wraps the driver's.
MAX_UNWRAP_DEPTH = 6
LOCKED = (
    "locked by another connection; nothing was applied. SQLite does not wait if your transaction has read before, "
    'so begin it with BEGIN IMMEDIATE (in Django: "transaction_mode": "IMMEDIATE")'
)


class HoldOfThread(threading.local):
    """A lock for each thread. Threads do not wait for each other here, but a nested call is refused."""

    def __init__(self) -> None:
        self.hold = NonReentrantLock()


class UserConnectionPublisher:
    """Publishes to one queue through connections of users."""

    def __init__(self, database: SqliteDatabase) -> None:
        self._database = database
        self._lane = f"caller-{uuid.uuid4().hex[:16]}"
        self._of_thread = HoldOfThread()

    def publish(self, call: Publish, given: Any) -> int:
        """Write a message. Return its seq.

        Raises:
            TypeError, InvalidMessage: the connection has another file or no transaction.
            Unavailable: the database is locked.
        """
        db = driver_connection(given)
        return self._of_thread.hold.run(lambda: self._publish(call, db))

    def _publish(self, call: Publish, db: sqlite3.Connection) -> int:
        cursor = db.cursor(sqlite3.Cursor)
        # The user's connection may convert rows and texts.
        cursor.row_factory = None
        text_factory, db.text_factory = db.text_factory, str
        try:
            self._check(db, cursor)
            return self._publish_with(call, db, cursor)
        finally:
            db.text_factory = text_factory
            cursor.close()

    def _publish_with(self, call: Publish, db: sqlite3.Connection, cursor: sqlite3.Cursor) -> int:
        if not db.in_transaction:
            # As in sqlite3, the first write begins a transaction.
            cursor.execute("BEGIN")
        batcher = Batcher(1, 1 << 30)
        call.future = slot = ResultSlot()
        batcher.add(call)
        batch = batcher.next_batch()
        assert batch is not None
        cursor.execute("SAVEPOINT rqfast_publish")
        try:
            reply = self._run(cursor, batch)
            cursor.execute("RELEASE rqfast_publish")
        except BaseException as error:
            if db.in_transaction:
                cursor.execute("ROLLBACK TO rqfast_publish")
                cursor.execute("RELEASE rqfast_publish")
            if isinstance(error, sqlite3.Error) and is_busy(error):
                # The queue's busy_timeout does not apply here.
                raise Unavailable(f"{self._database.path}: {LOCKED}") from error
            if isinstance(error, sqlite3.Error):
                raise self._database.as_error(error, "publish") from error
            raise
        self._database.resolve(batch, reply)
        seq: int = slot.result()
        return seq

    def _run(self, cursor: sqlite3.Cursor, batch: Batch) -> Reply:
        opening, read = self._database.lane_statements(self._lane)
        cursor.execute(opening[0], opening[1:])
        number = cursor.execute(read[0], read[1:]).fetchone()[1] + 1
        slots: list[list[Any] | None] = []
        program = self._database.program(batch, self._lane, number)

        def execute() -> None:
            for statement in program.statements(self._database.clock.now()):
                slots.append([list(row) for row in cursor.execute(statement[0], statement[1:]).fetchall()])

        self._database.reserve.publish(cursor, batch.size, execute)
        return self._database.reply_of(program, slots)

    def _check(self, db: sqlite3.Connection, cursor: sqlite3.Cursor) -> None:
        path = self._database.path
        if path == ":memory:":
            raise InvalidMessage("connection= does not work with a queue in memory", "connection")
        files = [row[2] for row in cursor.execute("PRAGMA database_list").fetchall() if row[1] == "main"]
        if not files or not files[0] or not os.path.samefile(files[0], path):
            opened = repr(files[0]) if files and files[0] else "a database in memory"
            raise InvalidMessage(
                f"connection= is open on {opened}, but the queue is in {path!r}; both must be the same file",
                "connection",
            )
        own = db.isolation_level is None and getattr(db, "autocommit", -1) in (-1, True)
        if not db.in_transaction and (own or getattr(db, "autocommit", -1) is True):
            raise InvalidMessage("connection= has no open transaction; execute BEGIN first", "connection")


def driver_connection(given: Any) -> sqlite3.Connection:
    """Return the sqlite3 connection of `given`, which may also be a session or connection of an ORM.

    Raises:
        TypeError: none was found.
    """
    found = given
    for _ in range(MAX_UNWRAP_DEPTH):
        if isinstance(found, sqlite3.Connection):
            return found
        inner = getattr(found, "driver_connection", None)
        if inner is None:
            inner = getattr(found, "connection", None)
            inner = inner() if callable(inner) and not isinstance(inner, sqlite3.Connection) else inner
        if inner is None:
            break
        found = inner
    raise TypeError(f"connection must be a sqlite3.Connection or an ORM session on one, got {type(given).__name__}")
