"""The result of `rqfast verify`. It never contains payloads, tokens or passwords.

The attributes are also the fields of `rqfast verify --json`.
"""

from __future__ import annotations

from dataclasses import dataclass, field

OK, DISAGREE, UNKNOWN = 0, 1, 2


@dataclass(frozen=True, slots=True)
class Finding:
    """A problem.

    Attributes:
        queue: The queue, or "" for the default queue.
        check: The name of the check.
        subject: The group, message, lane, table or index with the problem. If there are several, the first one.
        count: How many of them have the problem.
        text: The problem, and what to do if `--repair` does not fix it.
        mendable: Whether `--repair` fixes it.
    """

    queue: str
    check: str
    subject: str
    count: int
    text: str
    mendable: bool


@dataclass(slots=True)
class NodeState:
    """The last known state of a node.

    Attributes:
        node: Its id.
        address: Its HTTP address. None if it is unknown.
        leads: Whether it is the leader.
        applied: The index of the last log entry that it has applied.
        stored: The index of the last log entry that it has stored in SQLite. Some entries are not stored there.
        last: The index of the last entry in its log.
        pending: The number of entries that wait to be stored.
        error: Why it did not answer, or "". It starts with the address.
    """

    node: str
    address: str | None
    leads: bool = False
    applied: int = -1
    stored: int = -1
    last: int = -1
    pending: int = 0
    error: str = ""


@dataclass(slots=True)
class TableState:
    """A table on all nodes.

    Attributes:
        queue: The queue, "" for the default queue, or None for a table that all queues share.
        table: The name in the database.
        rows: The number of rows on each node.
        sums: The checksum on each node.
        difference: The first row that differs and the nodes that have it, or "".
        unread: Why the table could not be compared, or "".
    """

    queue: str | None
    table: str
    rows: dict[str, int] = field(default_factory=dict)
    sums: dict[str, str] = field(default_factory=dict)
    difference: str = ""
    unread: str = ""


@dataclass(slots=True)
class Report:
    """The whole result.

    Attributes:
        queues: The queues that were checked. "" is the default queue.
        checks: The number of checks.
        findings: The problems in the queues or in the database file.
        repaired: What `--repair` has repaired.
        nodes: The nodes of the cluster.
        index: The log index at which the nodes were compared. None if they were not.
        tables: The compared tables.
        untold: What could not be checked, and why.
        warnings: What makes the database slow, and the remedy. It does not change the exit code.
        skipped: The checks that a node does not allow. They do not change the exit code.
    """

    queues: list[str] = field(default_factory=list)
    checks: int = 0
    findings: list[Finding] = field(default_factory=list)
    repaired: list[str] = field(default_factory=list)
    nodes: list[NodeState] = field(default_factory=list)
    index: int | None = None
    tables: list[TableState] = field(default_factory=list)
    untold: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list, kw_only=True)
    skipped: list[str] = field(default_factory=list, kw_only=True)

    @property
    def status(self) -> int:
        """The exit code. A known problem counts more than a check that could not run."""
        if self.findings or any(table.difference for table in self.tables):
            return DISAGREE
        return UNKNOWN if self.untold else OK
