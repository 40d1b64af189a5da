"""Count the messages of a queue without raising the version of its tables, so that older processes keep working."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from functools import partial

from ...errors import SchemaError
from ...maintenance.schema_admin import AdminConnection, warn_of_harel, with_admin_connection
from ...messages import Stats
from ...sql import Statements
from ...sql.names import check_queue
from .database import CONNECT_RETRIES, open_queue, resolve_database
from .pauses import describe_pauses

# How long counting may take, in seconds.
TIMEOUT = 60.0
_COUNTS = (
    "messages", "ready", "running", "in_work", "retrying", "delayed", "paused", "dead", "groups", "oldest_ready_age",
    "oldest_running_age", "queue_paused",
)  # fmt: skip


def read_stats(
    url: str | None, queue: str | None, versions: dict[str, int] | None = None, *, with_pauses: bool = False
) -> tuple[Stats, list[str]]:
    """Return the statistics of the queue that `open_queue` would open. Pass `versions` if they are known.

    With `with_pauses`, the list has a line for each paused subscription.
    """
    where, name = resolve_database(url), check_queue(queue or None) or ""
    if versions is None:
        versions = {}
        with suppress(SchemaError):  # `open_queue` explains what is missing.
            versions = asyncio.run(with_admin_connection(where, _read_versions, CONNECT_RETRIES))
    if queue is None and len(versions) == 1:
        [name] = versions
    if versions.get(name) in (1, 2, 3):
        return asyncio.run(with_admin_connection(where, partial(_count, name, versions[name]), TIMEOUT)), []
    with open_queue(url, queue) as transport:
        return transport.stats(), describe_pauses(transport) if with_pauses else []


async def _read_versions(database: AdminConnection) -> dict[str, int]:
    return {row[0]: row[1] for row in await database.read([Statements(None).opening["registry_read"]])}


async def _count(queue: str, version: int, database: AdminConnection) -> Stats:
    statements = Statements(check_queue(queue or None))
    await warn_of_harel(database, [queue])
    # SQLite tells its time only from version 3.42 on.
    now = (await database.read([statements.opening["server_wall"]]))[0][0] or time.time()
    [row] = await database.read([statements.old_stats["counts"], now])
    figures = dict(zip(_COUNTS, row, strict=True))
    figures["queue_paused"] = bool(figures["queue_paused"])
    if version == 3:
        [row] = await database.read([statements.old_stats["history_and_workers"], now])
        figures["history_seconds"], figures["workers"] = row
    return Stats(**figures)
