"""Decides when to look at the nodes' Raft logs, and where to cut them. It does no I/O.

rqlite keeps its last 10,240 entries whatever their size. Their file never shrinks, and each commit writes the list of
its free pages (bbolt 1.5, tx.go, `Tx.Commit`). So a log that was large once makes all later writes slow.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

MB = 1_000_000
# A log is cut when it is larger than this. It then keeps about KEEP bytes, for a follower that is a moment behind.
# Since v10.5.3, rqlite compresses large requests. KEEP counts the bytes as they were sent, so the log then keeps less.
MAX_LOG, KEEP = 130 * MB, 30 * MB
# A node's own limit keeps a log of such small requests small. So only the bytes beyond these count as traffic.
SMALL_REQUEST = 6000
# A client looks at the log after this much traffic, and then more often.
FIRST_LOOK, NEXT_LOOK = 8 * MB, 4 * MB
# A cut that has not helped is tried again after this much traffic. Each snapshot makes writes wait.
RETRY = 50 * MB
# A larger log is cut only if its file still grows. Under a steady load, the node's own limit may hold it with few free
# pages, and a cut would make the node slower.
HUGE_LOG = 300 * MB
# With more free bytes than this, the file slows down each commit. Cuts alone never free as many.
MAX_FREE = 250 * MB


@dataclass(frozen=True, slots=True)
class NodeLog:
    """What a node reports about its log.

    Attributes:
        node: the node's id.
        members: the ids of all nodes of its cluster.
        cluster: the leader, the term, and the ids and addresses of the members. Nodes in step report the same.
        used: the bytes of the file that are not free.
        free: the bytes of its free pages.
        last: the index of its last entry.
        committed: the index up to which it certainly has the leader's entries.
        snapshot: the index of its last snapshot.
        trailing: how many entries the node keeps by itself.
        is_busy: it is making a snapshot or a backup.
    """

    node: str
    members: frozenset[str]
    cluster: tuple[object, ...]
    leads: bool
    used: int
    free: int
    last: int
    committed: int
    snapshot: int
    trailing: int
    is_busy: bool

    @classmethod
    def parse(cls, store: Any) -> NodeLog | None:
        """Read the part "store" of /status. Return None if it does not describe a log."""
        try:
            raft = store["raft"]
            members = sorted((str(member["id"]), str(member["addr"])) for member in store["nodes"])
            free = int(raft["bolt"]["FreeAlloc"])
            return cls(
                node=str(store["node_id"]),
                members=frozenset(name for name, _ in members),
                cluster=(store["leader"]["node_id"], raft["term"], *members),
                leads=raft["state"] == "Leader",
                used=int(raft["log_size"]) - free,
                free=free,
                last=int(raft["last_log_index"]),
                committed=int(raft["commit_index"]),
                snapshot=int(raft["last_snapshot_index"]),
                trailing=int(store["trailing_logs"]),
                is_busy=bool(store.get("snapshot_cas", {}).get("owner")),
            )
        except LookupError, TypeError, ValueError, AttributeError:
            return None

    @property
    def needs_cut(self) -> bool:
        """Whether the log is too large. A snapshot next to a backup would fail, or make the backup fail."""
        return self.used > MAX_LOG and not self.is_busy

    @property
    def turn(self) -> tuple[int, int, int, int]:
        """The parameters of the statement `trim_turn` that decide whether a client may cut this log."""
        must_grow = self.used > HUGE_LOG
        return self.snapshot, self.used + self.free if must_grow else self.used, int(must_grow), RETRY


class Traffic:
    """Counts the writes of one client, to say when it should look at the log.

    Attributes:
        total: the bytes that have counted so far.
    """

    def __init__(self) -> None:
        self.total: int = 0
        self._look_at = FIRST_LOOK
        self._is_placed = False
        # The large requests since the last look, and their bytes.
        self._requests = self._bytes = 0

    @property
    def is_due(self) -> bool:
        return self.total >= self._look_at and self._requests > 0

    def on_write(self, size: int) -> None:
        """Count a request. A calling thread may do this too, because a lost update only delays a look."""
        if size > SMALL_REQUEST:
            self.total += size - SMALL_REQUEST
            self._bytes += size
            self._requests += 1

    def on_stored(self, base: int, rows: int, size: int) -> None:
        """Learn from the first large publish, whose `rows` messages follow the seq `base`.

        Programs that each end before their first look would fill the log together. So the count begins where it would
        be if this client had published all earlier messages.
        """
        if size > SMALL_REQUEST and not self._is_placed:
            self._is_placed = True
            self._look_at -= base * (size - SMALL_REQUEST) // rows % FIRST_LOOK

    def begin_look(self) -> int:
        """Return the usual size of a large request since the last look."""
        size = self._bytes // self._requests
        self._look_at, self._requests, self._bytes, self._is_placed = self.total + NEXT_LOOK, 0, 0, True
        return size

    def on_turn(self) -> None:
        """Note that this client has had its turn to cut the logs, whatever came of it."""
        self._look_at = self.total + RETRY


def entries_to_keep(first: NodeLog, logs: Sequence[NodeLog], request_size: int) -> int | None:
    """Return how many entries each node must keep. Return None if the logs must stay as they are.

    Args:
        first: the report that showed a large log, a moment before `logs`.
        logs: a report of each node that has answered.
        request_size: the usual bytes of a large request, before a node compresses it.
    """
    leader = next((log for log in logs if log.leads), None)
    if leader is None or {log.node for log in logs} != leader.members or any(log.is_busy for log in logs):
        return None
    if any(log.cluster != first.cluster for log in logs) or not any(log.needs_cut for log in logs):
        return None
    everywhere = min(log.committed for log in logs)
    if everywhere < first.snapshot:
        # A node is catching up. A cut would free little, and could disturb the copy that it receives.
        return None
    # rqlite counts back from the end of its log, which moves on until the snapshot begins. The entries since `first`
    # show how far. The leader also reads the entry before the first one that it sends (hashicorp/raft 1.7,
    # replication.go, `setPreviousLog`).
    keep = max(log.last for log in logs) - min(everywhere, first.last) + 1 + max(1, KEEP // request_size)
    return keep if keep < min(log.trailing for log in logs) else None
