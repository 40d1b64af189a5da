"""The servers of a soak, each behind a proxy."""

from __future__ import annotations

import random
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from urllib.parse import urlsplit

from tests.support.cluster import Cluster, Node
from tests.support.devserver import DevServer
from tests.support.hub import HubProcess
from tests.support.link import NO_DELAYS, Delays, Links
from tests.support.ports import closed_port
from tests.support.proxy import ProxiedCluster, Proxy

REMEMBERED = 200
LEADER_SECONDS = 60.0


@dataclass
class Site:
    """The servers and their proxies.

    Attributes:
        cluster: the nodes, or None for the dev server.
        proxies: one for each server.
        url: of all proxies, and of an address where nothing listens, as in an outdated list.
        real_url: of the servers, without the proxies.
        links: the delay between clients and proxies.
        dice: the source of random choices.
        hub: merges the requests of all clients, None for none.
    """

    cluster: Cluster | None
    proxies: list[Proxy]
    url: str
    real_url: str
    links: Links
    dice: random.Random = field(default_factory=random.Random)
    hub: HubProcess | None = None

    def proxy_of(self, node: Node | None) -> Proxy:
        """Return the proxy of a node, or of the dev server."""
        return self.proxies[0] if self.cluster is None or node is None else self.proxies[self.cluster.nodes.index(node)]

    def leader(self) -> Node | None:
        """Return the leader, or None for the dev server."""
        return None if self.cluster is None else self.cluster.wait_leader(LEADER_SECONDS)

    def other(self) -> Node | None:
        """Return a node that is not the leader, or None."""
        followers = [] if self.cluster is None else self.cluster.followers()
        return self.dice.choice(followers) if followers else None

    @property
    def is_whole(self) -> bool:
        """Return True if all nodes run."""
        return self.cluster is None or all(node.running and not node.paused for node in self.cluster.nodes)

    def no_leader_for(self, since: float) -> float:
        """Wait for a leader, and return the seconds since it was lost (`time.monotonic`)."""
        self.leader()
        return time.monotonic() - since

    def heal(self) -> None:
        """Restart all stopped servers, and remove the faults of all proxies."""
        for proxy in self.proxies:
            proxy.clear()
        if self.cluster is None:
            return
        for node in self.cluster.nodes:
            if node.paused:
                node.resume()
        for node in self.cluster.nodes:
            if not node.running:
                node.restart(wait=False)
        for node in self.cluster.nodes:
            node.wait_ready(LEADER_SECONDS)


@contextmanager
def site(
    nodes: int, seed: int, hub: bool = False, delays: Delays = NO_DELAYS, jitter: Delays = NO_DELAYS
) -> Iterator[Site]:
    """Start this many nodes of rqlited, or a dev server for 0, and the proxies. With `hub`, also start a hub."""
    dice = random.Random(seed)
    with ExitStack() as stack:
        # A proxy forwards one request of a connection at a time, so the clients' delay must be in front of it.
        links = stack.enter_context(closing(Links(delays, jitter)))
        if nodes:
            raft = stack.enter_context(closing(Links(Delays(0, delays.nodes), Delays(0, jitter.nodes))))
            # At this level, a node's log shows each full copy that it has received.
            cluster = stack.enter_context(Cluster(nodes, args=("-raft-log-level", "INFO"), advertise=raft.flags))
            proxies = stack.enter_context(ProxiedCluster(cluster, remember=REMEMBERED)).proxies
            # Discovery and redirects must not lead around the delay.
            addresses = {f"127.0.0.1:{one.upstream[1]}": urlsplit(links.url(one.url)).netloc for one in proxies}
            for proxy in proxies:
                proxy.addresses = addresses
            url = f"http://{','.join(addresses.values())},127.0.0.1:{closed_port()}"
            place = Site(cluster, proxies, url, cluster.url, links, dice)
        else:
            server = stack.enter_context(DevServer())
            proxy = stack.enter_context(Proxy(server.host, server.port, remember=REMEMBERED))
            place = Site(None, [proxy], links.url(proxy.url), server.url, links, dice)
        if hub:
            place.hub = stack.enter_context(HubProcess(place.url))
        yield place
