"""The SQLite backend for event loops. One thread runs the transactions, so the loop never waits for the disk."""

from __future__ import annotations

import asyncio
import math
import os
from collections.abc import Callable, Hashable
from concurrent.futures import Future
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial
from time import sleep
from typing import Any, TypeVar

from ..._core import Batch, ClaimOptions, Publish, Reply, ReplySummary, Request
from ...errors import Unavailable, Undecided
from ...sql import Statements
from ...sql.user_statements import for_sqlite
from .. import exiting
from ..base import Backend, Lane, Query, WorkFound
from ..clock import QueueClock
from ..commit_watch import CommitWatch
from ..hub.client import HubClient
from ..hub.connection import MAX_SILENCE
from ..threads import NoThread
from .checkpoint import copy_log
from .database import MAX_BATCH_SIZE, SqliteDatabase
from .database_thread import DatabaseThread
from .user_connection import UserConnectionPublisher

R = TypeVar("R")


class SqliteLane:
    """Runs batches in the database's thread, or through a hub. See `Lane`."""

    last_error = ""

    def __init__(self, database: SqliteDatabase, thread: DatabaseThread, hub: HubClient) -> None:
        self._database = database
        self._thread = thread
        self._hub = hub
        # The lane for the hub, and its last number. The database's own lane belongs to its thread.
        self._name = ""
        self._number = 0
        # The request that the hub may still apply, and its batch.
        self._in_doubt: tuple[Request, Batch] | None = None
        # The transaction of the batch in flight. It continues if `send` is cancelled.
        self._running: Future[Reply] | None = None
        self.may_be_applied: bool = False

    def seconds_still(self, batch: Batch) -> float:
        return math.inf

    def end(self) -> None:
        self.may_be_applied, self._running = False, None

    async def send(self, batch: Batch) -> Reply | None:
        """Run a batch as one transaction. It cannot be interrupted."""
        if self._in_doubt is not None and self._in_doubt[1] is not batch:
            try:
                await self._decide(batch)
            except Undecided as error:
                # The hub may still apply an earlier batch. If this batch ran first, the two would change their order.
                raise Unavailable(
                    f"{self._database.path}: {error.__cause__}; nothing was applied, try again"
                ) from error
        self.may_be_applied = True
        if (reply := await self._send_through_hub(batch)) is None:
            running: Future[Reply] = Future()
            running.set_running_or_notify_cancel()
            sending = asyncio.get_running_loop().run_in_executor(self._thread, self._run_batch, batch, running)
            self._running = running
            reply = await asyncio.shield(sending)
        elif exiting.has_begun:
            copy_log(self._database.path)
        self.may_be_applied = False
        return reply

    def _run_batch(self, batch: Batch, running: Future[Reply]) -> Reply:
        """Run a batch in the database's thread. `running` also gets the result, because it belongs to no loop."""
        try:
            running.set_result(self._database.run(batch))
        except BaseException as error:
            running.set_exception(error)
        return running.result()

    async def recover(self, batch: Batch) -> Reply | None:
        """See `Backend.recover`. It works on any event loop."""
        if self._in_doubt is not None and self._in_doubt[1] is batch:
            return await self._decide(batch)
        return None if self._running is None else await asyncio.shield(asyncio.wrap_future(self._running))

    async def _run(self, work: Callable[..., R], *arguments: Any) -> R:
        return await asyncio.shield(asyncio.get_running_loop().run_in_executor(self._thread, work, *arguments))

    async def open(self) -> None:
        """Register a lane for the hub."""
        self._name, self._number = await self._run(self._database.add_lane), 0

    async def _send_through_hub(self, batch: Batch) -> Reply | None:
        """Return the reply. None means that the batch was not applied and never will be."""
        if self._in_doubt is not None:
            return await self._decide(batch)
        if not self._hub.takes(batch):
            return None
        if not self._name:
            await self.open()
        request = self._database.request(batch, self._name, self._number + 1)
        self._in_doubt = request, batch
        # Stop waiting for the hub after this client's `busy_timeout`. The hub waits for a locked file with its own,
        # which may be longer.
        seconds = max(self._database.busy_timeout, MAX_SILENCE)
        timer = asyncio.get_running_loop().call_later(seconds, self._hub.stop_waiting, request.lane)
        try:
            reply, in_doubt = await self._hub.send(request)
        finally:
            timer.cancel()
        if reply is None and in_doubt:
            return await self._decide(batch)
        self._in_doubt = None
        self._number += reply is not None
        return reply

    async def _decide(self, waiting: Batch) -> Reply | None:
        """Return the reply to the request in doubt, or None if it was not applied. Wait as long as this batch may."""
        assert self._in_doubt is not None
        # `decide` uses up the request's number whatever the outcome, so the next request for the hub opens a new lane.
        self._name = ""
        reply = await self._run(self._database.decide, self._in_doubt[0], waiting)
        self._in_doubt = None
        return reply

    def stop_waiting(self) -> None:
        """Do nothing. A transaction ends by itself within `busy_timeout`."""


class SqliteBackend(Backend):
    """One queue in a SQLite file, for an event loop.

    Args:
        hub: the socket of the hub, None for none.
        original: the backend that this one is a clone of. They share their threads and connections.
    """

    is_replicated = False
    overlaps = False
    prepare_statement = staticmethod(for_sqlite)
    timeout = float("inf")

    def __init__(self, database: SqliteDatabase, hub: str | None = None, original: SqliteBackend | None = None) -> None:
        self._database = database
        self._is_clone = original is not None
        self._pid = os.getpid()
        self._thread: DatabaseThread = DatabaseThread() if original is None else original._thread
        # One for quick reads and one for slow reads, as the database has a connection for each kind.
        self._readers: list[DatabaseThread] = (
            [DatabaseThread("rqfast-sqlite-reads") for _ in ("quick", "slow")]
            if original is None
            else original._readers
        )
        self._user_connections = UserConnectionPublisher(database)
        self.outage_timeout: float = database.busy_timeout
        self.key: Hashable = database.key
        self.location: str = database.path
        self.statements: Statements = database.statements
        self.clock: QueueClock = database.clock
        self.now: Callable[[], float] = database.clock.now
        self.hub: HubClient = HubClient(hub, database.queue, database.statements)
        self._lane = SqliteLane(database, self._thread, self.hub)

    def begin(self, batch: Batch, on_sent: Callable[[], None]) -> SqliteLane:
        return self._lane

    @property
    def max_request_size(self) -> int:
        return MAX_BATCH_SIZE

    @property
    def opening_status(self) -> str:
        return self.location

    def give_way(self) -> None:
        """Release the GIL during a transaction, because the writing thread needs it between two statements."""
        if self._lane.may_be_applied:
            sleep(0)

    def unavailable(self, reason: str) -> Unavailable:
        return Unavailable(f"{self.location}: {reason}; nothing was applied, try again")

    def resolve(self, batch: Batch, reply: Reply) -> ReplySummary:
        return self._database.resolve(batch, reply)

    async def recover(self, lane: Lane, batch: Batch) -> Reply | None:
        assert isinstance(lane, SqliteLane)
        return await lane.recover(batch)

    def publish_on(self, connection: Any, operation: Publish) -> int:
        """Publish in the calling thread, which owns the connection."""
        return self._user_connections.publish(operation, connection)

    def clone(self) -> SqliteBackend:
        """Return a clone that shares the threads. A forked child has lost those, and gets new ones."""
        return SqliteBackend(self._database, self.hub.path, self if self._pid == os.getpid() else None)

    def clone_apart(self) -> SqliteBackend:
        """Open the file again. A database in memory ends with its connection."""
        return SqliteBackend(self._database.again()) if self._database.is_file else self.clone()

    async def open(self) -> None:
        # A transport can be created before a fork and opened after it.
        self._pid = os.getpid()
        if not self._is_clone:
            await asyncio.get_running_loop().run_in_executor(self._thread, self._database.open)
        if self.hub.path is not None:
            await self.hub.open(self.database_id)
            await self._lane.open()

    async def find_work(self, filters: list[ClaimOptions]) -> list[WorkFound]:
        return await asyncio.get_running_loop().run_in_executor(
            self._thread, lambda: [self._database.look(options) for options in filters]
        )

    def wake_on_commit(self, watch: CommitWatch, wake: Callable[[], None]) -> AbstractContextManager[None]:
        """Let the writing thread check for commits. Waking it from the loop for each check costs several times more."""
        loop = asyncio.get_running_loop()

        def check() -> bool:
            # An error must not end the writing thread. Wake the loop instead. Its poll gets the same error, and reports
            # it to the callers.
            with suppress(Exception):
                if not watch.wants_poll(self._database.version()):
                    return loop.is_closed()
            with suppress(RuntimeError):  # The loop is closed.
                loop.call_soon_threadsafe(wake)
            return True

        return self._thread.checking(check) if self._database.is_file else nullcontext()

    async def query(self, query: Query[R]) -> R:
        """Reads have their own connection and thread, except for a database in memory."""
        loop, read = asyncio.get_running_loop(), partial(self._database.ask, query)
        thread = self._readers[query.may_be_slow] if self._database.reads_apart else self._thread
        try:
            reading = loop.run_in_executor(thread, read)
        except NoThread:
            reading = loop.run_in_executor(self._thread, read)
        return query.answer(await reading)

    @property
    def database_id(self) -> str:
        """The device and inode of the file. One file can have several paths, and a copy has the same contents."""
        found = os.stat(self._database.path)
        return f"{found.st_dev}:{found.st_ino}"

    async def run_together(self, requests: list[Request]) -> list[Reply]:
        return await asyncio.get_running_loop().run_in_executor(self._thread, self._database.run_together, requests)

    async def lane_numbers(self, lanes: list[str]) -> dict[str, int]:
        return await asyncio.get_running_loop().run_in_executor(self._thread, self._database.lane_numbers, lanes)

    async def close(self) -> None:
        await self.hub.close()
        if not self._is_clone:
            await asyncio.get_running_loop().run_in_executor(self._thread, self._database.close)
            for thread in (self._thread, *self._readers):
                thread.shutdown(wait=False)
