"""Finds the leader, and refreshes the addresses of the nodes in the background."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import weakref
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import aiohttp

from ....call_future import cancel_tasks
from ....errors import RqfastError, Unavailable
from .cluster import Named
from .connector import CONNECT_TIMEOUT
from .identity import FOREIGN
from .replies import REFUSED, HttpReply, ReplyKind, describe_error, tls_error, tls_required_error

if TYPE_CHECKING:
    from .client import RqliteClient

log: logging.Logger = logging.getLogger("rqfast")

# Timeouts of a lookup: how long a node waits for the other nodes' addresses, and how long (s) the client waits for it.
# Lookups are quick if addresses are known. After failures, every fourth one also starts a full lookup, because the
# addresses may have changed.
QUICK_LOOKUP, FULL_LOOKUP = ("250ms", 0.75), ("1s", 1.5)
FULL_LOOKUP_EVERY = 4
# Maximum age of the known addresses, in seconds. An idle client refreshes them a little later.
ADDRESS_TTL = 30.0
IDLE_TTL_FACTOR = 1.2
# Seconds between lookups while a request is unanswered. The interval grows after the time that an election
# may take, because then the leader is just slow.
ASK_EVERY, ASK_EVERY_LATER, MAX_ELECTION_SECONDS = 0.25, 2.0, 6.0


def next_lookup(asked_at: float, since: float) -> float:
    """Return the time of the next lookup, for a request that has been unanswered since `since`."""
    return asked_at + (ASK_EVERY if asked_at - since < MAX_ELECTION_SECONDS else ASK_EVERY_LATER)


class LeaderFinder:
    """Finds the leader of one cluster. Belongs to one event loop."""

    def __init__(self, client: RqliteClient) -> None:
        self._client = client
        self._cluster = client.cluster
        self._finding: asyncio.Task[str | None] | None = None
        self._learning: asyncio.Task[None] | None = None
        self._learn_at = -math.inf
        self._is_stopped = False
        self._idle_refresh_timer: asyncio.TimerHandle | None = None
        # Failed lookups in a row.
        self._failed_lookups = 0
        # The last error of each node, for messages.
        self._errors: dict[str, str] = {}
        # Nodes that work only after the user changes the configuration, such as TLS.
        self._config_errors: dict[str, RqfastError] = {}
        # Unusable addresses of leaders that were already logged.
        self._unusable: set[str] = set()
        # Addresses of leaders that led to the client's database at their last check.
        self._checked: set[str] = set()
        # A leader whose address cannot be checked without the identity, and the node that named it.
        self._unchecked: tuple[Named, str] | None = None

    async def current(self) -> str | None:
        """Return the known leader, or look it up. Return None if no node knows one."""
        return self._cluster.leader or await self.find()

    async def find(self, suspect: str | None = None) -> str | None:
        """Ask the nodes for the leader. Concurrent callers share one lookup.

        Args:
            suspect: a leader that does not answer. It is not asked or returned.
        """
        cluster = self._cluster
        if not cluster.discover:
            cluster.leader = cluster.next_seed()
            return cluster.leader
        if suspect is not None and cluster.leader not in (None, suspect):
            return cluster.leader  # already found
        if self._finding is None or self._finding.done():
            self._finding = asyncio.create_task(self._ask_all(suspect), name="rqfast: who leads")
        return await asyncio.shield(self._finding)

    async def use_advertised(self) -> None:
        """Change to the leader's own address if it passes the checks. Call it once the identity is known."""
        unchecked, self._unchecked = self._unchecked, None
        if unchecked is not None:
            await self._follow(*unchecked, None)

    def answered(self, node: str) -> None:
        """Note that a node answered. If the known addresses are old, refresh them in the background.

        Nodes may move one after another, until none of the old addresses works. So idle clients refresh them too.
        """
        if self._errors:
            self._errors.clear()
        loop = asyncio.get_running_loop()
        if self._cluster.discover and loop.time() >= self._learn_at:
            self._learn_at = loop.time() + ADDRESS_TTL
            self._refresh_in_background([node], None)

    def refused(self, node: str) -> None:
        """Note for error messages that a node has refused the connection of a request."""
        self._errors[node] = REFUSED

    def pointed_away(self) -> None:
        """Note a redirect. The known addresses may be old, so refresh them soon."""
        self._learn_at = -math.inf

    def stop(self) -> list[asyncio.Task[Any]]:
        """Start no further refresh. Return the tasks of the last lookups, which the caller must cancel."""
        self._is_stopped = True
        if self._idle_refresh_timer is not None:
            self._idle_refresh_timer.cancel()
        return [task for task in (self._finding, self._learning) if task is not None]

    def unavailable(self, text: str) -> Unavailable:
        """Return the error that nothing was applied."""
        nodes = self._cluster.nodes
        tried = [f"{node} ({self._errors[node]})" if node in self._errors else node for node in nodes]
        return Unavailable(
            f"no leader answered in time: {text}; nothing was applied, try again. Nodes tried: {', '.join(tried)}",
            nodes,
        )

    @property
    def trouble(self) -> str:
        """The errors of the last lookup, "" if it found a leader."""
        if len(self._cluster.nodes) == 1:
            return "; ".join(self._errors.values())
        return "; ".join(f"{node}: {trouble}" for node, trouble in self._errors.items())

    @property
    def _nodes(self) -> Sequence[str]:
        """The addresses that may get requests. Without an identity, only the URL says which database is meant."""
        return self._cluster.seeds if self._client.identity.id is None else self._cluster.nodes

    async def _ask_all(self, suspect: str | None) -> str | None:
        nodes = [node for node in self._nodes if node != suspect]
        known = self._cluster.knows_all
        if known and self._failed_lookups % FULL_LOOKUP_EVERY == FULL_LOOKUP_EVERY - 1:
            self._refresh_in_background(nodes, suspect)
        asked = [
            asyncio.create_task(self._ask_node(node, suspect, QUICK_LOOKUP if known else FULL_LOOKUP)) for node in nodes
        ]
        try:
            for answer in asyncio.as_completed(asked):
                leader = await answer
                if leader is not None:
                    self._errors.clear()
                    self._failed_lookups = 0
                    return leader
            self._failed_lookups += 1
            if suspect is None and all(node in self._config_errors for node in nodes):
                raise self._config_errors[nodes[0]]
            return None
        finally:
            await cancel_tasks(*asked)

    async def _ask_node(self, node: str, suspect: str | None, form: tuple[str, float]) -> str | None:
        self._config_errors.pop(node, None)
        try:
            reply = await self._list_nodes(node, form)
            if suspect is not None and self._cluster.is_led_by(suspect, reply.body) and await self._is_up(suspect):
                self._record_error(node, f"knows no other leader than {suspect}, which is up but slow", None)
                return None
            async with asyncio.timeout(form[1]):
                if await self._client.identity.is_foreign(node):
                    self._record_error(node, FOREIGN, None)
                    self._client.distrust(node, "")
                    return None
                if reply.status in (401, 403):
                    return await self._ask_by_query(node, suspect)
        except (aiohttp.ClientError, TimeoutError, OSError) as error:
            # On Windows, a quick lookup times out before a closed port is reported as refused. That timeout must not
            # replace an earlier "connection refused" in error messages.
            if not (form == QUICK_LOOKUP and isinstance(error, TimeoutError) and self._errors.get(node) == REFUSED):
                self._record_error(node, describe_error(error), tls_error(error, node))
            return None
        named = self._cluster.learn(reply.body) if reply.status == 200 else None
        leader = None if named is None else await self._follow(named, node, suspect)
        if leader is not None:
            return leader
        found = reply.body[:60].decode("utf-8", "replace").strip()
        is_listing = reply.status == 200 and b'"nodes"' in reply.body
        text = "knows no leader" if is_listing else f"HTTP {reply.status} {found!r}"
        if named is not None:
            text = f"knows no other leader than {named.address}, which does not answer"
        self._record_error(node, text, tls_required_error(reply.body, node))
        return None

    async def _is_up(self, node: str) -> bool:
        """Return True if this client reaches the node.

        Do not use SQL here. For each extra read, a busy node opens a SQLite connection and parses the whole schema,
        even if the client has already timed out.
        """
        try:
            reply = await self._list_nodes(node, QUICK_LOOKUP)
        except aiohttp.ClientError, TimeoutError, OSError:
            return False
        return reply.status == 200

    async def _list_nodes(self, node: str, form: tuple[str, float]) -> HttpReply:
        others_within, within = form
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT if form == FULL_LOOKUP else within):
                return await self._client.get(node, f"/nodes?ver=2&timeout={others_within}")
        except aiohttp.ClientError, TimeoutError, OSError:
            self._client.distrust(node, "")
            raise

    async def _follow(self, named: Named, node: str, suspect: str | None) -> str | None:
        """Return the result of `_way_to`, and schedule the next lookup."""
        before = len(self._unusable)
        leader = await self._way_to(named, node, suspect)
        if leader is not None:
            # If the leader's address has just proved unusable, check it again soon, because the leader may only be
            # starting. Otherwise, another node would forward all requests for ADDRESS_TTL seconds.
            self._ask_again_in(ADDRESS_TTL if len(self._unusable) <= before else FULL_LOOKUP[1])
        return leader

    def _record_error(self, node: str, text: str, refusal: RqfastError | None) -> None:
        self._errors[node] = text
        if refusal is not None:
            self._config_errors[node] = refusal

    async def _ask_by_query(self, node: str, suspect: str | None) -> str | None:
        """Find the leader with a query, if the user may not read /nodes. Other nodes redirect it."""
        result = await self._client.ask_leader(node)
        if result.error is not None:
            raise result.error
        if result.kind is ReplyKind.APPLIED:
            return await self._way_to(Named(node, True), node, suspect)
        if result.leader:
            return await self._way_to(Named(self._cluster.address(result.leader) or "", True), node, suspect)
        return None

    async def _way_to(self, leader: Named, node: str, suspect: str | None) -> str | None:
        """Choose where requests go, and return it.

        They go to the leader if this client can use its address. Otherwise they go to the node that named the leader,
        which forwards them. Return None if neither reaches it, or if it is the suspect.
        """
        address, is_reached = leader
        if address == suspect and not is_reached:
            return None
        self._unchecked = None
        if address in self._cluster.nodes and address not in self._nodes:
            if not is_reached:
                return None
            self._unchecked = leader, node
            self._cluster.forward_by(node)
            return node
        trouble = "" if address == node else await self._trouble_with(address, node)
        if not trouble:
            self._unusable.discard(address)
            if address == suspect:
                return None
            self._cluster.send_to(address)
            return address
        if not is_reached:
            return None
        if address not in self._unusable:
            self._unusable.add(address)
            log.warning(
                "cannot use the address %r of the leader (%r). Requests go through %s, which forwards them. "
                "Let the nodes advertise addresses that clients can reach (rqlited -http-adv-addr)",
                address,
                trouble,
                node,
            )
        self._cluster.forward_by(node)
        return node

    async def _trouble_with(self, leader: str, node: str) -> str:
        """Return why this client cannot use the address that `node` gave for the leader, "" if it can."""
        if leader not in self._cluster.nodes:
            # Do not even probe an address that nobody has listed, because each request contains the credentials.
            return "neither the URL nor a node lists it"
        # An address from the URL, or one that has passed before, stays in use if the check of its identity times out.
        # Its node may only be slow.
        is_known = self._client.identity.is_named(leader) or leader in self._checked
        until = asyncio.get_running_loop().time() + (QUICK_LOOKUP if is_known else FULL_LOOKUP)[1]
        checking = asyncio.create_task(self._client.identity.may_lead(leader, node))
        try:
            result = await self._client.ask_leader(leader)
            if result.unreachable or result.error is not None:
                return result.text
            async with asyncio.timeout_at(until):
                if not await checking:
                    self._checked.discard(leader)
                    return FOREIGN
            self._checked.add(leader)
            return ""
        except (aiohttp.ClientError, TimeoutError, OSError) as error:
            return "" if is_known else describe_error(error)
        finally:
            await cancel_tasks(checking)

    def _refresh_in_background(self, nodes: list[str], suspect: str | None) -> None:
        if not self._is_stopped and (self._learning is None or self._learning.done()):
            self._learning = asyncio.create_task(
                self._refresh_addresses(nodes, suspect), name="rqfast: where the nodes are"
            )

    async def _refresh_addresses(self, nodes: list[str], suspect: str | None) -> None:
        others = [node for node in self._nodes if node not in nodes and node != suspect]
        is_told = await self._try_lookup(nodes, suspect) or await self._try_lookup(others, suspect)
        # If a redirect during this lookup has asked for a refresh (`pointed_away`), this lookup counts as that refresh.
        self._ask_again_in(ADDRESS_TTL if is_told else FULL_LOOKUP[1])

    def _ask_again_in(self, seconds: float) -> None:
        loop = asyncio.get_running_loop()
        self._learn_at = loop.time() + seconds
        if self._idle_refresh_timer is not None:
            self._idle_refresh_timer.cancel()
        if not self._is_stopped:
            # The timer must not keep an unused finder alive.
            self._idle_refresh_timer = loop.call_later(ADDRESS_TTL * IDLE_TTL_FACTOR, _remind, weakref.ref(self))

    def ask_when_idle(self) -> None:
        """Refresh the addresses of an idle client, from the leader if it is known."""
        leader = self._cluster.leader
        self._refresh_in_background(list(self._nodes) if leader is None else [leader], None)

    async def _try_lookup(self, nodes: list[str], suspect: str | None) -> bool:
        """Return True if one of the nodes names a leader."""

        async def ask(node: str) -> str | None:
            # No caller waits for this background lookup. If the credentials are wrong, the next request reports that.
            with contextlib.suppress(RqfastError):
                return await self._ask_node(node, suspect, FULL_LOOKUP)
            return None

        # Without `return_exceptions`, a cancelled `gather` would end before each task has closed its socket.
        answers = await asyncio.gather(*map(ask, nodes), return_exceptions=True)
        for answer in answers:
            if isinstance(answer, BaseException):
                raise answer
        return any(answers)


def _remind(leaders: weakref.ref[LeaderFinder]) -> None:
    found = leaders()
    if found is not None:
        found.ask_when_idle()
