"""One suite for all backends, sync and async.

A new backend needs a function and a line in `ENGINES` here, and its name in `tests/selection.py`. That module selects
which parameters run on which backend.
"""

from __future__ import annotations

import os
import sqlite3
import struct
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path

import pytest

from rqfast.sql.names import is_shared, table_names
from tests.cluster import Cluster
from tests.contract.views import Clock, Database, QueueUnderTest, Row, queue_name, stop_background_loop
from tests.devserver import DevDatabase
from tests.hub import HubInThread
from tests.selection import BACKENDS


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
        tables = table_names(queue)
        prefix = tables["state"].removesuffix("state")
        rows = self.cluster.query(
            "SELECT type, name FROM sqlite_master WHERE type IN ('table','view') AND substr(name,1,?)=?",
            len(prefix),
            prefix,
        )
        if is_shared(queue):
            rows += [("table", tables["messages"]), ("table", tables["groups"])]
        if queue is None:
            harel = "SELECT type, name FROM sqlite_master WHERE type='table' AND name GLOB '*_transport_[mg]*'"
            rows += self.cluster.query(harel)
        statements: list[list[object]] = [[f'DROP {kind} IF EXISTS "{name}"'] for kind, name in sorted(rows)[::-1]]
        registry = "SELECT 1 FROM sqlite_master WHERE name='rqfast_schema'"
        if queue is not None and self.cluster.query(registry):
            statements.append(["DELETE FROM rqfast_schema WHERE queue=?", queue])
        if statements:
            self.cluster.execute_many(statements)

    def close(self) -> None:
        pass


def embedded(request: pytest.FixtureRequest) -> Database:
    folder: Path = request.getfixturevalue("tmp_path")
    return EmbeddedDatabase(folder / f"{queue_name()}.db")


def dev_server(request: pytest.FixtureRequest) -> Database:
    return ClusterDatabase(DevDatabase(request.getfixturevalue("dev_server")))


def one_node(request: pytest.FixtureRequest) -> Database:
    return ClusterDatabase(request.getfixturevalue("one_node"))


def three_nodes(request: pytest.FixtureRequest) -> Database:
    return ClusterDatabase(request.getfixturevalue("three_nodes"))


def hub_on_file(request: pytest.FixtureRequest) -> Database:
    return with_own_hub(request, embedded(request))


def with_own_hub(request: pytest.FixtureRequest, database: Database) -> Database:
    hub = HubInThread(database.url)
    request.addfinalizer(hub.close)
    request.getfixturevalue("monkeypatch").setenv("RQFAST_HUB", hub.address)
    return database


def hub_on_node(request: pytest.FixtureRequest) -> Database:
    request.getfixturevalue("monkeypatch").setenv("RQFAST_HUB", request.getfixturevalue("hub_of_node").address)
    return one_node(request)


ENGINES: dict[str, Callable[[pytest.FixtureRequest], Database]] = {
    "embedded": embedded,
    "dev server": dev_server,
    "one node": one_node,
    "three nodes": three_nodes,
    "hub on file": hub_on_file,
    "hub on node": hub_on_node,
}
IN_PROCESS = ("embedded", "dev server", "hub on file")  # no rqlited needed
# The databases behind the hubs. The rules are theirs.
BEHIND_HUB = {"hub on file": "embedded", "hub on node": "one node"}
COLOURS = ("sync", "async")
BOTH = [
    pytest.param(
        (engine, colour),
        id=f"{engine}-{colour}",
        marks=() if engine in IN_PROCESS else pytest.mark.cluster(engine),
    )
    for engine in BACKENDS
    for colour in COLOURS
]


@pytest.fixture(scope="session", autouse=True)
def _background_loop() -> Iterator[None]:
    yield
    stop_background_loop()


@pytest.fixture(params=BOTH)
def q(request: pytest.FixtureRequest) -> Iterator[QueueUnderTest]:
    """A queue with a unique name, which no other test uses."""
    engine, colour = request.param
    yield from queue_of(request, engine, colour, queue_name())


@pytest.fixture(params=BOTH)
def default_q(request: pytest.FixtureRequest) -> Iterator[QueueUnderTest]:
    """The default queue (`queue=None`) in a database without other queues."""
    engine, colour = request.param
    yield from queue_of(request, engine, colour, None)


@pytest.fixture(params=COLOURS)
def embedded_q(request: pytest.FixtureRequest) -> Iterator[QueueUnderTest]:
    """A queue on the embedded backend, for tests of code that all backends share."""
    yield from queue_of(request, "embedded", request.param, queue_name())


@pytest.fixture
def clock() -> Clock:
    """A manual clock at 1,700,000,000."""
    return Clock()


def empty_database(request: pytest.FixtureRequest, engine: str) -> Database:
    """It gets a new identity, so a hub that knows the old one would refuse its clients."""
    database = ENGINES[BEHIND_HUB.get(engine, engine)](request)
    database.drop(None)
    return with_own_hub(request, database) if engine in BEHIND_HUB else database


def queue_of(request: pytest.FixtureRequest, engine: str, colour: str, queue: str | None) -> Iterator[QueueUnderTest]:
    """Create a queue, sync or async. None is the default queue, in its own database."""
    database = empty_database(request, engine) if queue is None else ENGINES[engine](request)
    under_test = QueueUnderTest(BEHIND_HUB.get(engine, engine), colour, database, queue)
    yield under_test
    under_test.close()
