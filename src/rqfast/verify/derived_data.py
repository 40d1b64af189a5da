"""Check the tables of one queue, and repair data that can be derived from its messages.

Each check is a single statement, so it sees one state of the database while others write. A publisher of harel writes
a message and its group in two steps. So a problem only counts if it is still there a moment later.
"""

import asyncio
import sqlite3
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any

from ..errors import SchemaError, StatementError
from ..maintenance.schema_admin import AdminConnection
from ..sql import Statements
from ..sql.catalog import Rows
from ..sql.definitions import Definition
from ..texts.text import describe_queue
from .checks import CHECKS, Check, finding
from .objects import check_objects
from .report import Finding, Report

# The maximum number of rows that a check reads.
MAX_ROWS = 100
# How often a check must find a problem before it counts, and the seconds between two tries.
CONFIRMATIONS, INTERVAL = 3, 0.1
# Errors of a single statement. Other errors mean that the database does not answer.
STATEMENT_ERRORS = (StatementError, SchemaError, sqlite3.Error)


class QueueChecker:
    """Checks and repairs one queue. The default queue is ""."""

    def __init__(self, database: AdminConnection, queue: str) -> None:
        self._database = database
        self._queue = queue
        self._title = describe_queue(queue)
        self._statements = Statements(queue or None)
        self._sql = self._statements.verify
        self._to_recreate: list[Definition] = []
        self._failed: list[Check] = []

    async def check(self) -> Report:
        """Run all checks.

        Raises:
            Unavailable: There is no leader.
        """
        findings, self._to_recreate = await check_objects(self._database, self._statements, self._queue)
        report = Report(findings=findings)
        self._failed = []
        state = self._statements.names["state"]
        has_state = True
        for check in CHECKS:
            report.checks += 1
            if not has_state and state in self._sql[check.name]:
                report.untold.append(f"{self._title}: {check.name} needs the row of {state}")
                continue
            try:
                found = await self._run(check)
            except STATEMENT_ERRORS as error:
                report.untold.append(f"{self._title}: {check.name}: {error}")
                continue
            if found is not None:
                report.findings.append(found)
                self._failed.append(check)
                has_state = has_state and check.name != "state_row"
        return report

    async def repair(self, report: Report) -> None:
        """Repair what `check` has found, if it can be derived. Messages are never changed.

        Raises:
            Unavailable: There is no leader.
        """
        await self._attempt(report, "indexes, views and triggers", self._recreate_objects)
        if self._to_recreate:
            # Some checks could not run without these objects.
            await self.check()
        for check in self._failed:
            if check.repairs:
                await self._attempt(report, check.name, partial(self._repair, check))

    async def _attempt(self, report: Report, what: str, repair: Callable[[], Awaitable[str]]) -> None:
        try:
            done = await repair()
        except STATEMENT_ERRORS as error:
            report.untold.append(f"{self._title}: could not repair {what}: {error}")
            return
        if done:
            report.repaired.append(f"{self._title}: {done}")

    async def _read(self, name: str, *parameters: Any) -> Rows:
        return await self._database.read([self._sql[name], *parameters])

    async def _run(self, check: Check) -> Finding | None:
        """Run a check several times, and return the problem if it stays."""
        rows = await self._read(check.name, MAX_ROWS)
        transient = 0
        for _ in range(CONFIRMATIONS - 1):
            if not rows:
                return None
            await asyncio.sleep(INTERVAL)
            before = {row[1] for row in rows}
            again = await self._read(check.name, MAX_ROWS)
            rows = [row for row in again if row[1] in before]
            transient = len(again) - len(rows)
        return finding(check, self._queue, rows, rows[0][0] - transient) if rows else None

    async def _recreate_objects(self) -> str:
        if not self._to_recreate:
            return ""
        texts = [text for one in self._to_recreate for text in (one.drop, one.text)]
        texts += filter(None, (self._sql.get(f"after_{one.declared.name}") for one in self._to_recreate))
        await self._write(texts)
        return f"recreated {', '.join(one.name for one in self._to_recreate)}"

    async def _repair(self, check: Check) -> str:
        """Run the repair statements until no problem is left or nothing changes any more."""
        first = left = await self._count(check)
        while left:
            await self._write([self._sql[name] for name in check.repairs])
            before, left = left, await self._count(check)
            if left >= before:
                break
        repaired = first - left
        return check.done.format(n=f"{repaired:,} group{'' if repaired == 1 else 's'}") if repaired > 0 else ""

    async def _count(self, check: Check) -> int:
        rows = await self._read(check.name, 1)
        return int(rows[0][0]) if rows else 0

    async def _write(self, texts: Sequence[str]) -> None:
        await self._database.write([[text] for text in texts])
