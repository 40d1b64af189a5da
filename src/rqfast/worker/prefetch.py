"""Lets claimed messages wait for a handler. This is the option `prefetch` of a subscription.

Such a subscription has more slots than handlers. Each slot claims and settles as usual, and has one of the handlers
only in between.
"""

from __future__ import annotations

import asyncio
import math
import random
from bisect import insort
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from operator import attrgetter
from typing import Any

from ..dispatch.claim_ahead import MAX_URGENT_WAIT
from ..dispatch.passed_over import PassedOver
from ..errors import RqfastError
from .sources import MessageSource

# Messages go back after this part of `visibility`, because another worker may have time for them.
MAX_WAIT_FRACTION = 1 / 3

# A slot whose messages waited too long claims nothing for some times `visibility`. So prefetching shrinks to what the
# handlers can take. The time is random, so that these slots do not all claim again at once.
MIN_SLEEP, MAX_SLEEP = 1.0, 4.0


@dataclass(slots=True, eq=False)
class WaitingSlot:
    """A slot that has claimed a message, a batch or a run.

    Attributes:
        since: when it began to wait, on the queue's clock.
        has_handler: becomes True when it may call the handler, and False when its messages went back.
        place: the slot with the lowest one gets the next handler.
        sleep: how long it then claims nothing, in seconds.
    """

    task: asyncio.Task[None]
    messages: list[Any]
    since: float
    has_handler: asyncio.Future[bool]
    is_last_attempt: bool
    place: float
    sleep: float = 0.0


class Prefetch:
    """A semaphore for the handlers of a subscription, which returns messages that cannot wait any longer.

    Args:
        handlers: how many slots may call the handler at once.
        unclaim: starts to unclaim the messages of a slot.
    """

    def __init__(
        self,
        source: MessageSource,
        handlers: int,
        visibility: float,
        max_attempts: int | None,
        now: Callable[[], float],
        unclaim: Callable[[WaitingSlot], object],
    ) -> None:
        self._source = source
        self._free = handlers
        self._visibility = visibility
        self._max_attempts = max_attempts or math.inf
        self._now = now
        self._unclaim = unclaim
        self._loop = asyncio.get_running_loop()
        self._waiting: list[WaitingSlot] = []
        self._passed_over = PassedOver()
        self._urgent_prefixes: tuple[str, ...] = ()
        self._reading: asyncio.Task[None] | None = None

    def waiting(self) -> list[WaitingSlot]:
        """Return the slots that wait for a handler. Any thread may call this."""
        return list(self._waiting)

    async def acquire(self, task: asyncio.Task[None], messages: list[Any]) -> bool:
        """Wait for a free handler, and call `release` after it. Return False if the messages went back instead."""
        if self._free:
            self._free -= 1
            self._note_served(messages)
            return True
        is_last_attempt = any(message.attempts >= self._max_attempts for message in messages)
        # A last attempt goes first. If the process died now, it would become a dead letter without that attempt.
        place = -1 if is_last_attempt else min(map(self._passed_over.place, messages))
        slot = WaitingSlot(task, messages, self._now(), self._loop.create_future(), is_last_attempt, place)
        insort(self._waiting, slot, key=attrgetter("place"))
        try:
            if await slot.has_handler:
                self._note_served(messages)
                return True
        except asyncio.CancelledError:
            if slot in self._waiting:
                self._return(slot)
            elif not slot.has_handler.cancelled() and slot.has_handler.result():
                self._unclaim(slot)
                self.release()
            raise
        await asyncio.sleep(slot.sleep)
        return False

    def _note_served(self, messages: list[Any]) -> None:
        for message in messages:
            self._passed_over.remove(message)

    def release(self) -> None:
        """Pass a handler to the next slot."""
        while self._waiting:
            slot = self._waiting[0]
            if slot.has_handler.cancelled():
                self._return(slot)
            elif not (self._urgent_prefixes and self._return_if_late(slot, math.inf)):
                del self._waiting[0]
                slot.has_handler.set_result(True)
                return
        self._free += 1

    def return_all(self) -> None:
        """Unclaim all messages that wait."""
        if self._reading is not None:
            self._reading.cancel()
        for slot in self.waiting():
            self._return(slot)

    def check(self) -> None:
        """Unclaim messages that have waited too long or have expired."""
        for slot in self.waiting():
            max_wait = MAX_URGENT_WAIT if slot.is_last_attempt else self._visibility * MAX_WAIT_FRACTION
            if not self._return_if_late(slot, max_wait) and any(map(self._source.has_expired, slot.messages)):
                self._return(slot)
        if self._waiting:
            self.read_urgent_prefixes()

    def _return_if_late(self, slot: WaitingSlot, max_wait: float) -> bool:
        waited = self._now() - slot.since
        if waited <= max_wait and (waited <= MAX_URGENT_WAIT or not self._is_urgent(slot)):
            return False
        slot.sleep = self._visibility * random.uniform(MIN_SLEEP, MAX_SLEEP)
        self._return(slot)
        return True

    def _is_urgent(self, slot: WaitingSlot) -> bool:
        prefixes = self._urgent_prefixes
        return bool(prefixes) and any(message.group_id.startswith(prefixes) for message in slot.messages)

    def _return(self, slot: WaitingSlot) -> None:
        self._waiting.remove(slot)
        for message in slot.messages:
            self._passed_over.add(message)
        self._unclaim(slot)
        if not slot.has_handler.done():
            slot.has_handler.set_result(False)

    def read_urgent_prefixes(self) -> None:
        """Find out in the background which messages must start soon after their claim."""
        if self._reading is None or self._reading.done():
            self._reading = self._loop.create_task(self._read())

    async def _read(self) -> None:
        with suppress(RqfastError):  # The claims report that the database does not answer.
            self._urgent_prefixes = await self._source.urgent_prefixes()
