"""Administration of a database: inspect and drop queues.

It opens no queue and creates no tables. The functions raise `SchemaError` if the file or queue is missing, and the
errors of `connect`.
"""

import asyncio
import os
import sqlite3
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, closing, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from ..arguments.database_url import DISCOVER_VARIABLE, DatabaseUrl, is_on, parse_nodes, sqlite_path
from ..backends.base import ReadFunction
from ..backends.sqlite.connection import Connection
from ..backends.sqlite.permissions import explain_permissions
from ..backends.sqlite.reserve import NO_LOAD, Reserve, Steps
from ..backends.sqlite.shrink import shrink_now
from ..errors import ConfigError, SchemaError
from ..sql import Statements, harel, registry
from ..sql.catalog import Rows, Statement, Tables, missing_objects, read_objects, read_versions
from ..sql.definitions import definitions
from ..sql.names import check_queue, harel_prefix
from ..sql.objects import SCHEMA_VERSION

if TYPE_CHECKING:
    from ..backends.rqlite.http.client import RqliteClient


TIMEOUT = 10.0


@dataclass(frozen=True)
class AdminConnection(Tables):
    """Reads and writes for any backend. `rqlite` is the HTTP client, if there is one."""

    rqlite: RqliteClient | None = None


async def list_queues(where: DatabaseUrl) -> dict[str, int]:
    """Return the versions of the queues by their names. "" is the default queue."""
    return await with_admin_connection(where, read_versions)


def refuse_old_file(where: DatabaseUrl, queue: str | None) -> None:
    """Raise `SchemaError` if opening this queue would upgrade a file, and so lock out its older processes.

    None is the default queue, or else the only one.
    """
    versions: dict[str, int] = {}
    if not where.is_rqlite:
        with suppress(SchemaError):  # Opening explains what is wrong.
            versions = asyncio.run(list_queues(where))
    name = next(iter(versions)) if queue is None and len(versions) == 1 else queue or ""
    if registry.needs_upgrade(versions.get(name, SCHEMA_VERSION)):
        registry.check_version(versions, name or None)


async def check_schema(where: DatabaseUrl, queue: str | None = None) -> dict[str, list[str]]:
    """Return the schema problems by queue. With `queue`, check only that one ("" is the default queue)."""
    async with _admin_connection(where) as database:
        versions = await read_versions(database)
        problems: dict[str, list[str]] = {}
        for name in versions if queue is None else [check_queue(queue or None) or ""]:
            if versions.get(name, 0) > SCHEMA_VERSION and not registry.needs_upgrade(versions[name]):
                problems[name] = [f"the tables have version {versions[name]}, this rqfast needs {SCHEMA_VERSION}"]
                continue
            registry.check_version(versions, name or None)
            statements = Statements(name or None)
            missing = await missing_objects(database, statements, await read_objects(database, statements))
            problems[name] = [f"{one.name} is missing" for one in missing]
        return problems


async def warn_of_harel(database: AdminConnection, queues: Collection[str]) -> None:
    """Warn if tables of harel hold messages, and are not those of these queues."""
    for one in harel.unserved(harel.parse(await database.read([Statements(None).opening["harel_there"]])), queues):
        if (await database.read([one.in_use]))[0][0]:
            harel.warn_of_messages(one.prefix)


async def drop_queue(where: DatabaseUrl, queue: str) -> None:
    """Drop a named queue and all its messages. Do nothing if it does not exist."""
    if check_queue(queue) is None or harel_prefix(queue) is not None:
        raise ConfigError("the default queue and the tables of harel cannot be dropped")
    async with _admin_connection(where) as database:
        if queue not in (versions := await read_versions(database)):
            return
        registry.check_version(versions, queue)
        statements = Statements(queue)
        drops = [[one.drop] for one in definitions(statements) if one.declared.kind in ("table", "view")]
        await database.write([[statements.opening["registry_remove"], queue], *drops])
    if not where.is_rqlite:
        shrink_now(sqlite_path(where.url))


async def with_read_access[T](where: DatabaseUrl, work: Callable[[ReadFunction], Awaitable[T]]) -> T:
    """Run `work` with a function that reads user tables."""
    async with _admin_connection(where) as database:

        async def read(names: list[str], statements: list[list[Any]]) -> list[Rows]:
            return [await database.read(statement) for statement in statements]

        return await work(read)


async def with_admin_connection[T](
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
