"""Carry the ids and fences of a database over into the backup that replaces it, so that none is used twice."""

import asyncio
import sqlite3
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from pathlib import Path

from ..backends.sqlite.errors import is_busy
from ..errors import ConfigError, SchemaError, StatementError
from ..migrations.old_tables import migration_statements
from ..sql import Statements
from ..sql.catalog import Rows, Statement
from ..sql.names import check_queue
from .file_backup import SQL, Damaged, opened
from .schema_admin import AdminConnection

# Programs may publish and claim between the reading of the counters and the restore. rqlite cannot do both in one
# transaction, and neither can SQLite's backup API. So each counter skips this many numbers.
MARGIN = 1_000_000
REGISTRY: str = Statements(None).opening["registry_read"]

# Returns no rows if a table is missing or damaged. A restore must work for such a database too.
type Read = Callable[[Statement], Awaitable[Rows]]


async def cluster_counters(database: AdminConnection) -> Rows:
    """Return the names and values of the counters of a cluster."""

    async def read(statement: Statement) -> Rows:
        with suppress(SchemaError, StatementError):
            return await database.read(statement)
        return []

    return await _counters(read)


def file_counters(path: Path) -> Rows:
    """Return the names and values of the counters of a file."""
    if path.exists():
        with suppress(Damaged), opened(path) as db:

            async def read(statement: Statement) -> Rows:
                try:
                    return db.execute(statement[0], statement[1:]).fetchall()
                except sqlite3.DatabaseError as error:
                    if is_busy(error):
                        raise
                    return []

            return asyncio.run(_counters(read))
    return []


def raise_counters(copy: Path, counters: Rows) -> None:
    """Raise the counters of a backup's copy to these values, also for the queues that it lacks."""
    if not counters:
        return
    with opened(copy) as db:
        db.execute("BEGIN")
        tables = {name for (name,) in db.execute(SQL["tables"])}
        if not db.execute(SQL["counters_there"]).fetchall():
            db.execute(SQL["counters_create"])
            db.execute(SQL["counters_created"])
        db.executemany(SQL["counter_add"], counters)
        db.executemany(SQL["counter_raise"], counters)
        registry = db.execute(REGISTRY).fetchall() if "rqfast_schema" in tables else []
        for statements in map(Statements, _queues(registry)):
            if statements.names["state"] in tables:
                db.execute(statements.backup["turn_raise"])
        db.execute("COMMIT")


async def _counters(read: Read) -> Rows:
    counters = await read([SQL["counters_kept"]])
    for queue in _queues(await read([REGISTRY])):
        # The tables of an older version count under the names that their upgrade will give them.
        for texts in (Statements(queue).backup, migration_statements(queue)):
            for name in ("counter_of_ids", "counter_of_turns"):
                counters += await read([texts[name], MARGIN])
    return counters


def _queues(registry: Rows) -> Iterator[str | None]:
    """Yield each queue. A damaged registry can have invalid names."""
    for queue, _ in registry:
        with suppress(ConfigError):
            yield check_queue(queue or None)
