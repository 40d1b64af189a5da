"""The backends that tests run on.

A new backend needs a function and a line in `ENGINES` here, and its name in `selection.py`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.support.databases import ClusterDatabase, EmbeddedDatabase
from tests.support.devserver import DevDatabase
from tests.support.hub import HubInThread
from tests.support.selection import BACKENDS
from tests.support.views import CALL_SECONDS, Database, QueueUnderTest, queue_name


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


def use_hub(request: pytest.FixtureRequest, address: str) -> None:
    """Let all clients use this hub, and keep it through a stall. `fault/test_hubs.py` tests a silent one."""
    patch = request.getfixturevalue("monkeypatch")
    patch.setenv("RQFAST_HUB", address)
    patch.setattr("rqfast.backends.hub.connection.MAX_SILENCE", CALL_SECONDS)


def with_own_hub(request: pytest.FixtureRequest, database: Database) -> Database:
    hub = HubInThread(database.url)
    request.addfinalizer(hub.close)
    use_hub(request, hub.address)
    return database


def hub_on_node(request: pytest.FixtureRequest) -> Database:
    use_hub(request, request.getfixturevalue("hub_of_node").address)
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
