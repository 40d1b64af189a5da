"""Start rqlited, or the development server if it is missing. That one's figures mean little."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from tests.support.cluster import Cluster, Node, find_rqlited, free_port, run_servers_on, wait_until
from tests.support.databases import ClusterDatabase, EmbeddedDatabase
from tests.support.devserver import DevDatabase, ask
from tests.support.link import NO_DELAYS, Delays, Links

from .machine import cores

COUNTED = ("executions", "queries", "requests")


class Counters(NamedTuple):
    """A server's totals. Each is -1 if unknown."""

    entries: int
    requests: int
    reads: int


class Server:
    """A cluster or dev server to measure on. `get_twin` returns a second cluster of the same kind."""

    get_twin: Callable[[], Server] | None = None

    def __init__(self, name: str, database: Cluster | DevDatabase, folder: Path, links: Links) -> None:
        self._links = links
        self.name, self.database, self.folder = name, database, folder
        self.nodes = len(database.nodes) if isinstance(database, Cluster) else 1

    @property
    def url(self) -> str:
        """The URL for `rqfast.connect`."""
        urls = self.database.urls if isinstance(self.database, Cluster) else [self.database.url]
        return "http://" + ",".join(urlsplit(self._links.url(url)).netloc for url in urls)

    @property
    def leader_url(self) -> str:
        """The leader's URL."""
        return self._links.url(self.database.leader().url if isinstance(self.database, Cluster) else self.database.url)

    def query(self, sql: str, *parameters: object) -> list[tuple[Any, ...]]:
        """Run one read."""
        return self.database.query(sql, *parameters)

    def execute(self, sql: str, *parameters: object) -> None:
        """Run one write without rqfast."""
        self.database.execute(sql, *parameters)

    def drop(self, queue: str | None) -> None:
        """Remove the tables of a queue."""
        ClusterDatabase(self.database).drop(queue)

    @staticmethod
    def _leader(cluster: Cluster) -> Node:
        """Find the leader by /status, which is not counted."""
        return next(node for node in cluster.nodes if node.raft()["state"] == "Leader")

    def snapshot(self) -> None:
        """Ask each node for a snapshot. It may refuse if nothing changed."""
        if isinstance(self.database, Cluster):
            for node in self.database.nodes:
                node.request("POST", "/snapshot")

    @contextmanager
    def twin(self) -> Iterator[Server]:
        """Lend an older commit nodes of its own for a round. On shared ones, only one side might cut the Raft log.

        Idle nodes make their snapshots at once. Otherwise they would do it during a round of the other side.
        """
        if self.get_twin is None:
            yield self
            return
        self.snapshot()
        yield (twin := self.get_twin())
        twin.snapshot()

    def cpu(self) -> float | None:
        """Return the processor seconds of all rqlite nodes so far, or None if they are unknown."""
        if not self.nodes or not isinstance(self.database, Cluster) or sys.platform != "linux":
            return None
        stats = [Path(f"/proc/{node.pid}/stat").read_text().rpartition(")")[2].split() for node in self.database.nodes]
        return sum(int(fields[11]) + int(fields[12]) for fields in stats) / os.sysconf("SC_CLK_TCK")

    def counters(self) -> Counters:
        """Return the leader's counts of Raft entries, requests and reads."""
        if isinstance(self.database, DevDatabase):
            return Counters(self.database.raft_entries(), -1, -1)
        leader = self._leader(self.database)
        entries = int(leader.raft()["last_log_index"])
        body = leader.request("GET", "/debug/vars")[1]
        http = json.loads(body)["http"]
        return Counters(entries, sum(int(http[name]) for name in COUNTED), int(http["queries"]))


class FileServer(Server):
    """A SQLite file, which needs no server."""

    def __init__(self, folder: Path) -> None:
        self.name, self.folder, self._file = "SQLite file", folder, EmbeddedDatabase(folder / "queue.db")
        self.nodes = 0

    @property
    def url(self) -> str:
        """The path of the file."""
        return str(self.folder / "queue.db")

    def query(self, sql: str, *parameters: object) -> list[tuple[Any, ...]]:
        """Run one read."""
        return self._file.sql(sql, parameters)

    def execute(self, sql: str, *parameters: object) -> None:
        """Run one write without rqfast."""
        self._file.execute(sql, parameters)

    def drop(self, queue: str | None) -> None:
        """Remove the whole file with the default queue. Other queues stay until then."""
        if queue is None:
            for path in self.folder.glob("queue.db*"):
                path.unlink()

    def snapshot(self) -> None:
        """A file has no snapshots."""

    def counters(self) -> Counters:
        """A file counts nothing."""
        return Counters(-1, -1, -1)


class CurrentServer:
    """The server in use. Only one runs at a time, because idle nodes use the processor too."""

    def __init__(self) -> None:
        self.delays = NO_DELAYS
        self._stack = ExitStack()
        self._server: Server | None = None

    def with_nodes(self, nodes: int) -> Server:
        """Return it, or replace it if it has another size."""
        if self._server is None or self._server.nodes != nodes:
            self.close()
            self._server = self._stack.enter_context(running(nodes, delays=self.delays))
        return self._server

    def close(self) -> None:
        """Stop it."""
        self._server = None
        self._stack.close()


@contextmanager
def running(nodes: int, args: Sequence[str] = (), delays: Delays = NO_DELAYS) -> Iterator[Server]:
    """Run an empty cluster on the servers' core. Without nodes it is a SQLite file."""
    if not nodes:
        with tempfile.TemporaryDirectory(prefix="rqfast-bench-") as folder:
            yield FileServer(Path(folder))
        return
    if find_rqlited() is None:
        with closing(Links(delays)) as links, _dev_server(links) as server:
            yield server
        return
    pins = cores()
    if pins is not None:
        # Go then uses as many threads at a time as there are cores in the set.
        run_servers_on(pins[0])
    with (
        closing(Links(delays)) as links,
        Cluster(nodes, args=args, advertise=links.flags) as cluster,
        ExitStack() as stack,
    ):
        server = Server("1 node" if nodes == 1 else f"{nodes} nodes", cluster, cluster.nodes[0].folder, links)
        server.get_twin = cache(lambda: stack.enter_context(running(nodes, args, delays)))
        yield server


@contextmanager
def _dev_server(links: Links) -> Iterator[Server]:
    port = free_port()
    with tempfile.TemporaryDirectory(prefix="rqfast-bench-") as folder:
        command = [sys.executable, "-m", "rqfast.cli", "dev", "--port", str(port), "--file", f"{folder}/queue.db"]
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
        try:
            pins = cores()
            if pins is not None:
                os.sched_setaffinity(process.pid, pins[0])
            url = f"http://127.0.0.1:{port}"
            wait_until("the dev server to answer", lambda: _answers(url, process))
            yield Server("dev server", DevDatabase(_Address(url)), Path(folder), links)  # type: ignore[arg-type]
        finally:
            process.terminate()
            process.wait(timeout=20)


class _Address:
    """The server address for `DevDatabase`."""

    def __init__(self, url: str) -> None:
        parts = urlsplit(url)
        self.url, self.host, self.port = url, parts.hostname, parts.port


def _answers(url: str, process: subprocess.Popen[bytes]) -> bool:
    assert process.poll() is None, "the dev server ended before it answered"
    parts = urlsplit(url)
    try:
        return ask(str(parts.hostname), int(parts.port or 0), "GET", "/readyz").status == 200
    except OSError:
        return False
