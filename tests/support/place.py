"""Shared by subscription tests: a separate queue on each backend, and its workers."""

from __future__ import annotations

import asyncio
import inspect
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any

from rqfast import Context, Worker, connect_async
from rqfast.sql.names import table_names
from tests.support.views import Clock, Database, Row, long_timeout, queue_name

SECONDS = 60.0
GRACE = 30.0
# How long a stopping worker waits for a stalled server to take its messages back.
UNCLAIM_SECONDS = 15.0


class Place:
    """A queue (and a database for tables) that no other test uses."""

    def __init__(self, engine: str, database: Database) -> None:
        self.engine, self.database, self.url, self.queue = engine, database, database.url, queue_name()
        self.options = {"queue": self.queue, **long_timeout(self.url)}

    def worker(self, **options: Any) -> Worker:
        """A worker of this queue."""
        return Worker(self.url, **{**self.options, "grace": GRACE, "max_poll": 0.1, **options})

    def connect(self, **options: Any) -> Any:
        """An async transport of this queue."""
        return connect_async(self.url, **self.options | options)

    def sql(self, statement: str, *params: object) -> list[Row]:
        """Read by plain SQL."""
        return self.database.sql(statement, params)

    def execute(self, statement: str, *params: object) -> None:
        """A raw write."""
        self.database.execute(statement, params)

    def table(self, name: str) -> str:
        """The real name of the queue's table `messages`, `groups` and so on."""
        return table_names(self.queue)[name]

    def held(self) -> list[Row]:
        """Return leased and parked messages, read with plain SQL: (group, token or "parked")."""
        held = f"{self.table('queued')} WHERE token IS NOT NULL OR parked_until IS NOT NULL"
        return self.sql(f"SELECT group_id, ifnull(token,'parked') FROM {held} ORDER BY seq")

    def close(self) -> None:
        """Drop the queue."""
        self.database.drop(self.queue)
        self.database.close()


@asynccontextmanager
async def serving(*workers: Worker) -> AsyncIterator[list[asyncio.Task[Any]]]:
    """Run all workers. At the end, stop them and raise their errors."""
    tasks = [asyncio.ensure_future(worker.serve()) for worker in workers]
    try:
        for worker, task in zip(workers, tasks, strict=True):
            started = asyncio.ensure_future(worker.started())
            await asyncio.wait((started, task), timeout=SECONDS, return_when=asyncio.FIRST_COMPLETED)
            if not started.done():
                started.cancel()
                if task.done():
                    task.result()
                raise AssertionError(f"waited {SECONDS:g} s for {worker} to start")
        yield tasks
    finally:
        for worker in workers:
            worker.stop()
        await asyncio.wait(tasks, timeout=SECONDS)
        assert all(task.done() for task in tasks), f"waited {SECONDS:g} s for workers to stop"
    for task in tasks:
        task.result()


async def until(condition: Callable[[], Any], what: str, seconds: float = SECONDS) -> None:
    """Wait until the condition holds. The error contains `what`. A stall of the process hardly counts."""
    now, waited = asyncio.get_running_loop().time, 0.0
    while True:
        began = now()
        found = condition()
        if inspect.isawaitable(found):
            found = await found
        if found:
            return
        assert waited < seconds, f"waited {seconds:g} s for {what}"
        await asyncio.sleep(0.005)
        waited += min(now() - began, 0.1)


def run(scenario: Awaitable[Any], seconds: float = 900.0) -> Any:
    """Run a coroutine with a timeout."""

    async def bounded() -> Any:
        async with asyncio.timeout(seconds):
            return await scenario

    return asyncio.run(bounded())


def block_for_a_renewal(clock: Clock, ctx: Context, is_busy: bool = False) -> None:
    """Let over half of the lease pass on a manual clock. Then block this thread until the lease was extended."""
    clock.advance(0.6 * (left := ctx.remaining()))
    end = time.monotonic() + SECONDS
    while ctx.remaining() < left / 2:
        assert time.monotonic() < end, f"waited {SECONDS:g} s for an extension"
        if not is_busy:
            time.sleep(0.005)
