"""Reports to the database that a worker is alive, what it serves and how long its handlers take."""

import asyncio
import hashlib
import logging
import math
from collections.abc import Callable
from typing import Any

import orjson

from ...errors import RqfastError
from ...transport.aio import AsyncTransport

log: logging.Logger = logging.getLogger("rqfast.worker")

# The time between two reports, in seconds. A worker that is silent for two of them counts as dead
# (sql/operate/workers.sql).
INTERVAL = 60.0

# How often the worker checks for overdue handlers, in seconds. It reports a change at once.
CHECK_INTERVAL = 1.0


class Heartbeat:
    """Writes one row for the worker, once a minute, and a copy that outlasts it (sql/operate/subscriptions.sql).

    Args:
        describe: returns what to report: the fields of `WorkerInfo` that only the worker knows, with `subscriptions`
            instead of `serves`, and `modules`.
        overdue: returns `WorkerInfo.overdue`.
    """

    def __init__(
        self,
        transport: AsyncTransport[Any],
        worker_id: str,
        describe: Callable[[], dict[str, Any]],
        overdue: Callable[[], list[str]],
    ) -> None:
        self._api = transport.worker_api
        self._worker_id = worker_id
        self._describe = describe
        self._overdue = overdue
        self._task: asyncio.Task[None] | None = None
        self._copy: list[str] = []
        self._is_announced = False

    async def announce(self) -> None:
        """Enter the list of live workers before `start`, so that a service that starts next sees this one's jobs."""
        self._is_announced = True
        await self._api.run([self._statement("worker_seen", orjson.dumps(self._describe()).decode())])

    def start(self) -> None:
        """Start to report."""
        digest = hashlib.sha256(orjson.dumps(self._describe()["subscriptions"])).hexdigest()[:16]
        self._copy = self._statement("report_keep", digest)
        self._task = asyncio.create_task(self._run(), name="rqfast: heartbeat")

    async def stop(self, timeout: float) -> None:
        """Report that the worker has ended, unless that takes too long."""
        leave = [self._statement("worker_left")]
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
            leave.insert(0, self._copy)
        elif not self._is_announced:
            return
        try:
            async with asyncio.timeout(timeout):
                await self._api.run(leave)
        except (RqfastError, TimeoutError) as error:
            log.debug("could not report the end of worker %r: %s", self._worker_id, error)

    async def _run(self) -> None:
        while True:
            about = self._describe()
            seen = self._statement("worker_seen", orjson.dumps(about).decode())
            try:
                await self._api.run([seen, self._copy])
            except RqfastError as error:
                log.debug("could not report that worker %r is alive: %s", self._worker_id, error)
            for _ in range(math.ceil(INTERVAL / CHECK_INTERVAL)):
                await asyncio.sleep(min(INTERVAL, CHECK_INTERVAL))
                if self._overdue() != about["overdue"]:
                    break

    def _statement(self, name: str, *values: str) -> list[str]:
        # As JSON, because rqlite takes some texts for blobs.
        return [self._api.statements.operate[name], orjson.dumps([self._worker_id, *values]).decode()]
