"""Keeps a client on one database.

A node that lost its disk may start again as a cluster of its own, and it then calls itself the leader. Each database
therefore has a random identity, in a table with one row. A new client compares its addresses first (`choose`). Once
it knows the identity, every node that answers with another one is ignored.

The identity comes only from the addresses in the URL. Behind a tunnel, an address that a node advertises may lead to
any database. So a client uses no such address before it knows the identity.
"""

import asyncio
import logging
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import aiohttp
import orjson

from ....call_future import cancel_tasks
from ....errors import SchemaError, Unavailable
from ....sql.loader import FILES
from .concurrently import both
from .connector import wait_for_address
from .replies import ReplyKind, SendResult, classify_reply

if TYPE_CHECKING:
    from .client import RqliteClient

log: logging.Logger = logging.getLogger("rqfast")

# A read of the node's own copy of the database, whichever node leads.
OWN_COPY = "/db/query?level=none"
STORE = "/status?key=store"
# The name of the statement that `bind` adds to a request.
NAME = "identity"
# Seconds that a new client waits for replies. It waits longer than FIRST_WAIT only if there is no majority by then.
FIRST_WAIT, MAX_WAIT = 1.0, 3.0
DELAY = 0.1
FOREIGN = "it belongs to another database"

_GUARD_FAILED = "NOT NULL constraint failed: rqfast_database.id"
_NO_TABLE = re.compile(r"no such table: (?:main\.)?([^\s;]+)")


@dataclass(frozen=True)
class Answer:
    """An address and its database.

    Attributes:
        address: the address.
        identity: the identity in the node's own copy, "" if it has none.
        leader: the Raft address of the leader that the node follows, "" if it knows none.
        nodes: the number of nodes in its cluster, 0 if unknown.
        leads: the node is that leader.
    """

    address: str
    identity: str
    leader: str
    nodes: int = 0
    leads: bool = False


@dataclass(frozen=True)
class Process:
    """A running node, with the ids of all nodes of its cluster."""

    node_id: str
    started: str
    members: frozenset[str]

    def excludes(self, other: Process) -> bool:
        """Return True if `other` cannot be in this node's cluster."""
        if self.node_id == other.node_id:
            return self.started != other.started
        return bool(self.members) and other.node_id not in self.members


def group(answers: Sequence[Answer]) -> dict[str, list[Answer]]:
    """Group the addresses by database.

    Nodes with the same identity belong together. A node without one belongs to its leader. It is new, or an old version
    of rqfast created the database.
    """
    by_leader = {answer.leader: answer.identity for answer in answers if answer.identity and answer.leader}
    groups: dict[str, list[Answer]] = {}
    for answer in answers:
        database = answer.identity or by_leader.get(answer.leader) or answer.leader
        groups.setdefault(database, []).append(answer)
    return groups


def majority(answers: Sequence[Answer], count: int) -> list[Answer]:
    """Return the addresses of the database that more than half of `count` addresses belong to, [] if there is none."""
    for database, members in group(answers).items():
        if database and 2 * len(members) > count:
            return members
    return []


class Identity:
    """The database that a client belongs to. `id` is its identity, None until it is known."""

    def __init__(self, client: RqliteClient) -> None:
        self.id: str | None = None
        self._client = client
        self._cluster = client.cluster
        # Addresses that belong to another database. Used only until the identity is known.
        self._strays: frozenset[str] = frozenset()
        # Advertised addresses that lead to another cluster. It has the same identity if it was loaded from a backup.
        self._outsiders: set[str] = set()
        statements = FILES.templates("opening.sql")
        self._read, self._guard = statements["identity_read"], statements["identity_guard"]
        self._read_with_table = statements["identity_and_table"]
        self._read_queue = statements["registry_has"]

    # -- requests of a client that knows the identity ---------------------------------------------------------

    def bind(
        self, path: str, statements: Sequence[Sequence[Any]], names: list[str]
    ) -> tuple[Sequence[Sequence[Any]], list[str]]:
        """Add a last statement that returns the identity (to a read) or fails in any other database (to a write).

        Numbered requests need none, because only the right database has the lane's row.
        """
        if self.id is None:
            return statements, names
        last = [self._read] if path.startswith("/db/query") else [self._guard, self.id]
        return [*statements, last], [*names, NAME]

    async def check(self, node: str, result: SendResult, names: list[str]) -> SendResult:
        """Return the result, or "not applied" if the node that sent it belongs to another database."""
        if self.id is None:
            return result
        if result.kind is ReplyKind.APPLIED:
            identity = result.rows[-1] if names[-1:] == [NAME] and len(result.rows) == len(names) else None
            return result if identity is None or identity == [[self.id]] else _foreign()
        if _GUARD_FAILED in result.text:
            return _foreign()
        # Another database lacks the lane's row, and perhaps the tables.
        if result.kind is not ReplyKind.NUMBER_REFUSED and not isinstance(result.error, SchemaError):
            return result
        missing = _NO_TABLE.search(result.text)
        table = missing[1] if missing is not None else ""
        try:
            row = await self._own_row(node, [self._read_with_table, table])
        except aiohttp.ClientError, TimeoutError, OSError:
            row = None
        if row is None:
            return SendResult(ReplyKind.UNKNOWN, f"{result.text}, and it does not say which database it belongs to")
        # If the table exists, a load balancer sent the request and this query to two databases.
        return result if row == [self.id, 0] else _foreign()

    async def is_foreign(self, node: str) -> bool:
        """Return True if the node belongs to another database, so that its leader is not the client's.

        Raises aiohttp's errors.
        """
        if self.id is None:
            return node in self._strays
        return node in self._outsiders or await self._own_copy(node) not in (None, self.id)

    def is_named(self, node: str | None) -> bool:
        """Return True if this address is in the URL, and `choose` has not left it out."""
        return node in self._cluster.seeds and node not in self._strays

    async def is_outside(self, node: str, member: str) -> bool:
        """Return True if an advertised address leads to another cluster than `member`. Raises aiohttp's errors."""
        (identity, process), (own_identity, own_process) = await both(self._inspect(node), self._inspect(member))
        if process is not None and own_process is not None:
            if process.excludes(own_process):
                self._outsiders.add(node)
            else:
                self._outsiders.discard(node)
        # A node without an identity may be catching up.
        return node in self._outsiders or (bool(identity) and (self.id or own_identity) not in (None, identity))

    async def may_lead(self, node: str, member: str) -> bool:
        """Return True if requests may go to the address that `member` gave for its leader. Raises aiohttp's errors."""
        if node in self._cluster.seeds:
            return not await self.is_foreign(node)
        identity, is_outside = await both(self._own_copy(node), self.is_outside(node, member))
        return identity in (None, self.id) and not is_outside

    async def _inspect(self, node: str) -> tuple[str | None, Process | None]:
        """Return the identity of a node and its process. Each is None if the node does not report it."""
        identity, reply = await both(self._own_copy(node), self._client.get(node, "/status"))
        try:
            status = orjson.loads(reply.body)
            members = frozenset(str(member["id"]) for member in status["store"]["nodes"])
            return identity, Process(str(status["store"]["node_id"]), str(status["node"]["start_time"]), members)
        except ValueError, LookupError, TypeError:
            return identity, None

    async def _own_copy(self, node: str) -> str | None:
        """Return the identity in a node's own copy of the database, "" if it has none, None if unknown."""
        row = await self._own_row(node, [self._read])
        return None if row is None else str(row[0])

    async def _own_row(self, node: str, statement: list[Any]) -> list[Any] | None:
        """Return the row in a node's own copy, [""] if it has no identity, None if there is no valid reply."""
        result = classify_reply(await self._client.post(node, OWN_COPY, orjson.dumps([statement])), [NAME], "")
        if isinstance(result.error, SchemaError):
            return [""]
        rows = result.rows[0] if result.kind is ReplyKind.APPLIED and result.rows else None
        if rows is None:
            return None
        return rows[0] if rows else [""]

    # -- a new client -----------------------------------------------------------------------------------------

    async def adopt(self, deadline: Callable[[], float]) -> None:
        """Take the identity from the addresses in the URL, if they have one. It needs no leader and writes nothing."""
        self.id = await self.choose(deadline)
        if self._cluster.discover and len(self._cluster.seeds) == 1:
            with suppress(aiohttp.ClientError, TimeoutError, OSError):
                async with asyncio.timeout(FIRST_WAIT):
                    self.id = await self._own_copy(self._cluster.seeds[0]) or None

    async def choose(self, deadline: Callable[[], float], queue: str | None = None) -> str | None:
        """Find the database that most addresses of a new client belong to, and ignore the other addresses.

        Addresses that do not answer do not count. There is one exception. A cluster of a single node may be a node that
        lost its disk, so it needs a majority of all addresses, unless no other database answers and it has the queue.
        Return the database's identity, None if unknown.

        Args:
            queue: the name of the queue, "" for the default one. None means any queue.

        Raises:
            Unavailable: no database has a majority until `deadline`.
        """
        loop = asyncio.get_running_loop()
        await wait_for_address(self._cluster.seeds, deadline() - loop.time())
        if not self._cluster.discover or len(self._cluster.seeds) == 1:
            return None
        while True:
            answers = await self._ask_all(deadline() - loop.time())
            members = majority(answers, len(answers))
            if any(member.nodes == 1 for member in members):
                of_all = majority(answers, len(self._cluster.seeds))
                if of_all or len(group(answers)) > 1 or not await self._has_queue(members[0].address, queue):
                    members = of_all
            elif len(group(answers)) < 2:
                break
            if members:
                break
            if loop.time() >= deadline():
                raise Unavailable(
                    f"no database has most of the {len(self._cluster.seeds)} addresses: {_describe(answers)}; nothing "
                    "was changed. Start the nodes that do not answer. Join a stray node to the cluster again, or "
                    "remove it from the URL",
                    tuple(self._cluster.seeds),
                )
            await asyncio.sleep(DELAY)
        self._leave_out([answer for answer in answers if members and answer not in members], members)
        if leader := next((member.address for member in members if member.leads), None):
            self._cluster.send_to(leader)
        return next((member.identity for member in members if member.identity), None)

    async def _has_queue(self, node: str, queue: str | None) -> bool:
        try:
            async with asyncio.timeout(FIRST_WAIT):
                return await self._own_row(node, [self._read_queue, queue]) == [1]
        except aiohttp.ClientError, TimeoutError, OSError:
            return False

    def _leave_out(self, strays: list[Answer], members: list[Answer]) -> None:
        known, self._strays = self._strays, frozenset(stray.address for stray in strays)
        if strays:
            self._cluster.leader = None
        for stray in strays:
            # A node without a leader may be joining.
            if stray.address not in known and (stray.identity or stray.leader):
                log.warning(
                    "%s is not used, because it belongs to another database than %s. A node that starts with an empty "
                    "data folder and without -join is a cluster of its own. Join it to the cluster again.",
                    stray.address,
                    ", ".join(member.address for member in members),
                )

    async def _ask_all(self, left: float) -> list[Answer]:
        """Ask all addresses at once. Return the answers that arrive within 3/4 of the `left` seconds."""
        asking = [asyncio.create_task(self._ask(address)) for address in self._cluster.seeds]
        answers: list[Answer] = []
        try:
            for wait in (FIRST_WAIT, MAX_WAIT - FIRST_WAIT):
                done, late = await asyncio.wait(asking, timeout=min(wait, max(0.05, left * 3 / 8)))
                answers = [answer for task in asking if task in done and (answer := task.result()) is not None]
                if not late or majority(answers, len(asking)):
                    break
            return answers
        finally:
            await cancel_tasks(*asking)

    async def _ask(self, address: str) -> Answer | None:
        """Return None if there is no answer, or access is denied."""
        try:
            identity, reply = await both(self._own_copy(address), self._client.get(address, STORE))
            if reply.status != 200:
                # Access is denied.
                return Answer(address, identity, "") if identity else None
            store = orjson.loads(reply.body)
            leads = store["raft"]["state"] == "Leader"
            return Answer(address, identity or "", str(store["leader"]["addr"]), len(store["nodes"]), leads)
        except aiohttp.ClientError, TimeoutError, OSError, ValueError, LookupError, TypeError:
            return None


def _foreign() -> SendResult:
    return SendResult(ReplyKind.NOT_APPLIED, FOREIGN)


def _describe(answers: Sequence[Answer]) -> str:
    """List the addresses by database."""
    return "; ".join(
        f"{', '.join(member.address for member in members)} ({database or 'no leader'})"
        for database, members in group(answers).items()
    )
