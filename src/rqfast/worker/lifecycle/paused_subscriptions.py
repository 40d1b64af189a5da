"""Pauses and resumes subscriptions. The database stores which ones are paused, and every worker polls it."""

import asyncio
import logging
from collections.abc import Sequence
from typing import Any

from ...backends.base import Query
from ...errors import RqfastError
from ...sql.paused_subscriptions import PAUSED, change_pause
from ...transport.aio import AsyncTransport
from ...transport.operating.subscriptions import KnownSubscription, known_subscriptions
from ...transport.user_sql import Database
from ..consumer import Consumer

log: logging.Logger = logging.getLogger("rqfast.worker")

# How often a worker looks for changes by other processes, in seconds.
POLL_INTERVAL = 1.0


class Pauses:
    """The paused subscriptions of a database."""

    def __init__(self, transport: AsyncTransport[Any]) -> None:
        self._api = transport.worker_api
        self._database = Database(transport)
        self._consumers: Sequence[Consumer] = ()
        self._task: asyncio.Task[None] | None = None
        self._changes = 0

    async def start(self, consumers: Sequence[Consumer]) -> list[KnownSubscription]:
        """Pause the consumers that are paused in the database, and start to poll it.

        Return the paused subscriptions that workers of this queue have reported.
        """
        self._consumers = consumers
        names = await self._read()
        self._apply(names)
        self._task = asyncio.create_task(self._poll(), name="rqfast: pauses")
        if not names:
            return []
        read = [self._api.statements.operate["stats_reports"], self._api.now()]
        reports = await self._api.query(Query(["stats_reports"], [read], lambda rows: rows[0]))
        return [one for one in known_subscriptions(reports, names) if one.paused]

    async def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)

    async def _poll(self) -> None:
        while True:
            await asyncio.sleep(POLL_INTERVAL)
            changes = self._changes
            try:
                names = await self._read()
                if changes == self._changes:
                    # Otherwise the names may be older than a change by this process.
                    self._apply(names)
            except RqfastError as error:
                log.warning("could not read which subscriptions are paused, retrying: %s", error)

    def _apply(self, paused: set[str]) -> None:
        for consumer in self._consumers:
            _set_paused(consumer, consumer.name in paused)

    async def _read(self) -> set[str]:
        """Return the names of the paused subscriptions."""
        return {str(row[0]) for row in await self._database.query(PAUSED)}

    async def change(self, method: str, name: str) -> None:
        """Call `pause` or `resume` of a subscription, in this process at once and in others within a second."""
        await self._api.run(change_pause(name, method == "pause"))
        self._changes += 1
        for consumer in self._consumers:
            if consumer.name == name:
                _set_paused(consumer, method == "pause")


def _set_paused(consumer: Consumer, is_paused: bool) -> None:
    if is_paused == consumer.paused:
        return
    if is_paused:
        consumer.pause()
        log.info("%s: paused in all queues of this database; worker.resume(%r) ends this", consumer.name, consumer.name)
    else:
        consumer.resume()
        log.info("%s: resumed", consumer.name)
