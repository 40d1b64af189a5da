"""A separate connection for reads. In WAL mode, reads and writes do not block each other."""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Sequence
from typing import Any

from ..locks import NonReentrantLock
from .connection import Connection


def read_snapshot(db: sqlite3.Connection, statements: Sequence[Sequence[Any]]) -> list[list[list[Any]]]:
    """Return the rows of each statement, from one snapshot. Call it inside `Connection.run`."""
    if db.in_transaction:
        # An interrupted call left it open.
        db.execute("ROLLBACK")
    db.execute("BEGIN")
    # No variable may refer to a cursor. After a Ctrl-C, the traceback would keep the file open.
    rows: list[list[list[Any]]] = [list(map(list, db.execute(text, parameters))) for text, *parameters in statements]
    db.execute("ROLLBACK")
    return rows


class SqliteReader:
    """A read connection that all threads share. It opens at the first read."""

    def __init__(self, path: str, busy_timeout: float) -> None:
        self.connection: Connection = Connection(path, busy_timeout, lambda db: db.execute("PRAGMA query_only=1"))
        self._locks: dict[int, NonReentrantLock] = {}

    @property
    def _lock(self) -> NonReentrantLock:
        # Per process, because a thread of the parent may have held it at the fork.
        return self._locks.setdefault(os.getpid(), NonReentrantLock())

    def ask(self, statements: Sequence[Sequence[Any]]) -> list[list[list[Any]]]:
        """Return each statement's rows, or raise sqlite3's error."""
        return self._lock.run(lambda: self.connection.run(lambda db: read_snapshot(db, statements)))

    def refuse_nested(self) -> None:
        """Raise RqfastError if this thread is reading."""
        self._lock.refuse_nested()

    def close(self) -> None:
        """Close the connection. The next read reopens it."""
        self._lock.run(self.connection.close)
