"""Connects to a node at the last known address of its name, and follows the name when the node moves."""

from __future__ import annotations

import asyncio
import copy
import socket
import ssl as ssl_module
from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any

import aiohttp
from aiohttp.abc import AbstractResolver, ResolveResult
from aiohttp.connector import Connection
from yarl import URL

from ...call_future import cancel_tasks
from .host_names import HostName, host_name

# Seconds that a new client gives a lookup before it uses the last answer. The name may mean another database by now,
# and only a client that knows its identity would notice that.
FRESH_ANSWER_WAIT = 0.25
# Seconds between lookups while requests fail on open connections.
LOOKUP_INTERVAL = 1.0


class Resolver(AbstractResolver):
    """A resolver that starts a lookup for each connection, but answers from the last one if it can."""

    def __init__(self, knows_identity: Callable[[], bool]) -> None:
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
        return [
            ResolveResult(hostname=host, host=address.ip, port=port, family=address.family, proto=0, flags=flags)
            for address in name.addresses
        ]

    async def close(self) -> None:
        """Do nothing, because the lookups belong to the process."""


class Connector(aiohttp.TCPConnector):
    """The connections of one client. `is_working` is True if its last request succeeded."""

    def __init__(self, ssl: ssl_module.SSLContext | None, knows_identity: Callable[[], bool]) -> None:
        resolver = Resolver(knows_identity)
        super().__init__(limit=0, ssl=ssl or True, keepalive_timeout=30, use_dns_cache=False, resolver=resolver)
        self.is_working = False

    async def connect(
        self, req: aiohttp.ClientRequest, traces: list[Any], timeout: aiohttp.ClientTimeout
    ) -> Connection:
        """Return a connection. While requests fail, replace one to an address that the name no longer has.

        Another server may answer at a node's old address. Retries would keep the connection to it alive forever.
        """
        connection = await super().connect(req, traces, timeout)
        if self.is_working or (name := _name_in(req.url)) is None:
            return connection
        if name.age > LOOKUP_INTERVAL:
            name.refresh()
        peer = connection.transport.get_extra_info("peername") if connection.transport else None
        if not peer or any(address.ip.partition("%")[0] == peer[0] for address in name.addresses):
            return connection
        connection.close()
        return await super().connect(req, traces, timeout)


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
