"""Run all checks of `rqfast verify`: the queues, the database file, and the nodes of a cluster."""

import asyncio
import sqlite3
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

import orjson

from ..arguments.database_url import DatabaseUrl
from ..backends.rqlite.log_size import MAX_FREE, MB, NodeLog
from ..errors import SchemaError
from ..maintenance.schema_admin import AdminConnection, warn_of_harel, with_admin_connection
from ..sql import Statements, registry
from ..sql.catalog import read_versions
from ..sql.definitions import all_names
from ..sql.loader import FILES
from ..sql.names import check_queue
from ..sql.objects import REQUIRED
from .compare import TableChecksums, advance
from .derived_data import STATEMENT_ERRORS, QueueChecker
from .nodes import NodeLost, Nodes, describe, progress_markers, wait_for_same_index
from .report import Finding, Report, TableState

# How long a query on a whole table may take, in seconds.
TIMEOUT = 60.0
# The maximum number of rows in a page, and of characters in its payloads.
PAGE_ROWS, PAGE_CHARACTERS = 1000, 4 << 20

# These errors say nothing about the content of a file.
_NO_ACCESS = (sqlite3.SQLITE_CANTOPEN, sqlite3.SQLITE_READONLY, sqlite3.SQLITE_BUSY)
# A node reports only the text of an error. These parts of it show damage.
_DAMAGE = ("malformed", "corrupt", "not a database", "disk I/O error", "unsupported file format")
# Readers may not check the file since rqlite v10.11.2 (db/pragma.go, `readerPragmas`). The writer may, but the check
# would hold up all writes, and a node exits if a write meets damage.
_REFUSED = "not authorized"

# Where the first page starts, by the header `key` of its statement.
_FIRST_KEYS = {"number": -(1 << 63), "text": ""}
# The statements that read the tables of all queues. Not all of them always exist.
_SHARED_PAGES = {
    "page_registry": "rqfast_schema",
    "page_paused": "rqfast_paused",
    "page_identity": "rqfast_database",
    "page_results": "rqfast_results",
}
_OTHER_PAGES = {"page_sequence": "sqlite_sequence", "page_definitions": "indexes, views, triggers"}


async def verify(
    where: DatabaseUrl,
    *,
    queue: str | None = None,
    repair: bool = False,
    wait: float = 10.0,
) -> Report:
    """Check the queues of a database, and compare the nodes of a cluster.

    Args:
        queue: Check only this queue. "" is the default queue, and None means all queues.
        repair: Repair data that can be derived from the messages.
        wait: How long to wait for the leader, and for the nodes to reach the same index, in seconds.

    Raises:
        SchemaError: The file or the queue does not exist.
        Unavailable, ConfigError: See `connect`.
    """

    async def check(database: AdminConnection) -> Report:
        report = Report()
        await _check_file(database, report)
        report.queues = await _find_queues(database, queue, report)
        await _check_queues(database, report, repair)
        if database.rqlite is not None:
            nodes = Nodes(database.rqlite, lookup_timeout=wait)
            await _Comparison(nodes, report).run(wait)
            report.warnings = [_slow_log(log) for _, log in sorted(nodes.logs.items()) if log.free > MAX_FREE]
        return report

    async def check_reachable(database: AdminConnection) -> None:
        if database.rqlite is not None:
            await database.read([Statements(None).opening["registry_there"]])

    await with_admin_connection(where, check_reachable, max(1.0, wait))
    return await with_admin_connection(where, check, TIMEOUT)


def _slow_log(log: NodeLog) -> str:
    if len(log.members) > 1:
        remedy = "Stop the node, move its data folder away, and start it with -join. Repair one node at a time"
    else:
        remedy = (
            "Stop all programs, run `rqfast backup`, start the node with an empty data folder, and send the backup to "
            "its /boot"
        )
    return (
        f"node {log.node} is slow, because its Raft log (raft.db) has {log.free // MB:,} MB of free pages, and each "
        f'commit writes their list. {remedy}. The steps are under "A node is slow" in the manual'
    )


async def _check_file(database: AdminConnection, report: Report) -> None:
    """Check a SQLite file for damage. The files of a cluster are checked when its nodes are compared."""
    if database.rqlite is not None:
        return
    try:
        rows = await database.read([Statements(None).verify["integrity"]])
    except STATEMENT_ERRORS as error:
        if getattr(error, "sqlite_errorcode", 0) & 0xFF in _NO_ACCESS:
            raise
        rows = [[str(error)]]
    report.findings += _integrity_findings(rows, "the file")


def _integrity_findings(rows: Sequence[Sequence[Any]], where: str) -> list[Finding]:
    if [list(row) for row in rows] == [["ok"]]:
        return []
    text = f"{where} is damaged: {rows[0][0] if rows else 'no answer'}; restore it from a backup"
    return [Finding("", "integrity", where, len(rows), text, False)]


async def _find_queues(database: AdminConnection, queue: str | None, report: Report) -> list[str]:
    try:
        versions = await read_versions(database)
    except STATEMENT_ERRORS as error:
        if report.findings:
            report.untold.append(f"cannot list the queues: {error}")
            return []
        raise
    names = list(versions) if queue is None else [queue]
    with suppress(*STATEMENT_ERRORS):  # The other checks report a damaged file.
        await warn_of_harel(database, names)
    if not names:
        raise SchemaError("this database has no queues")
    queues = []
    for name in names:
        try:
            registry.check_version(versions, check_queue(name or None))
            queues.append(name)
        except SchemaError as error:
            if queue is not None:
                raise
            report.untold.append(str(error))
    return queues


async def _check_queues(database: AdminConnection, report: Report, repair: bool) -> None:
    for name in report.queues:
        checker = QueueChecker(database, name)
        result = await checker.check()
        if repair and result.findings:
            await checker.repair(report)
            result = await checker.check()
        report.checks += result.checks
        report.findings += result.findings
        report.untold += result.untold


class _Comparison:
    """Compares the tables of all queues on all nodes."""

    def __init__(self, nodes: Nodes, report: Report) -> None:
        self._nodes = nodes
        self._report = report

    async def run(self, wait: float) -> None:
        """Wait up to `wait` seconds until all nodes are at the same index, and compare them."""
        deadline = asyncio.get_running_loop().time() + wait
        report = self._report
        await self._nodes.find()
        report.nodes = self._nodes.states
        while True:
            if not await wait_for_same_index(self._nodes, deadline):
                report.untold.append(
                    f"the nodes were too busy to compare them, because they did not stay at the same index within "
                    f"{wait:g} s ({describe(report.nodes) or 'no node answers'}); try again when there are fewer "
                    "writes, or with a longer --wait"
                )
                break
            before = progress_markers(report.nodes)
            try:
                tables, files = await self._compare(), await self._check_files()
            except NodeLost:
                continue
            await self._nodes.refresh()
            if progress_markers(report.nodes) == before:
                report.tables, report.index = tables, before[0][0]
                report.findings += files.findings
                report.untold += files.untold
                report.skipped += files.skipped
                break
        report.untold += [f"node {state.node}: {state.error}" for state in report.nodes if state.error]
        report.untold += [f"table {table.table}: {table.unread}" for table in report.tables if table.unread]

    async def _compare(self) -> list[TableState]:
        tables: list[TableState] = []
        shared = Statements(None)
        for page, table in _SHARED_PAGES.items():
            state = await self._table(TableState(None, table), shared, page)
            if page == "page_registry" or not state.unread:
                tables.append(state)
        for queue in self._report.queues:
            statements = Statements(queue or None)
            pages = {f"page_{one.name}": statements.names[one.name] for one in REQUIRED if one.kind == "table"}
            for page, title in (pages | _OTHER_PAGES).items():
                tables.append(await self._table(TableState(queue, title), statements, page))
        return tables

    async def _check_files(self) -> Report:
        """Check the file of each node for damage."""
        result = Report()
        for node in self._nodes.readable:
            read = await self._nodes.read(node, [Statements(None).verify["integrity"]])
            where = f"the database of node {node}"
            if not isinstance(read, str):
                result.findings += _integrity_findings(read[1], where)
            elif read == _REFUSED:
                result.skipped.append(f"SQLite's integrity check on node {node}, because its rqlite does not allow it")
            elif any(sign in read for sign in _DAMAGE):
                result.findings += _integrity_findings([[read]], where)
            else:
                result.untold.append(f"the integrity of {where}: {read}")
        return result

    async def _table(self, state: TableState, statements: Statements, name: str) -> TableState:
        """Read a table from all nodes page by page, and compare the pages."""
        nodes = self._nodes.readable
        sums = TableChecksums(nodes)
        headers = FILES.blocks("verify.sql")[name].headers
        optional = {"characters": PAGE_CHARACTERS, "names": all_names(statements)}
        extra = [value for parameter, value in optional.items() if parameter in headers["parameters"]]
        start, skip = _FIRST_KEYS[headers.get("key", "text")], None
        while True:
            statement = [statements.verify[name], *_lists(start, skip), PAGE_ROWS, *extra]
            read = await asyncio.gather(*(self._nodes.read(node, statement) for node in nodes))
            errors = {node: found for node, found in zip(nodes, read, strict=True) if isinstance(found, str)}
            if errors:
                texts = "; ".join(f"node {node}: {text}" for node, text in errors.items())
                if len(errors) == len(nodes):
                    state.unread = texts
                else:
                    state.difference = f"some nodes cannot read it: {texts}"
                return state
            found = [page for page in read if not isinstance(page, str)]
            bound, pages = advance({node: rows for node, (_, rows) in zip(nodes, found, strict=True)})
            if bound is None:
                sums.finish(state)
                return state
            sums.add(pages, found[0][0])
            start = skip = bound


def _lists(start: Any, skip: Any) -> tuple[str, str]:
    """Return the first key of a page, and the key to skip, as JSON lists. JSON keeps their types."""
    return orjson.dumps([start]).decode(), orjson.dumps([skip]).decode()
