"""Calls the handler for the messages of a run, one after the other."""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from typing import TYPE_CHECKING

from .delivery import Claimed, Delivery
from .direct_calls import DirectCalls
from .handler import HandlerRunner
from .outcomes import ACK, is_plain_ack

if TYPE_CHECKING:
    from .consumer import Consumer

# How long a slot works on a run, in seconds. Then it returns the messages that are left, so that other groups get their
# turn. A crash repeats the work of this time.
MAX_SECONDS = 0.5


class RunCalls:
    """The calls of one run. Their acks are saved together at its end, or when its time is over."""

    def __init__(
        self, consumer: Consumer, runner: HandlerRunner, direct: type[DirectCalls] | None, head: Delivery
    ) -> None:
        self._consumer = consumer
        self._settler = consumer.settler
        self._runner = runner
        self._direct = direct
        self._current = head
        self._rest, head.rest = deque(head.rest), ()
        self._lock = threading.Lock()
        self._acks: list[Delivery] = []
        self._behind_last_ack: list[Claimed] = []
        self._last_ack: Delivery | None = None
        self._is_late = False

    async def run(self, waited: float) -> None:
        """Handle the run. `waited` is how long the slot was free, in seconds."""
        timer = self._consumer.loop.call_later(MAX_SECONDS, self._on_late)
        try:
            while await self._handle(waited) and self._rest:
                must_end, delivery, waited = self._must_end, self._next(), 0.0
                if must_end:
                    self._settler.unclaim([delivery])
                    break
                if not self._consumer.held.may_start(delivery):
                    break
        except asyncio.CancelledError:
            if self._rest and self._current.outcome is not None and self._current.outcome.is_final:
                self._settler.unclaim([self._next()])
            raise
        finally:
            timer.cancel()
            self._save_acks()

    @property
    def _must_end(self) -> bool:
        return self._is_late or self._consumer.held.is_closed or not self._consumer.is_serving

    def _next(self) -> Delivery:
        self._current = self._consumer.track_behind(self._current, self._rest.popleft())
        return self._current

    def take_direct(self) -> Delivery | None:
        """See `Supply`."""
        if not self._rest or self._must_end or self._consumer.held.must_return(self._rest[0]):
            return None
        return self._next()

    def add_directly(self, delivery: Delivery, notifies: bool = False) -> None:
        """See `Acks`. Unless hooks must see each one, consecutive acks share a delivery, which frees the others."""
        with self._lock:
            last = self._acks[-1] if self._acks else None
            if last and last.outcome is ACK and delivery.outcome is ACK and not self._consumer.events.has_hooks:
                self._behind_last_ack.append(delivery.message)
                last.duration += (delivery.duration - last.duration) / (1 + len(last.rest))
                self._consumer.active.discard(delivery)
            else:
                delivery.rest = self._behind_last_ack = []
                self._acks.append(delivery)

    async def _handle(self, waited: float) -> bool:
        """Handle the current message, and perhaps later ones. Return False if the rest went back or was lost."""
        settler, called = self._settler, None
        if self._direct is not None:
            calls = self._direct(self._current, self, self, settler.counts, self._runner)
            await calls.run()
            if calls.delivery is None:
                return True
            called = calls.attempt
        delivery = self._current
        settler.counts.claimed += called is None
        with self._consumer.events.claimed([delivery], waited):
            outcomes = await self._runner.run([delivery], called)
            if not outcomes:
                return False
            outcome = outcomes[0][1]
            if is_plain_ack(outcome):
                settler.handled(delivery, outcome)
                self.add_directly(delivery)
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
        with self._lock:
            acks, self._acks = self._acks, []
        for delivery in acks:
            self._settler.add(delivery)
            self._last_ack = delivery
