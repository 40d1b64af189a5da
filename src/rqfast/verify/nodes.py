"""The nodes of a cluster: their progress, and reads from a single node."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

import aiohttp
import orjson

from ..backends.rqlite.http.client import RqliteClient
from ..backends.rqlite.http.connector import wait_for_address
from ..backends.rqlite.http.identity import FOREIGN
from ..backends.rqlite.http.replies import describe_error
from ..backends.rqlite.log_size import NodeLog
from ..errors import ConfigError, Unavailable
from .report import NodeState

# Reads the data of the node itself, without asking the leader.
LOCAL_READ = "/db/query?level=none"
# How long a node may take to report its status, and to read a page of a table, in seconds.
STATUS_TIMEOUT, READ_TIMEOUT = 3.0, 60.0
# The leader asks the other nodes for their addresses. It gets this part of the status timeout.
LEADER_SHARE = 2 / 3
POLL_INTERVAL = 0.1
# Nodes can report different stored entries although they hold the same data, if one of them started from a snapshot.
# They count as equal after this time without any progress, in seconds.
STABLE_AFTER = 3.0


class NodeLost(Exception):
    """A node did not answer. Its state has the reason."""


class Nodes:
    """All nodes of a cluster.

    Args:
        client: The connection to the cluster.
        timeout: How long a node may take to report its status, in seconds.
        lookup_timeout: How long the first lookup of its name may take before that, in seconds.
    """

    def __init__(self, client: RqliteClient, timeout: float = STATUS_TIMEOUT, *, lookup_timeout: float = 0.0) -> None:
        self._client = client
        self._timeout = timeout
        self._lookup_timeout = lookup_timeout
        self.states: list[NodeState] = []
        # The last report of each node about its log, by id.
        self.logs: dict[str, NodeLog] = {}

    @property
    def readable(self) -> list[str]:
        """The ids of the nodes that answer."""
        return [state.node for state in self.states if not state.error]

    async def find(self, known: Sequence[NodeState] = ()) -> None:
        """Ask the leader for all nodes, and read their status.

        The leader does not tell the address of a dead node. It is taken from `known`, the nodes that were found before.

        Raises:
            Unavailable: There is no leader.
            ConfigError: The credentials are wrong.
        """
        leader = await self._client.leaders.current()
        if leader is None:
            raise self._client.leaders.unavailable("none was found")
        share = self._timeout * LEADER_SHARE * 1000
        listed = await self._ask(leader, f"/nodes?ver=2&nonvoters&timeout={share:.0f}ms", self._timeout)
        by_id = await self._seeds()
        try:
            self.states = [self._state(node, by_id, known) for node in listed["nodes"]]
        except (KeyError, TypeError, AttributeError) as error:
            raise Unavailable(f"{leader}: unexpected answer to /nodes", (leader,)) from error
        await asyncio.gather(*(self._first_refresh(state, leader) for state in self.states if not state.error))

    async def find_without_leader(self, known: Sequence[NodeState] = ()) -> None:
        """Read the status of the `known` nodes and of the addresses in the URL."""
        ids = {state.address: state.node for state in known if state.address and FOREIGN not in state.error}
        addresses = dict.fromkeys([*ids, *self._client.cluster.seeds])
        self.states = [NodeState(ids.get(address, ""), address) for address in addresses]
        await asyncio.gather(*(self._first_refresh(state, None) for state in self.states))

    async def refresh(self) -> None:
        """Read the status of the nodes. A node that does not answer gets an error and is not asked again."""
        await asyncio.gather(*(self._refresh(state) for state in self.states if not state.error))

    async def read(self, node: str, statement: Sequence[Any]) -> tuple[list[str], list[list[Any]]] | str:
        """Run a query on one node. Return its columns and rows, or the error if the node cannot run it.

        Raises:
            NodeLost: The node did not answer.
        """
        state = next(state for state in self.states if state.node == node)
        assert state.address is not None
        try:
            answer = await self._ask(state.address, LOCAL_READ, READ_TIMEOUT, orjson.dumps([statement]))
            result = answer if "error" in answer else answer["results"][0]
            if "error" in result:
                return str(result["error"])
            return result.get("columns") or [], result.get("values") or []
        except (Unavailable, KeyError, IndexError, AttributeError, TypeError) as error:
            state.error = str(error) if isinstance(error, Unavailable) else "unexpected answer to a query"
            raise NodeLost(node) from error

    def _state(self, node: dict[str, Any], by_id: dict[str, str], known: Sequence[NodeState]) -> NodeState:
        """Return the state of a node from the leader's list."""
        listed = node.get("api_addr") or None
        address = by_id.get(node["id"]) or (self._client.cluster.address(listed) if listed else None)
        state = NodeState(str(node["id"]), address)
        if address is None:
            state.address = next((before.address for before in known if before.node == state.node), None)
            place = state.address or f"raft address {node.get('addr')}"
            state.error = f"{place}: down ({node.get('error') or 'it has no HTTP address'})"
        return state

    async def _first_refresh(self, state: NodeState, leader: str | None) -> None:
        """Read the status of a node. If its address is not in the URL, check that it leads to this cluster."""
        address, client = state.address, self._client
        assert address is not None
        if not client.cluster.discover and address not in client.cluster.seeds:
            state.error = f"{address}: not asked, because discovery is off; add the node to the URL"
            return
        await wait_for_address([address], self._lookup_timeout)
        if leader is not None and leader != address and not client.identity.is_named(address):
            try:
                async with asyncio.timeout(self._timeout):
                    if await client.identity.is_outside(address, leader):
                        state.error = f"{address}: {FOREIGN}"
            except (aiohttp.ClientError, TimeoutError, OSError) as error:
                state.error = f"{address}: no answer ({describe_error(error)})"
        if not state.error:
            await self._refresh(state)

    async def _refresh(self, state: NodeState) -> None:
        assert state.address is not None
        try:
            found = (await self._ask(state.address, "/status", self._timeout))["store"]
            raft = found["raft"]
            state.leads = raft["state"] == "Leader"
            state.applied, state.last = int(raft["applied_index"]), int(raft["last_log_index"])
            state.stored, state.pending = int(found.get("fsm_index", -1)), int(raft.get("fsm_pending", 0))
        except (Unavailable, KeyError, TypeError, ValueError) as error:
            unexpected = f"{state.address}: unexpected answer to /status"
            state.error = str(error) if isinstance(error, Unavailable) else unexpected
            return
        state.node = state.node or str(found.get("node_id"))
        if str(found.get("node_id")) != state.node:
            state.error = f"{state.address}: node {found.get('node_id')} answers at this address"
        elif log := NodeLog.parse(found):
            self.logs[state.node] = log

    async def _seeds(self) -> dict[str, str]:
        """Return the addresses in the URL by node id. Those that the nodes report may be unreachable from here."""

        async def ask(seed: str) -> tuple[str, str] | None:
            await wait_for_address([seed], self._lookup_timeout)
            try:
                # A node of another database may have the same id.
                async with asyncio.timeout(self._timeout):
                    if await self._client.identity.is_foreign(seed):
                        return None
                return str((await self._ask(seed, "/status", self._timeout))["store"]["node_id"]), seed
            except Unavailable, KeyError, TypeError, aiohttp.ClientError, TimeoutError, OSError:
                return None

        found = await asyncio.gather(*(ask(seed) for seed in self._client.cluster.seeds))
        return dict(pair for pair in found if pair is not None)

    async def _ask(self, address: str, path: str, timeout: float, body: bytes | None = None) -> Any:
        """Send a GET, or a POST with a body, to one node. Return the JSON of its answer."""
        client = self._client
        try:
            async with asyncio.timeout(timeout):
                reply = await (client.get(address, path) if body is None else client.post(address, path, body))
        except (aiohttp.ClientError, TimeoutError, OSError) as error:
            raise Unavailable(f"{address}: no answer ({describe_error(error)})", (address,)) from error
        path = path.partition("?")[0]
        if reply.status in (401, 403):
            permission = "status" if body is None else "query"
            raise ConfigError(f"{address} refused {path} ({reply.status}): the user needs the permission {permission}")
        if reply.status != 200:
            raise Unavailable(f"{address}: HTTP {reply.status} to {path}", (address,))
        try:
            return orjson.loads(reply.body)
        except ValueError as error:
            raise Unavailable(f"{address}: the answer to {path} is not JSON", (address,)) from error


def progress_markers(states: Sequence[NodeState]) -> tuple[tuple[int, ...], ...]:
    """Return the numbers that change when a node applies a log entry."""
    return tuple((state.applied, state.stored, state.last, state.pending) for state in states if not state.error)


def have_same_index(states: Sequence[NodeState], is_stable: bool) -> bool:
    """Return True if all nodes that answer have applied and stored the same log entries.

    `is_stable` means that nothing has changed for a while. Then the last stored entries may differ.
    """
    able = [state for state in states if not state.error]
    if not able or any(state.pending for state in able):
        return False
    # A node that has just installed a snapshot has applied more than its log holds.
    if len({state.applied for state in able}) > 1 or any(state.last > state.applied for state in able):
        return False
    return is_stable or len({state.stored for state in able}) == 1


def describe(states: Sequence[NodeState]) -> str:
    """Describe the progress of each node."""
    return ", ".join(
        f"node {state.node} applied {state.applied} and stored {state.stored} of {state.last}"
        for state in states
        if not state.error
    )


async def wait_for_same_index(nodes: Nodes, deadline: float) -> bool:
    """Wait until all nodes that answer are at the same index and nothing changes. Return False after the deadline."""
    loop = asyncio.get_running_loop()
    changed_at, stable_after = loop.time(), min(STABLE_AFTER, max(0.0, deadline - loop.time()) / 2)
    before = progress_markers(nodes.states)
    while True:
        await asyncio.sleep(POLL_INTERVAL)
        await nodes.refresh()
        now = progress_markers(nodes.states)
        if now != before:
            changed_at = loop.time()
        elif have_same_index(nodes.states, loop.time() - changed_at > stable_after):
            return True
        if loop.time() >= deadline:
            return False
        before = now
