"""Upgrades one queue in many short transactions. The stored state says what comes next, so any process can continue.

The first transaction creates the new tables and locks old processes out. The next ones move the rows. The last one
drops the old tables, and opens the queue for new processes.
"""

import shutil
import sqlite3
import time
from collections.abc import Callable, Iterable
from contextlib import suppress

import orjson

from ..errors import SchemaError, StatementError
from ..sql import Statements, harel, registry
from ..sql.catalog import Statement, Tables, missing_objects, read_objects, read_versions
from ..sql.names import harel_prefix, quote
from ..sql.objects import SCHEMA_VERSION
from ..sql.registry import UPGRADING
from ..texts.text import count, describe_queue
from . import old_tables
from .old_tables import COMPUTED, LOCKS, PAYLOADS, TABLES, copying, for_columns
from .reports import converted_reports

MB = 1_000_000
# A long upgrade reports its progress at this interval, in seconds.
REPORT_INTERVAL = 2.0
# The most that one transaction moves, unless a single row is larger.
MAX_ROWS, MAX_BYTES = 10_000, 8 * MB
# Stands for the version of tables that only harel has used.
HAREL = 0


class Upgrade:
    """The upgrade of one queue, or its takeover from harel."""

    def __init__(self, database: Tables, queue: str | None) -> None:
        self._database = database
        self._queue = queue
        self._statements = Statements(queue)
        self._old = old_tables.old_names(queue)
        self._sql = old_tables.migration_statements(queue)
        self._reported_at = time.monotonic()

    async def check_space(self, path: str, is_node: bool = False) -> int:
        """Return the free bytes that the upgrade needs. Raise `SchemaError` if the disk of `path` has fewer."""
        used = await self._value(self._sql["used_bytes"])
        # Moved rows reuse pages, so a file hardly grows. The snapshots of a node keep each changed page for a while.
        needed = 3 * used if is_node else used // 10 + min(used, 40 * MB)
        with suppress(OSError):  # A node may run on another machine.
            total, _, free = shutil.disk_usage(path)
            if total and free < needed:
                raise SchemaError(
                    f"the upgrade needs {needed / MB:,.0f} MB of free disk space, but the disk of {path} has "
                    f"{free / MB:,.0f} MB. Free some space. Until the upgrade begins, the old release still works"
                )
        return needed

    async def still_running(self) -> list[str]:
        """Return a sentence about the old workers that still report, and one about the leases of harel's."""
        columns, found = await self._columns(), []
        if {"state", "workers"} <= columns.keys() and (
            ids := [row[0] for row in await self._database.read([self._sql["workers"], time.time()])]
        ):
            found.append(f"These workers of {describe_queue(self._queue)} still report: {', '.join(ids)}.")
        if "locked_by" in columns.get("messages", ()) and (held := await self._value(self._sql["leases"], time.time())):
            found.append(f"The workers of harel or the pure-Python transport hold {count(held, 'message')}.")
        return found

    async def run(self, report: Callable[[str], None]) -> None:
        """Do what is left, and report the progress as text. Other processes may do the same at the same time."""
        while (version := await self._unfinished()) is not None:
            try:
                if version == SCHEMA_VERSION:
                    await self._append()
                elif version == UPGRADING:
                    await self._move(report)
                else:
                    await self._lock(version)
            except sqlite3.Error, SchemaError, StatementError:
                # Another process may have been faster, or a request whose reply was lost.
                if await self._unfinished() == version:
                    raise

    async def _unfinished(self) -> int | None:
        """Return the stored version, or None if there is nothing to do."""
        found = harel.parse(await self._database.read([self._statements.opening["harel_there"]]))
        version = (await read_versions(self._database)).get(self._queue or "", HAREL)
        if version in (HAREL, SCHEMA_VERSION):
            return version if harel.must_take_over(found, self._queue) else None
        return version if registry.needs_upgrade(version) else None

    async def _append(self) -> None:
        """Take over tables that harel has created after the queue. One transaction keeps their messages together."""
        moving = harel.statements(self._queue, "take_groups", "take_turns", *harel.APPEND)
        dropping = self._dropping("table", ("messages", "groups"))
        await self._database.write([*moving, *dropping, *harel.stubs(self._queue, has_publishers=True)])

    async def _lock(self, version: int) -> None:
        sql, columns = self._sql, await self._columns()
        creating = registry.creating(self._statements, self._queue, UPGRADING)
        attached = await self._attached()
        if version == HAREL:
            made = creating + harel.statements(self._queue, "take_groups", "take_turns")
            made += self._dropping("table", ["groups"]) + harel.statements(self._queue, "groups_stub")
        else:
            if lost := [self._old[name] for name in ("messages", "groups", "state") if name not in columns]:
                title = describe_queue(self._queue)
                raise SchemaError(f"{title} is not complete, {', '.join(lost)} missing: restore it from a backup")
            made = [self._step(version, UPGRADING), *creating[2:], [for_columns(sql["keep_state"], columns["state"])]]
            made += self._dropping("view", old_tables.VIEWS) + self._dropping("table", LOCKS)
        counter = [self._statements.backup["counter_add"], self._statements.names["messages"], 0]
        made += [counter, [sql["keep_ids"]], [sql["leases_table"]], *attached.values()]
        # Every default queue on rqlite allowed harel's publishers, so look for proof that this one had some.
        if version == HAREL or (
            self._old[old_tables.HAREL_ALLOWED] in attached
            and (await self._was_harels() or await self._value(sql["has_message_of_harel"]))
        ):
            made += harel.statements(self._queue, *harel.BRIDGE, "harel_claim")
        await self._database.write(made)

    async def _was_harels(self) -> bool:
        created = await self._value(self._sql["created_by_harel"], self._old["messages"])
        return harel_prefix(self._queue) is not None or (self._queue is None and bool(created))

    async def _move(self, report: Callable[[str], None]) -> None:
        revision = await self._value(self._sql["revision"], self._queue or "")
        stale = [name for name, added in TABLES.items() if added > revision]
        # An old process may have added a trigger just before it was locked out.
        attached = await self._attached()
        ours = self._statements.names["state"].removesuffix("state")
        strangers = [drop for name, drop in attached.items() if not name.startswith(ours)]
        await self._write(*strangers, *self._dropping("table", stale))
        columns = await self._columns()
        reports = await converted_reports(self._database, self._sql, columns)
        await self._write([self._sql["keep_reports"], orjson.dumps(reports).decode()])
        if "turn" not in columns.get("groups", ()):
            columns.pop("groups", None)  # The first transaction has moved the groups of harel.
        # Without its triggers, a publisher of harel can add rows until the end.
        last: list[Statement] = []
        for name in TABLES:
            if name in columns and name not in COMPUTED:
                sql = self._moving(name, columns[name], mover=f"{ours}moves_{name}")
                await self._empty(name, sql, report)
                last.append([sql["step"], -1])
        database, statements = self._database, self._statements
        while missing := await missing_objects(database, statements, await read_objects(database, statements)):
            await self._write(*([text] for one in missing for text in (one.drop, one.text)))
        last += [[text] for name, text in self._sql.items() if name.startswith("last_")]
        last += self._dropping("table", TABLES)
        has_publishers = harel.trigger_name(self._queue) in attached
        if has_publishers or await self._was_harels():
            last += harel.stubs(self._queue, has_publishers)
        await self._database.write([self._step(UPGRADING, SCHEMA_VERSION), *last])

    def _moving(self, name: str, columns: dict[str, int], mover: str) -> dict[str, str]:
        """Return the statements of moving.sql for one old table."""
        body = self._sql.get(f"row_{name}") or copying(self._statements.names[name], columns)
        # The rowids of groups order those with the same turn.
        key = ["rowid"] if name == "groups" else sorted(filter(columns.get, columns), key=columns.__getitem__)
        pieces = {"source": self._old[name], "source_key": ",".join(key), "mover": mover}
        pieces["source_payload"] = next((one for one in PAYLOADS if one in columns), "''")
        return self._statements.render("migrations/moving.sql", pieces | {"mover_body": for_columns(body, columns)})

    async def _empty(self, name: str, sql: dict[str, str], report: Callable[[str], None]) -> None:
        """Delete the rows of an old table, which moves them."""
        await self._write([sql["mover"]])
        total, done, rows = await self._value(sql["count"]), 0, 50
        # Measuring a text reads it. So a step looks at only twice as many rows as the last one has moved.
        while total and (rows := await self._value(sql["step_size"], min(2 * rows, MAX_ROWS), MAX_BYTES)):
            await self._write([sql["step"], rows])
            done += rows
            if time.monotonic() >= self._reported_at + REPORT_INTERVAL:
                self._reported_at = time.monotonic()
                report(f"upgrading {describe_queue(self._queue)}: moved {done:,} of {total:,} rows of {name}")

    async def _columns(self) -> dict[str, dict[str, int]]:
        """Return the columns of the old tables that exist, each with its position in the primary key or 0."""
        names = {self._old[name]: name for name in (*LOCKS, *TABLES)}
        columns: dict[str, dict[str, int]] = {}
        for table, column, key in await self._database.read([self._sql["columns"], orjson.dumps([*names]).decode()]):
            columns.setdefault(names[table], {})[column] = key
        return columns

    async def _attached(self) -> dict[str, Statement]:
        """Return the statements that drop the indexes and triggers of the old tables, by their names."""
        tables = orjson.dumps([self._old[name] for name in TABLES]).decode()
        found = await self._database.read([self._sql["attached"], tables])
        return {name: [f"DROP {kind.upper()} IF EXISTS {quote(name)}"] for kind, name in found}

    def _dropping(self, kind: str, names: Iterable[str]) -> list[Statement]:
        return [[f"DROP {kind.upper()} IF EXISTS {self._old[name]}"] for name in names]

    def _step(self, old: int, new: int) -> Statement:
        return [self._sql["registry_step"], self._queue or "", old, new]

    async def _write(self, *statements: Statement) -> None:
        await self._database.write([self._step(UPGRADING, UPGRADING), *statements])

    async def _value(self, *statement: object) -> int:
        return int((await self._database.read(statement))[0][0])
