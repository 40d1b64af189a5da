"""Administration of a database: inspect and drop queues, and end support for legacy workers.

It opens no queue and creates no tables. The functions raise `SchemaError` if the file or queue is missing, and the
errors of `connect`.
"""

from __future__ import annotations

import os
import sqlite3
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, closing
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, TypeVar

import orjson

from ..arguments.database_url import DISCOVER_VARIABLE, DatabaseUrl, is_on, parse_nodes, sqlite_path
from ..backends.base import ReadFunction
from ..backends.sqlite.connection import Connection
from ..backends.sqlite.permissions import explain_permissions
from ..backends.sqlite.reserve import NO_LOAD, Reserve, Steps
from ..backends.sqlite.shrink import shrink_now
from ..errors import ConfigError, SchemaError
from ..sql import Statements, harel, migrations
from ..sql.definitions import Definition, all_names, definitions, is_lost_query
from ..sql.names import check_queue, is_shared, table_names
from ..sql.objects import CURRENT, LEGACY_TABLES, LEGACY_TRIGGERS, Version

if TYPE_CHECKING:
    from ..backends.rqlite.http.client import RqliteClient

T = TypeVar("T")
Rows = list[list[Any]]
Statement = Sequence[Any]

TIMEOUT = 10.0


@dataclass(frozen=True)
class DatabaseSchema:
    """The queues in a database.

    Attributes:
        queues: schema version by name. "" is the default queue.
        triggers: triggers that keep legacy workers in order. `finish_migration` removes them.
        old_leases: number of messages that legacy workers hold.
        plain: whether there are legacy tables that rqfast has not taken over yet.
        revisions: by name, the revision of that version. A revision only adds things.
    """

    queues: dict[str, int]
    triggers: list[str]
    old_leases: int
    plain: bool = False
    revisions: dict[str, int] = field(default_factory=dict, kw_only=True)

    def version(self, queue: str) -> Version:
        """Return the version of a queue with its revision."""
        return Version(self.queues[queue], self.revisions[queue])


@dataclass(frozen=True)
class AdminConnection:
    """Reads and writes for any backend. `rqlite` is the HTTP client, if there is one."""

    read: Callable[[Statement], Awaitable[Rows]]
    write: Callable[[Sequence[Statement]], Awaitable[None]]
    rqlite: RqliteClient | None = None


async def read_schema(where: DatabaseUrl, queue: str | None = None) -> DatabaseSchema:
    """Return the schema. Triggers and old leases are those of `queue`."""
    name = check_queue(queue or None)
    async with _admin_connection(where) as database:
        return await _read_schema(database, name)


async def finish_migration(where: DatabaseUrl, queue: str | None = None) -> DatabaseSchema:
    """End support for legacy workers. Drop their triggers and return the previous schema. May be repeated."""
    name = check_queue(queue or None)
    async with _admin_connection(where) as database:
        schema = await _read_schema(database, name)
        migrations.stored_version(list(schema.queues.items()), name, create=False)
        if schema.triggers:
            await database.write([[text] for text in Statements(name).drop_compat.values()])
        return schema


async def check_schema(where: DatabaseUrl, queue: str | None = None) -> dict[str, list[str]]:
    """Return the schema problems by queue. With `queue`, check only that one ("" is the default queue)."""
    async with _admin_connection(where) as database:
        schema = await _read_schema(database, None)
        if queue is not None:
            migrations.stored_version(list(schema.queues.items()), check_queue(queue or None), create=False)
        names = list(schema.queues) if queue is None else [queue]
        return {name: await _find_problems(database, name, schema.version(name)) for name in names}


async def _find_problems(database: AdminConnection, queue: str, version: Version) -> list[str]:
    if version.number > migrations.SCHEMA_VERSION:
        return [f"the tables have version {version.number}, this rqfast needs {migrations.SCHEMA_VERSION}"]
    statements = Statements(queue or None)
    existing = await read_objects(database, statements)
    missing = [one.name for one in await missing_objects(database, statements, version, existing)]
    columns = await database.read([statements.opening["columns"]])
    missing += [f"column {name}" for name in migrations.missing_columns((row[0] for row in columns), version)]
    return [f"{name} is missing" for name in missing]


async def warn_of_harel(database: AdminConnection, queues: Collection[str]) -> None:
    """Warn if tables of harel hold messages, and are not those of these queues."""
    prefixes = [row[0] for row in await database.read([Statements(None).opening["harel_there"]])]
    for prefix in harel.unserved(prefixes, queues):
        if (await database.read([harel.in_use(prefix)]))[0][0]:
            harel.warn_of_messages(prefix)


async def read_objects(database: AdminConnection, statements: Statements) -> dict[str, str]:
    """Return the SQL text of a queue's tables, indexes, views and triggers, by their names."""
    return {row[0]: row[1] for row in await database.read([statements.opening["definitions"], all_names(statements)])}


async def missing_objects(
    database: AdminConnection, statements: Statements, version: Version, existing: Mapping[str, str]
) -> list[Definition]:
    """Return the objects that a queue of `version` needs now, and that are not in `existing`."""
    known = definitions(statements, version, in_file=database.rqlite is None)
    absent = [one for one in known if one.name not in existing]
    missing = [one for one in absent if not one.declared.is_optional]
    tables = [one for one in known if one.declared.kind == "table" and one.declared.name not in LEGACY_TABLES]
    # The conditions need sound tables, and a newer revision may have other conditions.
    if version > CURRENT or any(existing.get(one.name) != one.text for one in tables):
        return missing
    allows_old_workers = any(name in existing for name in migrations.triggers(statements))
    for one in absent:
        if one.declared.needed_if:
            if (await database.read(is_lost_query(statements, one)))[0][0]:
                missing.append(one)
        elif allows_old_workers and one.declared.name in LEGACY_TRIGGERS:
            missing.append(one)
    return missing


async def drop_queue(where: DatabaseUrl, queue: str) -> None:
    """Drop a named queue and all its messages. Do nothing if it does not exist."""
    if is_shared(check_queue(queue)):
        raise ConfigError("the default queue and the tables of harel cannot be dropped")
    async with _admin_connection(where) as database:
        if not (await database.read([Statements(None).opening["registry_there"]]))[0][0]:
            return
        drops = [one.drop for one in definitions(Statements(queue)) if one.declared.kind in ("table", "view")]
        await database.write([["DELETE FROM rqfast_schema WHERE queue=?", queue], *([text] for text in drops)])
    if not where.is_rqlite:
        shrink_now(sqlite_path(where.url))


async def with_read_access(where: DatabaseUrl, work: Callable[[ReadFunction], Awaitable[T]]) -> T:
    """Run `work` with a function that reads user tables."""
    async with _admin_connection(where) as database:

        async def read(names: list[str], statements: list[list[Any]]) -> list[Rows]:
            return [await database.read(statement) for statement in statements]

        return await work(read)


async def _read_schema(database: AdminConnection, queue: str | None) -> DatabaseSchema:
    statements = Statements(queue)
    opening = statements.opening
    registry: Rows = []
    if (await database.read([opening["registry_there"]]))[0][0]:
        registry = await database.read([opening["registry_versions"]])
    queues = {row[0]: row[1] for row in registry}
    names = orjson.dumps(migrations.triggers(statements)).decode()
    triggers = [row[0] for row in await database.read([opening["objects"], names])]
    old_leases = (await database.read([opening["old_leases"]]))[0][0] if (queue or "") in queues else 0
    tables = table_names(None)
    plain = orjson.dumps([tables["messages"], tables["groups"]]).decode()
    is_plain = "" not in queues and len(await database.read([opening["objects"], plain])) > 1
    return DatabaseSchema(queues, triggers, old_leases, is_plain, revisions={row[0]: row[2] for row in registry})


async def with_admin_connection(
    where: DatabaseUrl, work: Callable[[AdminConnection], Awaitable[T]], timeout: float = TIMEOUT
) -> T:
    """Run `work`. Each read or write may take `timeout` seconds."""
    async with _admin_connection(where, timeout) as database:
        return await work(database)


def _admin_connection(where: DatabaseUrl, timeout: float = TIMEOUT) -> AbstractAsyncContextManager[AdminConnection]:
    return _on_rqlite(where.url, timeout) if where.is_rqlite else _on_sqlite(where.url, timeout)


@asynccontextmanager
async def _on_rqlite(url: str, timeout: float) -> AsyncIterator[AdminConnection]:
    # SQLite files need neither of them, and importing aiohttp is slow.
    from ..backends.rqlite.http.client import EXECUTE, READ_LINEARIZABLE, RqliteClient, deadline_in
    from ..backends.rqlite.http.cluster import Cluster

    # `auth=` and `ssl=` of a transport do not reach this client. It has only the URL.
    nodes, auth = parse_nodes(url)
    cluster = Cluster(nodes, is_on(DISCOVER_VARIABLE))
    client = RqliteClient(cluster, auth=auth, ssl=None, lane_table=Statements(None).names["lane"])
    client.open()

    async def send(path: str, statements: Sequence[Statement]) -> list[Rows]:
        names = ["schema"] * len(statements)
        return await client.send_until_answered(
            path, statements, list, names=names, deadline=deadline_in(timeout), may_be_slow=True
        )

    async def read(statement: Statement) -> Rows:
        return (await send(READ_LINEARIZABLE, [statement]))[0]

    async def write(statements: Sequence[Statement]) -> None:
        await send(EXECUTE, statements)

    try:
        await client.identity.adopt(deadline_in(timeout))
        yield AdminConnection(read, write, client)
    finally:
        await client.close()


def _require_file(url: str) -> str:
    """Return the path of the database. Connecting would create a missing file."""
    path = sqlite_path(url)
    if not os.path.isfile(path):
        raise SchemaError(f"{path}: there is no such database")
    return path


@asynccontextmanager
async def _on_sqlite(url: str, timeout: float) -> AsyncIterator[AdminConnection]:
    path = _require_file(url)
    with closing(Connection(path, timeout)) as connection:

        async def read(statement: Statement) -> Rows:
            return connection.run(lambda db: list(map(list, db.execute(statement[0], tuple(statement[1:])))))

        async def write(statements: Sequence[Statement]) -> None:
            def transaction(db: sqlite3.Connection) -> None:
                def execute() -> None:
                    for text, *parameters in statements:
                        db.execute(text, parameters)

                # Some builds of SQLite do not sync commits in WAL mode by default.
                db.execute("PRAGMA synchronous=FULL")
                Reserve(path).write(db, NO_LOAD, Steps(lambda: db.execute("BEGIN IMMEDIATE"), execute, db.commit))

            connection.run_in_turn(transaction)

        try:
            yield AdminConnection(read, write)
        except sqlite3.Error as error:
            advice = explain_permissions(path, getattr(error, "sqlite_errorcode", None) or 0)
            raise SchemaError(f"{path}: {error}" + (f"; {advice}" if advice else "")) from error
