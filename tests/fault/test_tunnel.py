"""Nodes behind a tunnel advertise an address that leads to another database. Calls act on the one in the URL."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

import rqfast
from tests.support.cluster import Cluster, Node
from tests.support.proxy import Proxy
from tests.support.views import queue_name

pytestmark = pytest.mark.cluster


@pytest.fixture(scope="module")
def far() -> Iterator[Cluster]:
    with Cluster(1) as cluster:
        yield cluster


@pytest.fixture(scope="module")
def near() -> Iterator[Cluster]:
    with Cluster(1) as cluster:
        yield cluster


@pytest.fixture
def other(near: Cluster) -> Iterator[Proxy]:
    """The advertised address. It must get no write and no request for a backup."""
    with Proxy("127.0.0.1", near.nodes[0].http_port) as proxy:
        yield proxy
        assert proxy.seen(lambda exchange: exchange.path.startswith(("/db/execute", "/db/load", "/db/backup"))) == []


@contextmanager
def tunnel(cluster: Cluster, other: Proxy, node: Node | None = None) -> Iterator[Proxy]:
    with Proxy("127.0.0.1", (node or cluster.nodes[0]).http_port) as proxy:
        proxy.addresses = {f"127.0.0.1:{one.http_port}": f"127.0.0.1:{other.port}" for one in cluster.nodes}
        yield proxy


def events(cluster: Cluster, queue: str) -> list[str]:
    return [row[0] for row in cluster.query(f"SELECT event FROM rqfast_5_{queue}_messages ORDER BY seq")]


def command(url: str, *arguments: str, check: bool = True) -> str:
    line = [sys.executable, "-m", "rqfast", *arguments]
    done = subprocess.run(line, env=os.environ | {"RQFAST_URL": url}, capture_output=True, text=True, check=False)
    assert done.returncode == 0 or not check, done.stderr
    return done.stdout + done.stderr


@pytest.fixture(params=["different", "far has none", "near has none", "neither has one", "the same"])
def identities(request: pytest.FixtureRequest, far: Cluster, near: Cluster) -> None:
    for cluster, name in ((far, "far"), (near, "near")):
        cluster.execute("DROP TABLE IF EXISTS rqfast_database")
        if not request.param.startswith((name, "neither")):
            rqfast.connect(cluster.url).close()
        if request.param == "the same":
            cluster.execute("UPDATE rqfast_database SET id='restored'")


@pytest.mark.steady_clock
@pytest.mark.usefixtures("identities")
def test_calls_stay_with_the_named_database(far: Cluster, other: Proxy) -> None:
    name = queue_name()
    with tunnel(far, other) as way, rqfast.connect(way.url, queue=name, timeout=2) as queue:
        queue.publish("g", 1)
        way.answer(301, headers=[("Location", f"{other.url}/db/execute")])
        queue.publish("g", 2)
        way.down()
        with pytest.raises(rqfast.Unavailable):
            queue.stats()
        way.up()
        queue.publish("g", 3)
    assert events(far, name) == ["1", "2", "3"]


@pytest.mark.usefixtures("identities")
def test_backup_and_restore_use_the_named_database(far: Cluster, other: Proxy, tmp_path: Path) -> None:
    table, file = queue_name(), str(tmp_path / "backup.db")
    far.execute(f"CREATE TABLE {table}(a)")
    with tunnel(far, other) as way:
        command(way.url, "backup", file)
        far.execute(f"DROP TABLE {table}")
        command(way.url, "restore", file, "--yes")
    assert far.query(f"SELECT * FROM {table}") == []


@pytest.mark.parametrize("count", [1, 2, 3])
def test_tunnels_to_a_cluster(three_nodes: Cluster, other: Proxy, count: int) -> None:
    name, leader = queue_name(), three_nodes.wait_leader()
    nodes = sorted(three_nodes.nodes, key=lambda node: node is leader)[:count]
    with ExitStack() as stack:
        ways = [stack.enter_context(tunnel(three_nodes, other, node)) for node in nodes]
        url = "http://" + ",".join(f"127.0.0.1:{way.port}" for way in ways)
        with rqfast.connect(url, queue=name) as queue:
            queue.publish("g", 1)
        report = command(url, "verify", "--queue", name, check=count == 3)
    assert events(three_nodes, name) == ["1"]
    assert (f"{other.url}: it belongs to another database" in " ".join(report.split())) == (count < 3)
    assert other.seen(lambda exchange: name.encode() in exchange.body) == []


def test_a_variable_turns_discovery_off(three_nodes: Cluster, other: Proxy, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("RQFAST_DISCOVER", "0")
    name = queue_name()
    with tunnel(three_nodes, other) as way:
        command(way.url, "publish", "g", "1", "--create", "--queue", name)
        assert "discovery is off" in " ".join(command(way.url, "verify", "--queue", name, check=False).split())
        assert other.seen(lambda _: True) == []
        rqfast.connect(way.url, queue=name, discover=True).close()
        assert other.seen(lambda _: True)
        monkeypatch.setenv("RQFAST_DISCOVER", "never")
        with pytest.raises(rqfast.ConfigError, match="RQFAST_DISCOVER must be 0 or 1"):
            rqfast.connect(way.url)
