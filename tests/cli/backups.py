"""Fill, back up, damage and restore databases."""

import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from tempfile import TemporaryDirectory

import pytest

import rqfast
from tests.support.cluster import Cluster
from tests.support.command import Ran, call
from tests.support.proxy import Proxy

DAMAGE = {
    "empty": lambda data: b"",
    "text": lambda data: b"DROP TABLE rqfast_5_messages;" * 100,
    "half": lambda data: data[: len(data) // 2],
    "last byte": lambda data: data[:-1],
    "one page": lambda data: data[:4096] + b"\xff" * 4096 + data[8192:],
}


@pytest.fixture(params=["file", pytest.param("node", marks=pytest.mark.cluster("one node"))])
def url(request: pytest.FixtureRequest) -> Iterator[str]:
    """An empty database. A restore would destroy the queues of other tests on a shared node."""
    if request.param == "file":
        yield "q.db"
    else:
        with Cluster(1) as cluster:
            yield cluster.url


def backup(url: str, file: str = "backup.db", *options: str) -> Ran:
    return call("backup", file, "--url", url, *options)


def restore(url: str, file: str = "backup.db") -> Ran:
    return call("restore", file, "--url", url, "--yes")


def publish(url: str, *events: object) -> None:
    with rqfast.connect(url) as queue:
        queue.publish_many(("a", event) for event in events)


def events(url: str) -> list[object]:
    with rqfast.connect(url, create=False) as queue:
        return [message.event for message in queue.peek("a", 100)]


def saved_events(file: str = "backup.db") -> list[object]:
    """Return the events in a backup. Opening the file itself as a queue would change it."""
    with TemporaryDirectory() as folder:
        return events(shutil.copy(file, folder))


def dump_without_counters(file: str) -> list[str]:
    """Return what `dump` does, except the rows with the ids and fences, which a restore raises."""
    return [line for line in dump(file) if '"sqlite_sequence"' not in line and 'INTO "rqfast_5_state"' not in line]


def dump(file: str) -> list[str]:
    with closing(sqlite3.connect(file)) as db:
        return list(db.iterdump())


@contextmanager
def behind_proxy() -> Iterator[Proxy]:
    """Start a node that clients know only by the address of a proxy."""
    with Cluster(1) as cluster, Proxy("127.0.0.1", cluster.nodes[0].http_port) as proxy:
        proxy.addresses[f"127.0.0.1:{cluster.nodes[0].http_port}"] = f"127.0.0.1:{proxy.port}"
        yield proxy
