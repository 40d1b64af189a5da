"""rqfast and the pure-Python transport on scratch tables, with the set-up that each needs between rounds."""

from __future__ import annotations

import asyncio
import re
import ssl
import time
from collections.abc import Callable
from contextlib import AsyncExitStack, ExitStack, closing
from functools import cache
from typing import Any

import httpx
import orjson

import rqfast
from rqfast.sql.names import table_names

from ..harness.target import TIMEOUT, Target
from ..harness.workload import HOLDER, VISIBILITY, Work
from ..reference import AsyncRqliteTransport, Event, Lease, RqliteTransport, statements
from ..reference.statements import Statement

# The groups into which both sides publish.
GROUPS = 100

Rows = list[tuple[str, Event]]


def rows_of(messages: int, groups: int) -> Rows:
    """Return the standard messages, with events of the class that both sides use."""
    return [(group, Event(**event)) for group, event in Work(messages, groups).rows()]


class Rqfast:
    """rqfast on a named queue. It decodes events into the same class as the other side."""

    def __init__(self, target: Target, queue: str, stack: ExitStack) -> None:
        self._url = target.url
        self._options: dict[str, Any] = {
            "queue": queue,
            "auth": target.auth,
            "discover": False,
            "decode": Event.model_validate_json,
        }
        self.blocking = stack.enter_context(rqfast.connect(self._url, **self._options))

    async def connect_async(self, tasks: int, stack: AsyncExitStack) -> list[Any]:
        """Return the transport of each task. They share one, so that their calls share commits."""
        return [await stack.enter_async_context(rqfast.connect_async(self._url, **self._options))] * tasks

    def reset(self, rows: Rows) -> None:
        """Leave only these messages in the queue."""
        self.blocking.purge(everything=True)
        self.blocking.publish_many(rows)

    def claim_all(self, count: int) -> list[Any]:
        return self.blocking.claim_many(HOLDER, VISIBILITY, count)

    def publish_many(self, rows: Rows) -> None:
        self.blocking.publish_many(rows)


class PurePython:
    """The pure-Python transport. Its set-up uses SQL, because its own calls would take longer than the rounds."""

    def __init__(self, target: Target, queue: str, stack: ExitStack) -> None:
        self._target = target
        # Its tables get the names of the scratch queue's. Each statement is renamed once, before it is first sent.
        names = table_names(queue)
        self._rename = cache(lambda sql: re.sub(r"\b(messages|groups)\b", lambda match: names[match[0]], sql))
        self._execute(*statements.TABLES)
        self.blocking = stack.enter_context(closing(_Blocking(target, self._renamed)))

    async def connect_async(self, tasks: int, stack: AsyncExitStack) -> list[Any]:
        return await transports_for(tasks, self._target, stack, self._renamed)

    def reset(self, rows: Rows) -> None:
        """Leave only these messages in the queue."""
        fill = "INSERT INTO messages(group_id,event) SELECT value->>0, value->1 FROM json_each(?)"
        empty = [["DELETE FROM messages"], ['DELETE FROM "groups"']]
        # The last statement of TABLES adds the groups.
        self._execute(*empty, [fill, orjson.dumps(rows).decode()], statements.TABLES[-1])

    def claim_all(self, count: int) -> list[Any]:
        self._execute(["UPDATE messages SET locked_by=?, lock_expiry=?", HOLDER, time.time() + VISIBILITY])
        found = self._target.query(*self._renamed([statements.claimed(HOLDER)])[0])
        return [Lease(seq, group, Event.model_validate_json(event), HOLDER) for seq, group, event in found]

    def publish_many(self, rows: Rows) -> None:
        """Publish in a loop, because the pure-Python transport has no call for many messages."""
        for group, event in rows:
            self.blocking.publish(group, event)

    def _execute(self, *batch: Statement) -> None:
        self._target.execute(*self._renamed(list(batch)))

    def _renamed(self, batch: list[Statement]) -> list[Statement]:
        return [[self._rename(sql), *parameters] for sql, *parameters in batch]


Rename = Callable[[list[Statement]], list[Statement]]


async def transports_for(
    tasks: int, target: Target, stack: AsyncExitStack, rename: Rename = list
) -> list[AsyncRqliteTransport]:
    """Return a connected pure-Python transport for each task.

    Tasks that share a client are much slower, because httpx searches its whole pool for each request.
    """
    context = ssl.create_default_context()
    transports = [_Async(target, rename, context) for _ in range(tasks)]
    for transport in transports:
        stack.push_async_callback(transport.close)
    async with asyncio.TaskGroup() as group:
        for transport in transports:
            group.create_task(transport._query(["SELECT 1"]))
    return list(transports)


class _Blocking(RqliteTransport):
    def __init__(self, target: Target, rename: Rename) -> None:
        # The constructor of the base class would send a request without the credentials.
        self._base_url, self._timeout, self._clock = target.url, TIMEOUT, time.time
        self._session, self._rename = target.session(), rename

    def _post(self, path: str, batch: list[Statement]) -> dict[str, Any]:
        return super()._post(path, self._rename(batch))


class _Async(AsyncRqliteTransport):
    def __init__(self, target: Target, rename: Rename, context: ssl.SSLContext) -> None:
        client = httpx.AsyncClient(trust_env=False, auth=target.auth, verify=context)
        super().__init__(client, target.url, TIMEOUT)
        self._rename = rename

    async def _post(self, path: str, batch: list[Statement]) -> dict[str, Any]:
        return await super()._post(path, self._rename(batch))
