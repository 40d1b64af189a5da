"""Calls a handler that takes one message at a time."""

from __future__ import annotations

import asyncio
import threading
from collections import deque

from ..delivery import Claimed, Delivery
from ..outcomes import ACK, Outcome, is_plain_ack
from ..work import Work
from .direct_calls import Acks, Supply, direct_calls
from .handler import HandlerRunner

# How long a slot works on a run, in seconds. Then it returns the messages that are left, so that other groups get their
# turn. A crash repeats the work of this time.
MAX_SECONDS = 0.5


class SingleCalls:
    """The calls of a subscription without `batch=`. A lone message is a run of one."""

    def __init__(self, work: Work, runner: HandlerRunner) -> None:
        self._work = work
        self._runner = runner
        self._direct = direct_calls(work.subscription, work.source, work.events.hooks)
        self._run_of_one = RunOfOne(work)

    async def run(self, deliveries: list[Delivery], waited: float) -> None:
        """Handle a run. `waited` is how long the slot was free, in seconds."""
        [head] = deliveries
        run = Run(self._work, head) if head.rest else self._run_of_one
        delivery: Delivery | None = head
        try:
            while delivery is not None and await self._handle(run, delivery, waited):
                delivery, waited = await run.next(), 0.0
        finally:
            run.close()

    async def _handle(self, run: RunOfOne, delivery: Delivery, waited: float) -> bool:
        """Handle a message, and perhaps later ones. Return False if it went back or was lost."""
        work, called = self._work, None
        if delivery.past is not None:
            await work.crashes.save_starts([delivery])
            if not work.may_call(delivery):
                return False
        elif self._direct is not None:
            calls = self._direct(delivery, run.supply, run.acks, work.settler.counts, self._runner)
            await calls.run()
            if calls.delivery is None:
                return True
            delivery, called = calls.delivery, calls.attempt
        with work.handling([delivery], waited):
            if outcome := await self._runner.run(delivery, called):
                await run.save(delivery, outcome)
        return outcome is not None


class RunOfOne:
    """A message without followers. Direct calls continue with the held messages of other groups."""

    def __init__(self, work: Work) -> None:
        self._work = work
        self._settler = work.settler

    @property
    def supply(self) -> Supply:
        return self._work.held

    @property
    def acks(self) -> Acks:
        return self._settler

    async def save(self, delivery: Delivery, outcome: Outcome) -> None:
        self._settler.handled(delivery, outcome)
        self._settler.add(delivery)

    async def next(self) -> Delivery | None:
        """Return the next message, if it may start."""
        return None

    def close(self) -> None:
        self._work.notify()


class Run(RunOfOne):
    """Consecutive messages of a group. Their acks are saved together at its end, or when its time is over."""

    def __init__(self, work: Work, head: Delivery) -> None:
        super().__init__(work)
        self._current = head
        self._rest, head.rest = deque(head.rest), ()
        self._lock = threading.Lock()
        self._acks: list[Delivery] = []
        self._behind_last_ack: list[Claimed] = []
        self._last_ack: Delivery | None = None
        self._saving: Delivery | None = None
        self._is_late = False
        self._timer: asyncio.TimerHandle = work.loop.call_later(MAX_SECONDS, self._on_late)

    @property
    def supply(self) -> Supply:
        return self

    @property
    def acks(self) -> Acks:
        return self

    @property
    def _must_end(self) -> bool:
        return self._is_late or not self._work.may_start()

    def _advance(self) -> Delivery:
        self._current = self._work.track_behind(self._current, self._rest.popleft())
        return self._current

    def take_direct(self) -> Delivery | None:
        """See `Supply`."""
        rest = self._rest
        if not rest or self._must_end or rest[0].attempts > 1 or self._work.held.must_return(rest[0]):
            return None
        return self._advance()

    def add_directly(self, delivery: Delivery, notifies: bool = False) -> None:
        """See `Acks`. Unless hooks must see each one, consecutive acks share a delivery, which frees the others."""
        with self._lock:
            last = self._acks[-1] if self._acks else None
            if last and last.outcome is ACK and delivery.outcome is ACK and not self._work.events.has_hooks:
                self._behind_last_ack.append(delivery.message)
                last.duration += (delivery.duration - last.duration) / (1 + len(last.rest))
                self._settler.active.discard(delivery)
            else:
                delivery.rest = self._behind_last_ack = []
                self._acks.append(delivery)

    async def save(self, delivery: Delivery, outcome: Outcome) -> None:
        if is_plain_ack(outcome) and not delivery.crashes:
            self._settler.handled(delivery, outcome)
            self.add_directly(delivery)
            return
        # The database refuses an ack that overtakes those before it.
        self._save_acks()
        if self._last_ack is not None:
            await self._settler.wait(self._last_ack)
        await super().save(delivery, outcome)
        self._saving = delivery

    async def next(self) -> Delivery | None:
        # The next handler may need what commits with this outcome.
        if not self._rest or (self._saving is self._current and not await self._settler.wait(self._current)):
            return None
        return self._current if not self._must_end and self._work.held.may_start(self._advance()) else None

    def close(self) -> None:
        """Save the acks, and unclaim the rest. After any other end, the database has already done that."""
        self._timer.cancel()
        last = self._current
        if self._rest and last.outcome is not None and last.outcome.is_final and not last.lease_lost:
            self._settler.unclaim([self._advance()])
        self._save_acks()

    def _on_late(self) -> None:
        self._is_late = True
        self._save_acks()

    def _save_acks(self) -> None:
        with self._lock:
            acks, self._acks = self._acks, []
        for delivery in acks:
            self._settler.add(delivery)
            self._last_ack = delivery
