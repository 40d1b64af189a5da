"""Queues behind fault proxies."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from tests.support.cluster import Cluster
from tests.support.databases import ClusterDatabase
from tests.support.devserver import DevCluster
from tests.support.proxy import ProxiedCluster, Proxy
from tests.support.views import QueueUnderTest, queue_name


class FaultyQueue(QueueUnderTest):
    """A queue with a proxy in front of every node."""

    def __init__(self, engine: str, colour: str, cluster: Cluster | DevCluster, proxied: ProxiedCluster) -> None:
        super().__init__(engine, colour, ClusterDatabase(cluster), queue_name())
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
def faulty_queue(engine: str, colour: str, cluster: Cluster | DevCluster) -> Iterator[FaultyQueue]:
    with ProxiedCluster(cluster) as proxied:
        q = FaultyQueue(engine, colour, cluster, proxied)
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
