"""Queues behind fault proxies."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import rqfast
from rqfast.sql.names import quote, table_names
from tests.support.cluster import Cluster
from tests.support.databases import ClusterDatabase
from tests.support.devserver import DevCluster
from tests.support.proxy import ProxiedCluster, Proxy
from tests.support.views import CALL_SECONDS, QueueUnderTest, Row, queue_name


class ReusedQueue(ClusterDatabase):
    """A database with a queue that tests use in turn. Creating and dropping one costs more than most of their cases."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster)
        self.name = queue_name()
        rqfast.connect(self.url, queue=self.name, hub=False, timeout=CALL_SECONDS).close()
        self._own_objects = self._objects()
        # A trigger can write to other tables, so the tables that have one are emptied first.
        tables = cluster.query(
            "SELECT name FROM sqlite_master WHERE type='table' AND instr(name,?) "
            "ORDER BY name NOT IN (SELECT tbl_name FROM sqlite_master WHERE type='trigger')",
            self.name,
        )
        state = quote(table_names(self.name)["state"])
        [row] = cluster.query(f"SELECT * FROM {state}")
        self._reset: list[list[object]] = [
            *([f"DELETE FROM {quote(table)}"] for [table] in tables),
            ["DELETE FROM sqlite_sequence WHERE instr(name,?)", self.name],
            [f"INSERT INTO {state} VALUES({','.join('?' * len(row))})", *row],
        ]

    def drop(self, queue: str | None) -> None:
        """Give the reused queue the schema and the rows of a new one. Drop any other queue."""
        if queue != self.name:
            super().drop(queue)
            return
        objects = self._objects()
        assert objects >= self._own_objects, "a test that changes or drops parts of its queue cannot reuse it"
        # Some calls create an index or a trigger at their first use.
        drops = [[f"DROP {kind} IF EXISTS {quote(name)}"] for kind, name, _ in objects - self._own_objects]
        self.cluster.execute_many([*drops, *self._reset])

    def _objects(self) -> set[Row]:
        objects = "SELECT type, name, length(sql) FROM sqlite_master WHERE instr(tbl_name,?)"
        return set(self.cluster.query(objects, self.name))


class FaultyQueue(QueueUnderTest):
    """A queue with a proxy in front of every node."""

    def __init__(
        self,
        engine: str,
        colour: str,
        cluster: Cluster | DevCluster,
        proxied: ProxiedCluster,
        reused: ReusedQueue | None = None,
    ) -> None:
        super().__init__(engine, colour, reused or ClusterDatabase(cluster), reused.name if reused else queue_name())
        self.cluster, self.proxied = cluster, proxied
        self.url = proxied.url

    @property
    def proxy(self) -> Proxy:
        """The proxy in front of the current leader."""
        return self.proxied.leader_proxy()

    def close(self) -> None:
        self.proxied.clear()
        self.proxied.up()
        super().close()


@contextmanager
def faulty_queue(
    engine: str, colour: str, cluster: Cluster | DevCluster, reused: ReusedQueue | None = None
) -> Iterator[FaultyQueue]:
    with ProxiedCluster(cluster) as proxied:
        q = FaultyQueue(engine, colour, cluster, proxied, reused)
        try:
            yield q
        finally:
            q.close()


def repair(cluster: Cluster) -> None:
    """Restore every node."""
    for node in cluster.nodes:
        if node.paused:
            node.resume()
        elif not node.running:
            node.restart(wait=False)
    for node in cluster.nodes:
        node.wait_ready()
    cluster.wait_leader()
    cluster.wait_applied()
