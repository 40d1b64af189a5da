"""Keeps messages apart that may have crashed a process.

A crash counts as an attempt of every message that the process had claimed. These messages are *suspects*. If they ran
together again, all of them would use up their attempts. So a worker runs one suspect at a time, and returns the others
to the queue before it starts.
"""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING, Any

from ..errors import RqfastError
from .delivery import Delivery
from .settlement import Settler

if TYPE_CHECKING:
    from .consumer import Consumer

# A suspect waits for other handlers until they have run for this many seconds.
MAX_WAIT = 2.0
CHECK_INTERVAL = 0.01

# For how many seconds the worker claims nothing else. The time is random, so that a message cannot crash each time just
# when other suspects are claimed.
MIN_HOLD, MAX_HOLD = 4.0, 6.0

# A suspect that has run for this many seconds may hang, so the next one does not wait for it any longer.
MAX_SECONDS = 300.0


class Quarantine:
    """The one place for a suspect that all subscriptions of a worker share.

    Attributes:
        checking: how many slots have messages that may turn out to be suspects.
    """

    def __init__(self) -> None:
        self.consumers: list[Consumer] = []
        self.checking: int = 0
        self._slot: asyncio.Task[None] | None = None
        self._since = 0.0
        self._timer: asyncio.TimerHandle | None = None

    @property
    def holds_claims(self) -> bool:
        return self._timer is not None

    @property
    def is_free(self) -> bool:
        if self._slot is None or time.monotonic() - self._since > MAX_SECONDS:
            return True
        return any(one.is_overdue or one.lease_lost for one in self._active() if one.task is self._slot)

    def _active(self) -> list[Delivery]:
        return [delivery for consumer in self.consumers for delivery in consumer.active]

    @contextmanager
    def occupied(self, slot: asyncio.Task[None]) -> Iterator[None]:
        """Give the place to a slot. For the first seconds, no other slot claims."""
        self._slot, self._since = slot, time.monotonic()
        self._hold_claims(True)
        try:
            yield
        finally:
            if self._slot is slot:
                self._slot = None
                self._hold_claims(False)

    def _hold_claims(self, hold: bool) -> None:
        if self._timer is not None:
            self._timer.cancel()
        seconds = random.uniform(MIN_HOLD, MAX_HOLD)
        self._timer = asyncio.get_running_loop().call_later(seconds, self._hold_claims, False) if hold else None
        for consumer in self.consumers:
            consumer.hold_claims(hold)

    async def wait_for_others(self) -> None:
        """Wait until other suspects went back and quick handlers have ended."""
        while self.holds_claims and self._are_others_busy():  # noqa: ASYNC110 - rare, and free for other messages
            await asyncio.sleep(CHECK_INTERVAL)

    def _are_others_busy(self) -> bool:
        if self.checking or any(consumer.is_unclaiming for consumer in self.consumers):
            return True
        return any(one.task is not self._slot and one.seconds_since_start < MAX_WAIT for one in self._active())


class Suspects:
    """Passes the claimed messages of one subscription on, and its suspects one by one.

    Args:
        delivery: creates the delivery of a message for a slot.
        handle: runs the handler for claimed messages, and returns what to await until they are settled.
    """

    def __init__(
        self,
        consumer: Consumer,
        quarantine: Quarantine,
        settler: Settler,
        delivery: Callable[[asyncio.Task[None], Any], Delivery],
        handle: Callable[[asyncio.Task[None], list[Any], float], Awaitable[list[Awaitable[object]]]],
    ) -> None:
        self._consumer = consumer
        self._source = consumer.source
        self._quarantine = quarantine
        self._settler = settler
        self._delivery = delivery
        self._handle = handle
        # Returning a message of a run also returns those after it. So the first one stands for all.
        self._size = consumer.subscription.batch or 1
        quarantine.consumers.append(consumer)

    async def handle(self, slot: asyncio.Task[None], messages: list[Any], waited: float) -> list[Awaitable[object]]:
        """Handle claimed messages, except for suspects that must wait. Return what to await until they are settled."""
        suspects = await self._find(slot, messages)
        if suspects and self._quarantine.is_free:
            with self._quarantine.occupied(slot):
                self._unclaim(slot, [one for one in messages if one is not suspects[0]])
                first = self._delivery(slot, suspects[0])
                await self._prepare(first)
                if first.lease_lost or not self._consumer.is_serving:
                    self._settler.start_unclaim([first])
                    return []
                while suspects:
                    settlements = await self._handle(slot, suspects[:1], waited)
                    if not self._quarantine.holds_claims or not self._consumer.is_serving:
                        return settlements
                    for settlement in settlements:
                        await settlement
                    # More suspects probably follow. All slots together would claim and return them again and again.
                    messages, waited = await self._claim_one(), 0.0
                    suspects = await self._find(slot, messages)
        elif suspects and self._quarantine.holds_claims:
            self._unclaim(slot, messages)
            return []
        elif suspects:
            for message in suspects:
                self._settler.start(self._postpone(message))
            messages = [one for one in messages[: self._size] if one not in suspects]
        return await self._handle(slot, messages, waited) if messages else []

    async def _find(self, slot: asyncio.Task[None], messages: list[Any]) -> list[Any]:
        """Return the suspects among claimed messages."""
        limit = self._consumer.subscription.max_attempts
        unknown = [
            one
            for one in messages[: self._size]
            if self._source.may_be_interrupted(one)
            and (limit is None or one.attempts <= limit)
            and (one.attempts == 1 or not self._settler.failures.was_retried_here(one))
        ]
        if not unknown:
            return []
        self._quarantine.checking += 1
        try:
            return await self._source.interrupted(unknown)
        except RqfastError:
            return unknown
        except asyncio.CancelledError:
            self._unclaim(slot, messages)
            raise
        finally:
            self._quarantine.checking -= 1

    async def _prepare(self, suspect: Delivery) -> None:
        """Wait until a crash would not count for other messages. The suspect's lease is extended meanwhile."""
        self._settler.active.add(suspect)
        try:
            await self._quarantine.wait_for_others()
            # Claims that were under way need one request to arrive, and one to be returned.
            for _ in range(2):
                with suppress(RqfastError):
                    await suspect.extend(self._consumer.visibility)
        except asyncio.CancelledError:
            self._settler.start_unclaim([suspect])
            raise
        finally:
            self._settler.active.discard(suspect)

    async def _claim_one(self) -> list[Any]:
        claimed = None
        if self._consumer.is_serving:
            with suppress(RqfastError):  # The slot's next claim reports it.
                claimed = await self._source.claim(1, waits=False)
        return claimed if type(claimed) is list else [claimed] if claimed else []

    def _unclaim(self, slot: asyncio.Task[None], messages: list[Any]) -> None:
        self._settler.start_unclaim([self._delivery(slot, one) for one in messages[: self._size]])

    async def _postpone(self, message: Any) -> None:
        with suppress(RqfastError):  # Its lease ends by itself.
            await self._source.postpone(message, random.uniform(MIN_HOLD, MAX_HOLD))
