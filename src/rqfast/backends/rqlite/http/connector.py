"""Connects to a node at the last known address of its name. After silence, it takes a new way to the node."""

from __future__ import annotations

import asyncio
import copy
import math
import socket
import ssl as ssl_module
import time
from collections import defaultdict
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any
from weakref import WeakKeyDictionary

import aiohttp
from aiohttp.abc import AbstractResolver, ResolveResult
from aiohttp.connector import Connection
from yarl import URL

from ....call_future import cancel_tasks
from .host_names import Address, HostName, host_name

# Seconds that a new client waits for a DNS lookup before it uses the cached addresses. Those may lead to another
# database, and a client can notice that only once it knows the identity of its own.
FRESH_ANSWER_WAIT = 0.25
# Seconds between lookups while requests fail or get no reply.
LOOKUP_INTERVAL = 1.0
# Seconds to connect. Windows tries a closed port several times, and reports the refusal only after two seconds. With a
# shorter timeout, a stopped node would look like one that does not answer.
CONNECT_TIMEOUT = 3.0
# A connection is not used again after this many idle seconds, because a proxy may be about to close it.
KEEP_ALIVE = 30.0


@dataclass(slots=True)
class Way:
    """The way to one host and port.

    Attributes:
        silent_at: when a connection was last silent. Those that were opened earlier are not used again.
        silent_peers: when each IP address was last silent. These addresses are tried last.
        peer: the IP address of the newest connection.
    """

    silent_at: float = -math.inf
    silent_peers: dict[str, float] = field(default_factory=dict)
    peer: str = ""


Ways = defaultdict[tuple[str | None, int | None], Way]


class Resolver(AbstractResolver):
    """A resolver that starts a lookup for each connection, but answers from the last one if it can."""

    def __init__(self, knows_identity: Callable[[], bool], ways: Ways) -> None:
        self._ways = ways
        self._knows_identity = knows_identity

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        name = host_name(host)
        name.refresh()
        if not name.addresses:
            await name.wait()
        elif not self._knows_identity():
            await name.wait(FRESH_ANSWER_WAIT - name.age)
        if not name.addresses:
            raise copy.copy(name.error)
        flags = socket.AI_NUMERICHOST | socket.AI_NUMERICSERV
        silent = self._ways[host, port].silent_peers
        return [
            ResolveResult(hostname=host, host=address.ip, port=port, family=address.family, proto=0, flags=flags)
            for address in sorted(name.addresses, key=lambda address: silent.get(_peer(address), -math.inf))
        ]

    async def close(self) -> None:
        """Do nothing, because the lookups belong to the process."""


class Connector(aiohttp.TCPConnector):
    """The connections of one client. `is_working` is True if its last request succeeded."""

    def __init__(self, ssl: ssl_module.SSLContext | None, knows_identity: Callable[[], bool]) -> None:
        self._ways: Ways = defaultdict(Way)
        # The monotonic time at which each connection was opened, by its protocol.
        self.opened_at: WeakKeyDictionary[Any, float] = WeakKeyDictionary()
        resolver = Resolver(knows_identity, self._ways)
        super().__init__(limit=0, ssl=ssl or True, keepalive_timeout=KEEP_ALIVE, use_dns_cache=False, resolver=resolver)
        self.is_working = False

    def way_to(self, url: URL) -> Way:
        return self._ways[url.raw_host, url.port]

    def distrust(self, node: str, peer: str) -> None:
        """Note that a node was silent at this IP address, or with "" at that of the newest connection.

        A firewall that has forgotten one connection has usually forgotten all idle ones.
        """
        with suppress(ValueError):
            way = self.way_to(URL(node))
            way.silent_peers[peer or way.peer] = way.silent_at = time.monotonic()

    async def connect(
        self, req: aiohttp.ClientRequest, traces: list[Any], timeout: aiohttp.ClientTimeout
    ) -> Connection:
        """Return a new connection, or an idle one that is still trusted."""
        way = self.way_to(req.url)
        while True:
            connection = await super().connect(req, traces, timeout)
            if (transport := connection.transport) is None:
                return connection
            opened_at = self.opened_at.get(connection.protocol)
            if opened_at is None:
                self.opened_at[connection.protocol], way.peer = time.monotonic(), peer_of(transport)
                return connection
            if opened_at > way.silent_at and (self.is_working or _still_has(req.url, peer_of(transport))):
                return connection
            transport.abort()
            connection.close()


def peer_of(transport: asyncio.BaseTransport) -> str:
    """Return the IP address at the other end, or "" if the connection has already broken."""
    return str((transport.get_extra_info("peername") or [""])[0])


def _peer(address: Address) -> str:
    return address.ip.partition("%")[0]


def _still_has(url: URL, peer: str) -> bool:
    """Return whether a node's name still resolves to this IP address.

    If another machine has taken over the old address, retries would keep the connection to it alive forever.
    """
    addresses = ask_again(str(url))
    return not addresses or peer in addresses


def ask_again(node: str) -> set[str]:
    """Return the last known addresses of a node's name, and look it up again unless that was just done."""
    name = None
    with suppress(ValueError):
        name = _name_in(URL(node))
    if name is None:
        return set()
    addresses = set(map(_peer, name.addresses))
    if name.age > LOOKUP_INTERVAL:
        name.refresh()
    return addresses


async def wait_for_address(nodes: Iterable[str], seconds: float) -> None:
    """Wait until one of the nodes has an IP address, or all lookups have failed.

    Call it before a request with a short timeout, so that a slow first lookup does not look like a silent node.
    """

    async def has_address(node: str) -> bool:
        try:
            name = _name_in(URL(node))
        except ValueError:
            return False
        if name is not None and not name.addresses:
            name.refresh()
            await name.wait()
        return name is None or bool(name.addresses)

    lookups = [asyncio.create_task(has_address(node)) for node in nodes]
    try:
        with suppress(TimeoutError):
            for lookup in asyncio.as_completed(lookups, timeout=seconds):
                if await lookup:
                    return
    finally:
        await cancel_tasks(*lookups)


def _name_in(url: URL) -> HostName | None:
    return None if url.raw_host is None or aiohttp.helpers.is_ip_address(url.raw_host) else host_name(url.raw_host)
