"""Keeps the known nodes of a cluster and its leader. Does no I/O."""

from __future__ import annotations

from typing import NamedTuple
from urllib.parse import urlsplit

import orjson


class Named(NamedTuple):
    """The leader that a node reports. `is_reached`: that node is connected to it."""

    address: str
    is_reached: bool


class Cluster:
    """The known nodes of a cluster.

    Args:
        seeds: the user's addresses, without credentials.
        discover: if False, use only these addresses (a load balancer, a tunnel). The nodes forward.
    """

    def __init__(self, seeds: list[str], discover: bool) -> None:
        self.seeds = seeds
        self.discover = discover
        # Where requests go: to the leader, or to a node that forwards them.
        self.leader: str | None = None
        self.forwards: bool = not discover
        # The addresses that nodes reported, by id.
        self._addresses_by_id: dict[str, str] = {}
        self._next_seed = 0

    @property
    def nodes(self) -> tuple[str, ...]:
        """All known addresses, the user's first."""
        return tuple(dict.fromkeys([*self.seeds, *self._addresses_by_id.values()]))

    def learn(self, body: bytes) -> Named | None:
        """Store the addresses in a reply of /nodes. Return the leader."""
        leader = None
        for name, advertised, leads, is_reached in parse_nodes(body):
            address = self.address(advertised)
            if address is not None:
                self._addresses_by_id[name] = address
            if leads and name in self._addresses_by_id:
                # If the leader did not report its address in time, use the last known one.
                leader = Named(self._addresses_by_id[name], is_reached and address is not None)
        return leader

    def is_led_by(self, node: str, body: bytes) -> bool:
        """Return True if a reply of /nodes names this node as the leader."""
        return any(leads and self.address(advertised) == node for _, advertised, leads, _ in parse_nodes(body))

    @property
    def knows_all(self) -> bool:
        """True if nodes have reported their addresses."""
        return bool(self._addresses_by_id)

    def redirected(self, location: str) -> None:
        """Follow a redirect to the leader.

        Follow it only to an address that the user gave or a node listed, because requests contain credentials.
        Otherwise look up the leader.
        """
        address = self.address(location)
        if self.discover and address in self.nodes:
            self.send_to(address)

    def send_to(self, leader: str | None) -> None:
        """Send requests to the leader itself."""
        self.leader, self.forwards = leader, False

    def forward_by(self, node: str) -> None:
        """Send requests to this node, which forwards them to the leader."""
        self.leader, self.forwards = node, True

    def lost(self, node: str) -> None:
        """Forget the leader if it is this node."""
        if self.leader == node:
            self.leader = None

    def next_seed(self) -> str:
        """Return the next of the user's addresses, in turn."""
        self._next_seed += 1
        return self.seeds[self._next_seed % len(self.seeds)]

    def answered(self, node: str) -> None:
        """Keep using a node that forwards."""
        if self.forwards:
            self.leader = node

    def address(self, advertised: str) -> str | None:
        """Return scheme, host and port of an advertised address, None if it is invalid.

        If the user chose https, credentials never go over http.
        """
        try:
            parts = urlsplit(advertised)
            scheme, host = parts.scheme, parts.netloc.rpartition("@")[2].lower()
            usable = scheme in ("http", "https") and parts.hostname and parts.port != 0
        except ValueError:
            return None
        if not usable or any(letter.isspace() or not letter.isprintable() for letter in host):
            return None
        return f"{'https' if self.seeds[0].startswith('https:') else scheme}://{host}"


def parse_nodes(body: bytes) -> list[tuple[str, str, bool, bool]]:
    """Return id, address or "", leader flag and reachable flag of each node in a reply of /nodes."""
    try:
        return [
            (
                str(node.get("id") or node.get("api_addr")),
                str(node.get("api_addr") or ""),
                bool(node.get("leader")),
                node.get("reachable", True),
            )
            for node in orjson.loads(body)["nodes"]
        ]
    except ValueError, KeyError, TypeError, AttributeError:
        return []
