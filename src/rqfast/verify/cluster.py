"""What `rqfast top` and the web page need to know about a cluster, also while it has no leader."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Sequence
from dataclasses import dataclass

from ..arguments.database_url import DatabaseUrl
from ..backends.rqlite.http.client import RqliteClient
from ..errors import RqfastError
from ..maintenance.schema_admin import AdminConnection, with_admin_connection
from ..sql import Statements
from .nodes import Nodes
from .report import NodeState

# Limits each call to a cluster, in seconds.
CALL_TIMEOUT = 4.0
# How long one node may take to report its state, and all of them together, in seconds. Windows needs two seconds to
# report that a node is down.
NODE_TIMEOUT, TOTAL_TIMEOUT = (3.0, 8.0) if os.name == "nt" else (1.2, 3.5)


@dataclass(frozen=True, slots=True)
class ClusterState:
    """The nodes of a database, and how many messages a queue has had.

    Attributes:
        last_seq: The id of the newest message. It rises by one with each message. None without a leader.
        nodes: What each node answers. Empty for a SQLite file.
        error: Why the nodes are unknown, or "".
    """

    last_seq: int | None
    nodes: Sequence[NodeState] = ()
    error: str = ""


async def _has_leader(client: RqliteClient) -> bool:
    if client.cluster.discover:
        return await client.leaders.current() is not None
    # Without discovery, the client takes any address and does not ask who leads.
    return any(await asyncio.gather(*map(client.is_answering, client.cluster.seeds)))


def read_cluster(where: DatabaseUrl, queue: str | None, known: Sequence[NodeState] = ()) -> ClusterState:
    """Ask all nodes for their state. Call it in a thread without an event loop.

    Args:
        known: The last known nodes. Without a leader, nobody else lists those that the URL does not name.

    Raises:
        SchemaError: The file is missing. Unavailable, ConfigError: See `connect`.
    """

    async def read(database: AdminConnection) -> ClusterState:
        client = database.rqlite
        has_leader = client is None or await _has_leader(client)
        last_seq = None
        if has_leader:
            last_seq = int((await database.read([Statements(queue).operate["seq_given"]]))[0][0])
        if client is None:
            return ClusterState(last_seq)
        nodes = Nodes(client, NODE_TIMEOUT)
        try:
            async with asyncio.timeout(TOTAL_TIMEOUT):
                await (nodes.find(known) if has_leader else nodes.find_without_leader(known))
        except TimeoutError:
            return ClusterState(last_seq, error=f"no answer within {TOTAL_TIMEOUT:g} s")
        except RqfastError as error:
            return ClusterState(last_seq, error=str(error))
        return ClusterState(last_seq, nodes.states)

    return asyncio.run(with_admin_connection(where, read, CALL_TIMEOUT))
