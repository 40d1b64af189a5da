"""Keeps messages apart that may have crashed a process, so that a crash harms only the one that caused it.

A crash counts as an attempt of every message that the process had claimed. These messages are *suspects*. A worker
runs one suspect at a time. For the first seconds, it also *holds* the other claim loops, so that nothing else runs.

A last attempt that runs alone is a *trial*. The worker stores this before it calls the handler, so a crash during a
trial makes a dead letter. If another last attempt is interrupted, a different message may have caused the crash. The
message then gets an *extra* attempt, which is always a trial.
"""

from __future__ import annotations

import asyncio
import logging
import math
import random
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING

from ..errors import RqfastError
from .delivery import Delivery, State
from .outages import LOG_INTERVAL
from .trials import Trials

if TYPE_CHECKING:
    from .consumer import Consumer

log: logging.Logger = logging.getLogger("rqfast.worker")

# A suspect waits for other handlers until they have run for this many seconds.
MAX_WAIT = 2.0
CHECK_INTERVAL = 0.005

# For how many seconds in all the worker holds its claims, and how long a suspect waits in the queue at most. The
# time is random, so that a message cannot crash each time just when other suspects are claimed.
MIN_HOLD, MAX_HOLD = 4.0, 6.0

# After this many seconds without a suspect, the next one comes from a new crash.
QUIET_SECONDS = 30.0

# When the time for holding is used up, extra attempts follow each other for this many seconds. Then others get as many.
EXTRA_SECONDS = 1.0

# Suspects do not wait in the worker for one that has run for this many seconds.
SLOW_SECONDS = 0.1

# A handler that has run for this many seconds may hang, so no suspect waits for it any longer.
MAX_SECONDS = 300.0


class Quarantine:
    """The one place for a suspect that all subscriptions of a worker share.

    Attributes:
        holder: the consumer whose suspects run alone. No other one claims.
    """

    def __init__(self, trials: Trials) -> None:
        self.consumers: list[Consumer] = []
        self.holder: Consumer | None = None
        self._trials = trials
        self._suspect: Delivery | None = None
        self._since = self._held_since = self._seconds_left = 0.0
        self._last_seen = self._next_extra = self._next_log = -math.inf
        self._ended = asyncio.Event()
        self._timer: asyncio.TimerHandle | None = None

    # -- for the claim loops ------------------------------------------------------------------------------

    def allowed(self, consumer: Consumer, count: int) -> int:
        """Return how many of the messages that a consumer has room for it may claim."""
        if self.holder is None:
            return count
        if self.holder is not consumer or not self._is_free:
            return 0
        if not count:
            self.release(consumer)
        # More suspects probably follow. A larger claim would have to return them again and again.
        return min(count, 1)

    async def admit(self, consumer: Consumer, claimed: list[Delivery]) -> list[Delivery]:
        """Find the suspects among claimed messages. Return the messages that may go to the slots."""
        suspects = await self._find(consumer, claimed)
        if self.holder not in (None, consumer) or (self.holder is consumer and not self._is_free):
            return []
        if suspects:
            if time.monotonic() - self._last_seen > QUIET_SECONDS and self._is_free:
                self._seconds_left = random.uniform(MIN_HOLD, MAX_HOLD)
                # It is no warning, because a retry by a worker from before version 4.1 of the tables looks the same.
                log.info(
                    "%s: the previous attempt of %s left no outcome, as in a crash; such messages run one at a time",
                    consumer.name, suspects[0], extra=suspects[0].log_fields,
                )  # fmt: skip
            self._last_seen = time.monotonic()
            if self._is_free and (first := next(filter(self._may_hold, suspects), None)):
                self._hold(consumer, first)
                return [first]
        self.release(consumer)
        if self._suspect is not None and self._suspect.trial and not all(one.is_suspect for one in claimed):
            # It is no longer alone.
            await self._trials.end(self._suspect)
        return claimed if self.holder is None else []

    async def _find(self, consumer: Consumer, claimed: list[Delivery]) -> list[Delivery]:
        """Mark and return the messages whose previous attempt was interrupted, unless they have had their trial."""
        source, failures, limit = consumer.source, consumer.settler.failures, consumer.subscription.max_attempts
        unknown = []
        for one in claimed:
            if source.may_be_interrupted(one.message) or one.message.attempts > 1:
                one.needs_slot = True
                # If a worker of an earlier release gets a message after its last attempt, it is a dead letter.
                one.goes_first = one.goes_first or _is_last(one)
                is_known = one.message.attempts > 1 and failures.was_retried_here(one.message) and not _is_extra(one)
                if source.may_be_interrupted(one.message) and limit != 1 and not is_known:
                    unknown.append(one)
        if not unknown:
            return unknown
        with suppress(RqfastError):  # Then all of them are suspects.
            interrupted = await source.interrupted([one.message for one in unknown])
            unknown = [one for one in unknown if one.message.seq in interrupted]
        await self._trials.find_crashed([one for one in unknown if _is_extra(one)])
        suspects = [one for one in unknown if not one.trial]
        for one in suspects:
            one.is_suspect = True
        return suspects

    def _may_hold(self, suspect: Delivery) -> bool:
        now = time.monotonic()
        held = 0.0 if self.holder is None else now - self._held_since
        if held < self._seconds_left:
            return True
        return _is_extra(suspect) and now >= self._next_extra and held < EXTRA_SECONDS

    def _hold(self, consumer: Consumer, suspect: Delivery) -> None:
        self._suspect, self._since = suspect, time.monotonic()
        if self.holder is None:
            self.holder, self._held_since = consumer, self._since
            for one in self.consumers:
                one.held.return_all()
                one.notify()
        self._release_in(2 * MAX_SECONDS if _is_extra(suspect) else self._held_since + self._seconds_left - self._since)

    def _release_in(self, seconds: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        assert self.holder is not None
        self._timer = self.holder.loop.call_later(seconds, self.release, self.holder)

    def release(self, consumer: Consumer) -> None:
        """Let all consumers claim again, if this one holds their claims."""
        if self.holder is not consumer or self._timer is None:
            return
        self._timer.cancel()
        now = time.monotonic()
        self._seconds_left -= now - self._held_since
        if self._seconds_left <= 0 and now - self._held_since >= EXTRA_SECONDS:
            self._next_extra = now + EXTRA_SECONDS
        self.holder = self._timer = None
        for one in self.consumers:
            one.notify()

    @property
    def _is_free(self) -> bool:
        suspect = self._suspect
        return suspect is None or suspect.outcome is not None or not _may_crash(suspect, MAX_SECONDS)

    # -- for the slots ------------------------------------------------------------------------------------

    @asynccontextmanager
    async def alone(self, consumer: Consumer, suspect: Delivery) -> AsyncIterator[bool]:
        """Wait until a suspect may run. Yield False if it went back to the queue instead."""
        try:
            if suspect is self._suspect:
                await self._prepare(consumer, suspect)
            elif suspect.is_suspect and not await self._take_turn(suspect):
                delay = random.uniform(MIN_HOLD / 4, MAX_HOLD) if self.holder is None else 0.0
                consumer.parked_until = max(consumer.parked_until, time.monotonic() + delay + SLOW_SECONDS)
                consumer.settler.unclaim([suspect], delay)
            if not consumer.is_serving:
                consumer.settler.unclaim([suspect])
            yield suspect.state is State.CLAIMED and consumer.held.may_start(suspect)
        finally:
            self._trials.end_soon(suspect, consumer.settler)
            self._last_seen = time.monotonic()
            self._ended.set()
            self._ended = asyncio.Event()

    async def _prepare(self, consumer: Consumer, suspect: Delivery) -> None:
        """Wait until a crash would not count for other messages. The suspect's lease is extended meanwhile."""
        patience = MAX_SECONDS if _is_extra(suspect) else MAX_WAIT
        if _is_extra(suspect) and time.monotonic() >= self._next_log:
            self._next_log = time.monotonic() + LOG_INTERVAL
            log.warning(
                "%s: the last attempt of %s was interrupted, perhaps by another message; it gets one more, and this "
                "worker starts nothing else until that has ended", consumer.name, suspect, extra=suspect.log_fields,
            )  # fmt: skip
        while self.holder is consumer and consumer.is_serving and self._are_others_busy(patience):  # noqa: ASYNC110
            await asyncio.sleep(CHECK_INTERVAL)
        if suspect.message.remaining() < consumer.visibility * 0.9:
            # Its handler gets a whole lease, like any other.
            with suppress(RqfastError):
                await suspect.extend(consumer.visibility)
        self._since = time.monotonic()
        if self.holder is consumer and _is_extra(suspect):
            self._release_in(MAX_SECONDS)
        is_alone = self.holder is consumer and not self._are_others_busy(MAX_SECONDS)
        if is_alone and consumer.is_serving and _is_last(suspect):
            await self._trials.begin(suspect)
            if self.holder is not consumer:
                await self._trials.end(suspect)

    def _are_others_busy(self, patience: float) -> bool:
        if any(one.is_claiming or not one.settler.is_idle for one in self.consumers):
            return True
        others = (one for consumer in self.consumers for one in consumer.active.copy() if one is not self._suspect)
        return any(_may_crash(one, patience) for one in others)

    async def _take_turn(self, suspect: Delivery) -> bool:
        """Wait while a quick suspect runs. Return whether this one may run next to other messages."""
        while not self._is_free and self.holder is None:
            left = self._since + SLOW_SECONDS - time.monotonic()
            if left <= 0:
                return False
            with suppress(TimeoutError):
                async with asyncio.timeout(left):
                    await self._ended.wait()
        if self.holder is not None or _is_extra(suspect):
            return False
        self._suspect, self._since = suspect, time.monotonic()
        return True


def _is_last(delivery: Delivery) -> bool:
    return delivery.message.attempts >= (delivery.subscription.max_attempts or math.inf)


def _is_extra(delivery: Delivery) -> bool:
    return delivery.message.attempts > (delivery.subscription.max_attempts or math.inf)


def _may_crash(delivery: Delivery, patience: float) -> bool:
    """Return whether a message is in work, and its handler is not known to hang."""
    is_given_up = delivery.state is State.FINISHED or delivery.is_overdue or delivery.lease_lost
    return not is_given_up and delivery.seconds_since_start < patience
