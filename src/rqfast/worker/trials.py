"""Stores which last attempts run alone, for messages of the queue and for rows of tables. See `suspects.py`."""

from __future__ import annotations

import asyncio
import logging

import orjson

from ..errors import RqfastError
from ..transport.worker_api import WorkerApi
from .delivery import Delivery
from .outages import OUTAGES, OutageBackoff
from .settlement import Settler

log: logging.Logger = logging.getLogger("rqfast.worker")

# How many earlier attempts of a message are looked up.
MAX_LOOKED_UP = 10


class Trials:
    """The table of trials. `Delivery.trial` names the row of a message."""

    def __init__(self, api: WorkerApi) -> None:
        self._api = api
        self._sql = api.statements.operate
        self._ending: set[asyncio.Task[None]] = set()

    async def begin(self, delivery: Delivery) -> None:
        """Note that a crash from now on is that of this message."""
        delivery.trial = _name(delivery, delivery.message.attempts)
        await self._write([[self._sql["trial_begin"], delivery.trial]])

    async def end(self, delivery: Delivery) -> None:
        """Undo `begin`."""
        if delivery.trial:
            await self._write([[self._sql["trial_end"], delivery.trial]])
            delivery.trial = ""

    def end_soon(self, delivery: Delivery, settler: Settler) -> None:
        """End a trial in the background. One that has crashed stays until its message is a dead letter."""

        async def end() -> None:
            if delivery.is_suspect or await settler.wait(delivery):
                await self.end(delivery)

        if delivery.trial:
            task = asyncio.create_task(end())
            self._ending.add(task)
            task.add_done_callback(self._ending.discard)

    async def find_crashed(self, interrupted: list[Delivery]) -> None:
        """Set `trial` of those messages that have crashed in one. Another crash may have interrupted them since."""
        names = {
            _name(one, attempt): one
            for one in interrupted
            for attempt in range(one.subscription.max_attempts or 1, one.message.attempts)[-MAX_LOOKED_UP:]
        }
        if not names:
            return
        try:
            statement = [self._sql["trials_found"], orjson.dumps(list(names)).decode()]
            found = [row[0] for row in (await self._api.read(["trials_found"], [statement]))[0]]
        except OUTAGES:
            return
        except RqfastError:
            # A restore has removed the table. No trial can be stored, so extra attempts would never end.
            found = list(names)
        for name in found:
            names[name].trial = name

    async def _write(self, statements: list[list[str]]) -> None:
        backoff = OutageBackoff()
        while True:
            try:
                return await self._api.run(statements)
            except OUTAGES:
                await backoff.wait()
            except RqfastError as error:
                log.warning("could not store which message runs alone: %s", error)
                return None

    async def close(self, timeout: float) -> None:
        if self._ending:
            await asyncio.wait(self._ending, timeout=timeout)
        for task in self._ending:
            task.cancel()


def _name(delivery: Delivery, attempt: int) -> str:
    table = "" if delivery.subscription.inbox is None else delivery.source.name
    return f"attempt {attempt} of {table}/{delivery.message.seq!r}"
