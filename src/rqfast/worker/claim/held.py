"""The messages of a subscription that wait for a slot."""

from __future__ import annotations

import asyncio
import logging
import math
import threading
import time
from collections import deque
from contextlib import suppress

from ...dispatch.claims.holding import MAX_URGENT_WAIT, HoldPolicy, KnownLimits, PassedOver
from ...errors import RqfastError
from ..delivery import Claimed, Delivery
from ..settle.settlement import Settler
from ..sources.sources import MessageSource
from .room import Room

log: logging.Logger = logging.getLogger("rqfast.worker")

# A handler is only started if this part of the lease is left, because the lease may not be extended in time.
MIN_LEASE_FRACTION = 0.1

# How often held messages are checked, in seconds. If a check is missing for longer, a handler blocks the loop.
CHECK_INTERVAL, BLOCKED_AFTER = 0.04, 0.15


class HeldMessages:
    """Keeps messages in the order in which they start, and unclaims those that `HoldPolicy` refuses.

    Only `take_direct`, `must_return` and `take_stuck` work outside the worker's loop.

    Attributes:
        is_closed: whether no message may start any more. Any thread may set it.
    """

    def __init__(
        self, source: MessageSource, settler: Settler, room: Room, limits: KnownLimits, visibility: float
    ) -> None:
        self._source = source
        self._now = source.now
        self._settler = settler
        self._room = room
        self._limits = limits
        self._visibility = visibility
        self._policy = HoldPolicy(limits, visibility * MIN_LEASE_FRACTION, room.max_wait)
        self._passed_over = PassedOver()
        self._waiting: deque[Delivery] = deque()
        self._lock = threading.Lock()
        self._timer: asyncio.TimerHandle | None = None
        self._checked_at = math.inf
        self._download = 0.0
        self._reading: asyncio.Future[None] | None = None
        self.is_closed: bool = False

    def __len__(self) -> int:
        return len(self._waiting)

    @property
    def messages(self) -> int:
        """How many messages it holds, with those of runs."""
        with self._lock:
            return sum([one.size for one in self._waiting])

    def on_download(self, seconds: float) -> None:
        """Let held messages wait longer by the time that their download took.

        On a slow link, unclaiming them would only make a worker download them again.
        """
        self._download = max(seconds, self._download if self._waiting else 0.0)

    def add(self, deliveries: list[Delivery]) -> None:
        """Hold messages. Those that went back before, and those that should not wait, go first."""
        now, self._policy.max_wait = self._now(), self._room.max_wait + self._download
        first, others = self._passed_over.split(deliveries)
        for delivery in deliveries:
            delivery.held_since = now
        if urgent := [one for one in others if one.goes_first]:
            first, others = first + urgent, [one for one in others if not one.goes_first]
        with self._lock:
            self._waiting.extendleft(reversed(first))
            self._waiting.extend(others)

    def add_first(self, delivery: Delivery) -> None:
        """Hold a message for the next free slot, however long that takes."""
        delivery.held_since = math.inf
        with self._lock:
            self._waiting.appendleft(delivery)

    def is_outdated(self, delivery: Delivery) -> bool:
        """Return whether a message has waited for too long under a rate, or while the queue is paused."""
        is_urgent = delivery.subscription.inbox is None and self._limits.urgent.match(delivery.group_id)
        return is_urgent and self._now() - delivery.held_since > MAX_URGENT_WAIT

    def watch(self) -> None:
        """Check the messages that are left from time to time."""
        if self._timer is None and self._waiting:
            self._checked_at = time.monotonic()
            self._timer = asyncio.get_running_loop().call_later(CHECK_INTERVAL, self._check)

    def take(self, count: int) -> list[Delivery]:
        """Return up to this many messages for one call of the handler, or one run. A suspect is alone."""
        taken: list[Delivery] = []
        # Read the clock once. With a reading for each message, a short stall would make the rest of the batch late, and
        # it would go back (test_the_time_that_a_slot_needs_to_take_a_batch_does_not_cut_it).
        now = self._now()
        while self._waiting and count > 0 and not self.is_closed:
            with self._lock:
                if not self._waiting:
                    break
                if taken and (taken[0].is_suspect or self._waiting[0].is_suspect or self._waiting[0].size > count):
                    break
                delivery = self._waiting.popleft()
            if self.may_start(delivery, now - delivery.held_since):
                self._passed_over.remove(delivery)
                taken.append(delivery)
                count -= delivery.size
        return taken

    def take_direct(self) -> Delivery | None:
        """Return the next message if it can start without its slot."""
        with self._lock:
            if not self._waiting or self.is_closed:
                return None
            delivery = self._waiting[0]
            if (
                delivery.past is not None
                or delivery.rest
                or self._policy.must_return(delivery.message, self._now() - delivery.held_since)
            ):
                return None
            self._passed_over.remove(delivery)
            return self._waiting.popleft()

    def must_return(self, message: Claimed) -> bool:
        """Return whether a message of a run has expired, or has too little of its lease left."""
        return self._policy.must_return(message, 0.0)

    def is_late(self, delivery: Delivery, waited: float = 0.0) -> bool:
        """Return whether a message must not go to the handler any more.

        Once a handler has seen the message, only its lease counts, and not its `expires` or the time that it has
        waited.
        """
        if delivery.lease_lost or delivery.has_expired:
            return True
        message = delivery.message
        return self._policy.is_old(message) if delivery.has_started else self._policy.must_return(message, waited)

    def may_start(self, delivery: Delivery, waited: float = 0.0) -> bool:
        """Return whether a message may go to the handler now. If not, unclaim it."""
        if self.is_late(delivery, waited):
            self.return_late([delivery])
            return False
        return True

    def _take_late(self) -> list[Delivery]:
        now, must_return = self._now(), self._policy.must_return
        with self._lock:
            late = [one for one in self._waiting if must_return(one.message, now - one.held_since)]
            if late:
                gone = set(late)
                self._waiting = deque(one for one in self._waiting if one not in gone)
        return late

    def take_stuck(self) -> list[Delivery]:
        """Return the messages that must go back while the loop is blocked. Pass them to `give_back` on the loop."""
        stuck = self._take_late() if self._waiting and time.monotonic() - self._checked_at > BLOCKED_AFTER else []
        self._report_old(stuck)
        return stuck

    def return_late(self, late: list[Delivery]) -> None:
        """Unclaim messages that could not start in time."""
        self._report_old(late)
        self.give_back(late)

    def _report_old(self, late: list[Delivery]) -> None:
        if stalled := sum(self._policy.is_old(one.message) for one in late):
            log.warning(
                "%s: the leases of %d messages expired before their handler could start; the messages are returned to "
                "their groups. If this happens often, raise visibility (%g s)",
                late[0].subscription.name, stalled, self._visibility,
            )  # fmt: skip

    def give_back(self, late: list[Delivery]) -> None:
        """Unclaim late messages without a warning."""
        if waited := sum(not self.is_late(one) for one in late):
            self._room.on_late(waited)
        self._return(late)

    def return_all(self) -> None:
        with self._lock:
            deliveries, self._waiting = list(self._waiting), deque()
        self._return(deliveries)

    def _return(self, deliveries: list[Delivery]) -> None:
        for delivery in deliveries:
            self._passed_over.add(delivery)
        self._settler.unclaim(deliveries)

    def _check(self) -> None:
        self._timer = None
        if late := self._take_late():
            self.return_late(late)
        self.read_limits()
        self.watch()

    def read_limits(self) -> None:
        """Read the limits and the pause in the background, if it is time for that."""
        if self._reading is not None and not self._reading.done():
            return
        if query := self._limits.due_read():

            async def read() -> None:
                with suppress(RqfastError):  # The claims report that the database does not answer.
                    await self._source.query(query)

            self._reading = asyncio.ensure_future(read())

    def close(self) -> None:
        for pending in (self._timer, self._reading):
            if pending is not None:
                pending.cancel()
