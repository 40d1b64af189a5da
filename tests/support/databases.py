"""Direct access to the database of each backend, without rqfast."""

from __future__ import annotations

import os
import sqlite3
import struct
from contextlib import closing
from pathlib import Path

from rqfast.sql.names import harel_prefix, table_names
from tests.support.cluster import Cluster
from tests.support.devserver import DevDatabase
from tests.support.views import Row


class EmbeddedDatabase:
    """An SQLite file."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.url = f"sqlite:///{path.as_posix()}"
        self._keeper: sqlite3.Connection | None = None
        self._shm = -1

    def sql(self, statement: str, params: tuple[object, ...]) -> list[Row]:
        with closing(self._connect()) as connection:
            return [tuple(row) for row in connection.execute(statement, params)]

    def execute(self, statement: str, params: tuple[object, ...]) -> None:
        with closing(self._connect()) as connection:
            connection.execute(statement, params)

    def entries(self) -> int:
        """Return `iChange` of the WAL index, which rises by one with each commit that writes a page.

        The file stays open because closing a handle would drop this process's locks on it. The connection
        stays open so that the file is not recreated with a count of 0.
        """
        if self._keeper is None:
            self._keeper = self._connect()
            self._keeper.execute("SELECT count(*) FROM sqlite_master").fetchall()
            self._shm = os.open(f"{self.path}-shm", os.O_RDONLY | getattr(os, "O_BINARY", 0))
        os.lseek(self._shm, 8, os.SEEK_SET)
        count: int = struct.unpack("=I", os.read(self._shm, 4))[0]
        return count

    def drop(self, queue: str | None) -> None:
        pass  # pytest deletes the folder

    def close(self) -> None:
        if self._keeper is not None:
            self._keeper.close()
            os.close(self._shm)
            self._keeper = None

    def _connect(self) -> sqlite3.Connection:
        return sqlite3.connect(self.path, timeout=30, isolation_level=None, check_same_thread=False)


class ClusterDatabase:
    """The database of a session's rqlite servers, or of its dev server."""

    def __init__(self, cluster: Cluster | DevDatabase) -> None:
        self.cluster = cluster
        self.url = cluster.url

    def sql(self, statement: str, params: tuple[object, ...]) -> list[Row]:
        return self.cluster.query(statement, *params)

    def execute(self, statement: str, params: tuple[object, ...]) -> None:
        self.cluster.execute(statement, *params)

    def entries(self) -> int:
        return self.cluster.raft_entries()

    def drop(self, queue: str | None) -> None:
        """Drop a queue's tables, views and registry row. For the default queue, drop all other queues too.

        This includes the harel tables of a queue.
        """
        prefix = "rqfast_" if queue is None else table_names(queue)["state"].removesuffix("state")
        rows = self.cluster.query(
            "SELECT type, name FROM sqlite_master WHERE type IN ('table','view') AND substr(name,1,?)=?",
            len(prefix),
            prefix,
        )
        if queue is None:
            harel = "SELECT type, name FROM sqlite_master WHERE type='table' AND name GLOB '*_transport_[mg]*'"
            rows += [("table", "messages"), ("table", "groups"), *self.cluster.query(harel)]
        elif owner := harel_prefix(queue):
            rows += [("table", f"{owner}_transport_{name}") for name in ("messages", "groups")]
        statements: list[list[object]] = [[f'DROP {kind} IF EXISTS "{name}"'] for kind, name in sorted(rows)[::-1]]
        registry = "SELECT 1 FROM sqlite_master WHERE name='rqfast_schema'"
        if queue is not None and self.cluster.query(registry):
            statements.append(["DELETE FROM rqfast_schema WHERE queue=?", queue])
        if statements:
            self.cluster.execute_many(statements)

    def close(self) -> None:
        pass
