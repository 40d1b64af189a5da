"""Asks the nodes to cut their Raft logs, in the background. `log_size.py` decides when and where."""

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress

import aiohttp
import orjson

from ...call_future import cancel_tasks
from ...errors import RqfastError
from ...sql import Statements
from ...sql.objects import SCHEMA_VERSION
from .http.client import EXECUTE, READ_WEAK, RqliteClient, deadline_in
from .http.cluster import parse_nodes
from .http.identity import STORE
from .http.replies import HttpReply
from .log_size import MAX_LOG, NodeLog, Traffic, entries_to_keep

log: logging.Logger = logging.getLogger("rqfast")

NODES = "/nodes?ver=2&nonvoters&timeout=1s"
# The seconds for a report of a node, which waits for the write that it is applying, and for a whole cut.
STATUS_TIMEOUT, CUT_TIMEOUT = 10.0, 120.0
# How long a cut waits for a busy node, and the pause between two reports, in seconds.
BUSY_TIMEOUT, BUSY_PAUSE = 10.0, 0.2
# Closing waits for a cut for at most this many seconds and round trips.
CLOSE_SECONDS, CLOSE_TRIPS = 1.0, 10
# A snapshot that has begun needs no client. So closing waits only until its request has arrived, or is refused.
SEND_SECONDS, SEND_TRIPS = 0.1, 3
_NETWORK_ERRORS = (aiohttp.ClientError, TimeoutError, OSError)
# These statuses will not change by themselves. rqlite sends the first, and proxies the others.
_REFUSALS = (401, 403, 404, 405)

# The clusters about which this process has warned. A worker or a hub has several clients.
_warned: set[frozenset[str]] = set()


class LogTrimmer:
    """Cuts the logs when the traffic of a client has made them large. Belongs to the client's event loop.

    Attributes:
        is_held: a hub has a client that wants no cuts.
    """

    def __init__(self, client: RqliteClient, statements: Statements, now: Callable[[], float], is_on: bool) -> None:
        self._client, self._statements, self._now = client, statements, now
        self._is_on = is_on
        self.is_held: bool = False
        self._task: asyncio.Task[None] | None = None
        self.traffic = Traffic()
        self._is_cutting = asyncio.Event()
        client.on_write = self._on_write

    def _on_write(self, size: int) -> None:
        self.traffic.on_write(size)
        self._look_if_due()

    def _look_if_due(self) -> None:
        if not (self.traffic.is_due and self._is_on) or self.is_held:
            return
        if (node := self._client.cluster.leader) and (self._task is None or self._task.done()):
            self._task = asyncio.create_task(self._run(node, self.traffic.begin_look()), name="rqfast: size of the log")

    async def close(self, trip: float) -> None:
        """Give a cut a moment, or short programs would never finish one. `trip` is the round trip, in seconds."""
        self._look_if_due()
        task, self._task, self._is_on = self._task, None, False
        if task is not None and not task.done() and task.get_loop() is asyncio.get_running_loop():
            trip, cutting = min(trip, CLOSE_SECONDS / 2), asyncio.create_task(self._is_cutting.wait())
            try:
                seconds = CLOSE_SECONDS + CLOSE_TRIPS * trip
                await asyncio.wait([task, cutting], timeout=seconds, return_when=asyncio.FIRST_COMPLETED)
                if cutting.done():
                    await asyncio.wait([task], timeout=SEND_SECONDS + SEND_TRIPS * trip)
            finally:
                await cancel_tasks(task, cutting)

    async def _run(self, node: str, request_size: int) -> None:
        try:
            async with asyncio.timeout(CUT_TIMEOUT):
                await self._trim(node, request_size)
        except Exception as error:  # No caller waits for this, and the next look tries again.
            is_expected = isinstance(error, (RqfastError, *_NETWORK_ERRORS))
            log.debug("the logs of the nodes were not cut: %r", error, exc_info=not is_expected)

    async def _trim(self, node: str, request_size: int) -> None:
        reply = await self._status(node)
        if reply.status in _REFUSALS and self.traffic.total > MAX_LOG:
            self._warn_of_refusal(reply, "status")
        first = _log_of(reply)
        if first is None or not first.needs_cut or not await self._take_turn(first):
            return
        self.traffic.on_turn()
        logs = await self._read_logs(node, first)
        # Under load, one of several nodes is often in a snapshot of its own. That must not cost the whole turn.
        until = deadline_in(BUSY_TIMEOUT)()
        while any(one.is_busy for one in logs.values()) and asyncio.get_running_loop().time() < until:
            await asyncio.sleep(BUSY_PAUSE)
            logs = await self._find(first, list(logs))
        keep = entries_to_keep(first, list(logs.values()), request_size)
        if keep is None:
            log.debug("the logs of the nodes were not cut, because a node is down, busy or behind")
            return
        log.debug("asked the nodes to cut their logs to %d entries", keep)
        self._is_cutting.set()
        try:
            await asyncio.gather(*(self._cut(address, keep) for address in logs))
        finally:
            self._is_cutting.clear()

    async def _take_turn(self, first: NodeLog) -> bool:
        """Return whether this client may cut the logs. All others see the same large log until the cut has ended."""
        client, name = self._client, "trim_queue"
        read = [self._statements.opening[name], SCHEMA_VERSION]
        queue = await client.send_until_answered(
            READ_WEAK, [read], lambda rows: rows[0][0][0], names=[name], deadline=deadline_in(STATUS_TIMEOUT)
        )
        name = "trim_turn"
        write = [Statements(queue or None).opening[name], *first.turn, self._now()]
        return await client.send_until_answered(
            EXECUTE, [write], lambda rows: rows[0] == [[1]], names=[name], deadline=deadline_in(STATUS_TIMEOUT)
        )

    async def _read_logs(self, node: str, first: NodeLog) -> dict[str, NodeLog]:
        """Return the log of each node that answers, by its address."""
        if len(first.members) == 1:
            # It may advertise any address, as behind a mapped port.
            return await self._find(first, [node])
        listed = await self._reachable(node)
        if listed.keys() != first.members:
            return {}
        cluster = self._client.cluster
        advertised = [address for address in listed.values() if address] if cluster.discover else []
        logs = await self._find(first, [*advertised, *cluster.seeds])
        if len(logs) < len(listed) and await self._reachable(node) == listed:
            self._warn(
                f"this client reaches only {len(logs)} of the {len(listed)} nodes directly",
                "Name each node in the URL, or let the nodes advertise addresses that clients can reach "
                "(rqlited -http-adv-addr)",
            )
        return logs

    async def _reachable(self, node: str) -> dict[str, str | None]:
        """Return the addresses of the nodes that are up, by id."""
        listed = parse_nodes((await self._client.get(node, NODES)).body)
        return {name: self._client.cluster.address(address) for name, address, _, is_up in listed if is_up}

    async def _find(self, first: NodeLog, addresses: list[str]) -> dict[str, NodeLog]:
        """Ask all addresses at once, until each member has answered at one of them."""
        asking = [asyncio.create_task(self._read_log(address)) for address in dict.fromkeys(addresses)]
        found: dict[str, tuple[str, NodeLog]] = {}
        try:
            for answer in asyncio.as_completed(asking):
                address, one = await answer
                if one is not None and one.members == first.members:
                    found.setdefault(one.node, (address, one))
                if found.keys() == first.members:
                    break
            return dict(found.values())
        finally:
            await cancel_tasks(*asking)

    async def _read_log(self, address: str) -> tuple[str, NodeLog | None]:
        with suppress(*_NETWORK_ERRORS):
            async with asyncio.timeout(STATUS_TIMEOUT):
                # Behind a tunnel, an advertised address may lead to any database.
                if not await self._client.identity.is_foreign(address):
                    return address, _log_of(await self._status(address))
        return address, None

    async def _status(self, address: str) -> HttpReply:
        async with asyncio.timeout(STATUS_TIMEOUT):
            reply = await self._client.get(address, STORE)
            # rqlite fails if a snapshot deletes a file while it measures its folder (v10.2.7, `Store.Stats`).
            return await self._client.get(address, STORE) if reply.status == 500 else reply

    async def _cut(self, address: str, keep: int) -> None:
        with suppress(*_NETWORK_ERRORS):
            reply = await self._client.post(address, f"/snapshot?trailing_logs={keep}", b"")
            if reply.status in _REFUSALS:
                self._warn_of_refusal(reply, "snapshot")

    def _warn_of_refusal(self, reply: HttpReply, name: str) -> None:
        remedy = f'Give the user the permission "{name}"' if reply.by_rqlite else f"Let the proxy pass /{name}"
        self._warn(f"{reply.node} refused /{name} with status {reply.status}", remedy)

    def _warn(self, cause: str, remedy: str) -> None:
        if (cluster := frozenset(self._client.cluster.seeds)) not in _warned:
            _warned.add(cluster)
            log.warning(
                "cannot cut the Raft log, because %s. Nothing is lost, but a large log makes a node slow for good. "
                "%s. To leave the log alone, pass trim_log=False or set RQFAST_TRIM_LOG=0",
                cause,
                remedy,
            )


def _log_of(reply: HttpReply) -> NodeLog | None:
    with suppress(ValueError):
        return NodeLog.parse(orjson.loads(reply.body)) if reply.status == 200 else None
    return None
