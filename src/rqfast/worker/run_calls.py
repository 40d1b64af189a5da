"""Calls the handler for the messages of a run, one after the other."""

from __future__ import annotations

import asyncio
from collections import deque
from typing import TYPE_CHECKING

from .delivery import Delivery
from .handler import HandlerRunner
from .outcomes import is_plain_ack

if TYPE_CHECKING:
    from .consumer import Consumer

# How long a slot works on a run, in seconds. Then it returns the messages that are left, so that other groups get their
# turn. A crash repeats the work of this time.
MAX_SECONDS = 0.5


class RunCalls:
    """The calls of one run. Their acks are saved together at its end, or when its time is over."""

    def __init__(self, consumer: Consumer, runner: HandlerRunner, head: Delivery) -> None:
        self._consumer = consumer
        self._settler = consumer.settler
        self._runner = runner
        self._head = head
        self._rest = deque(head.rest)
        self._acks: list[Delivery] = []
        self._last_ack: Delivery | None = None
        self._is_late = False

    async def run(self, waited: float) -> None:
        """Handle the run. `waited` is how long the slot was free, in seconds."""
        consumer, delivery = self._consumer, self._head
        timer = consumer.loop.call_later(MAX_SECONDS, self._on_late)
        try:
            while await self._handle(delivery, waited) and self._rest:
                [delivery], waited = consumer.track([self._rest.popleft()]), 0.0
                delivery.task = self._head.task
                if self._is_late or consumer.held.is_closed or not consumer.is_serving:
                    self._settler.unclaim([delivery])
                    break
                if not consumer.held.may_start(delivery):
                    break
        except asyncio.CancelledError:
            if self._rest and delivery.outcome is not None and delivery.outcome.is_final:
                self._settler.unclaim(consumer.track([self._rest[0]]))
            raise
        finally:
            timer.cancel()
            self._save_acks()

    async def _handle(self, delivery: Delivery, waited: float) -> bool:
        """Handle one message. Return False if it went back or was lost, and with it the rest of the run."""
        settler = self._settler
        settler.counts.claimed += 1
        with self._consumer.events.claimed([delivery], waited):
            outcomes = await self._runner.run([delivery])
            if not outcomes:
                return False
            outcome = outcomes[0][1]
            if is_plain_ack(outcome):
                settler.handled(delivery, outcome)
                self._acks.append(delivery)
                self._last_ack = delivery
                return True
            # The database refuses an ack that overtakes those before it.
            self._save_acks()
            if self._last_ack is not None:
                await settler.wait(self._last_ack)
            settler.handled(delivery, outcome)
            settler.add(delivery)
        # The next handler may need what commits with this outcome.
        return bool(self._rest) and await settler.wait(delivery)

    def _on_late(self) -> None:
        self._is_late = True
        self._save_acks()

    def _save_acks(self) -> None:
        for delivery in self._acks:
            self._settler.add(delivery)
        self._acks.clear()
