"""The requests of one claim loop that have no reply yet: their round trip, and when the next one may leave."""

from __future__ import annotations

import asyncio
import math
import time
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from ..._core import ClaimFuture
from ..outages import OutageBackoff
from ..settle.settlement import Settler
from .room import Settled, Wanted

# This many requests leave in one round trip. More would cost the database more, and keep the slots no busier.
REQUESTS_A_TRIP = 4
# The least time between two requests in flight, in seconds. If the reply comes sooner, one larger request is faster.
MIN_GAP = 0.01
# The round trip is estimated as the shortest of this many measurements. A longer one usually comes from a stall, and
# says little about the distance to the database.
TRIPS_COMPARED = 3
# While messages are claimed ahead, a timer runs this often. If it is late by `MAX_BLOCKED`, a handler blocks the loop.
CHECK_INTERVAL, MAX_BLOCKED = 0.1, 0.25


@dataclass(slots=True, eq=False)
class SentClaim:
    """The settlements and the claim that have left together.

    Attributes:
        saving: the futures of the settlements.
        claim: None if there was no room, or if it was dropped.
        waits: whether the claim waits for messages.
        look: the future of `Consumer.look` that it answers.
        was_blocked: whether a handler has kept the loop from reading its reply.
    """

    settled: Settled
    saving: list[asyncio.Future[Any]]
    wanted: Wanted
    claim: ClaimFuture | None
    waits: bool
    look: asyncio.Future[None] | None
    sent_at: float = field(default_factory=lambda: time.monotonic())
    was_blocked: bool = False


class ClaimsInFlight:
    """The requests in flight. After a failure, there is one at a time until the database answers again.

    Args:
        wake: called when a claim has its result, or when the next request may leave.
    """

    def __init__(self, settler: Settler, wake: Callable[[], None]) -> None:
        self._settler = settler
        self._wake = wake
        self._loop = asyncio.get_running_loop()
        self._requests: list[SentClaim] = []
        self._trips = deque[float](maxlen=TRIPS_COMPARED)
        self._backoff = OutageBackoff()
        self._has_failed = False
        self._retry_at = self._measured_at = -math.inf
        self._linger_until: float | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._checking: asyncio.TimerHandle | None = None

    @property
    def trip(self) -> float:
        """The seconds from sending settlements to their reply."""
        return min(self._trips) if len(self._trips) > 1 else 0.0

    @property
    def asked(self) -> int:
        """How many messages the claims in flight may bring."""
        return sum([one.wanted.size for one in self._requests if one.claim is not None])

    @property
    def busy_since(self) -> float:
        """The monotonic time at which the oldest request in flight has left."""
        return self._requests[0].sent_at if self._requests else math.inf

    @property
    def _gap(self) -> float:
        return self.trip / REQUESTS_A_TRIP

    def linger(self, seconds: float, at_least: float) -> None:
        """Let the next request wait for handlers that need `seconds`, if another request would cost more than that."""
        longest = max(at_least, self._gap)
        if seconds < longest and self._linger_until is None:
            self._linger_until = time.monotonic() + longest

    def may_send(self, has_handlers: bool) -> bool:
        """Return whether the next request may leave. If that is only a matter of time, call `wake` then."""
        if len(self._requests) >= (1 if self._has_failed else REQUESTS_A_TRIP + 1):
            return False
        due = self._requests[-1].sent_at + max(MIN_GAP, self._gap) if self._requests else self._retry_at
        if has_handlers and self._linger_until is not None:
            due = max(due, self._linger_until)
        # Do not wait for a millisecond or less. uvloop rounds a delay to milliseconds (uvloop 0.24, loop.pyx,
        # `call_later`), so the timer could run before the request is due.
        pause = due - time.monotonic()
        if self._timer is not None:
            self._timer.cancel()
        self._timer = self._loop.call_later(pause, self._wake) if pause > 0.001 else None
        if self._timer is None:
            self._linger_until = None
        return self._timer is None

    def add(self, request: SentClaim) -> None:
        self._requests.append(request)
        if request.claim is not None:
            request.claim.add_done_callback(lambda _: self._wake())
        if request.saving:
            request.saving[-1].add_done_callback(partial(self._measure, request.sent_at))
        if request.wanted.is_ahead and self._checking is None:
            self._check_loop(request.sent_at)

    def _measure(self, sent_at: float, _: object) -> None:
        # Measure only requests that left after the last measurement. Otherwise one stall would spoil all
        # `TRIPS_COMPARED` values. During an outage, a request would only measure its timeout.
        if sent_at >= self._measured_at and not self._has_failed:
            self._measured_at = time.monotonic()
            self._trips.append(self._measured_at - sent_at)

    def _check_loop(self, due: float) -> None:
        now, self._checking = time.monotonic(), None
        for request in self._requests:
            request.was_blocked |= now - max(due, request.sent_at) > MAX_BLOCKED
        if any(one.wanted.is_ahead for one in self._requests):
            self._checking = self._loop.call_later(CHECK_INTERVAL, self._check_loop, now + CHECK_INTERVAL)

    def take_answered(self) -> SentClaim | None:
        """Remove and return the oldest request that has all its results.

        Claimed messages also wait for the results of the request's settlements. Their handlers may need what has
        committed with the ack of the previous message.
        """
        for request in self._requests:
            if (request.claim is None or request.claim.done()) and self._settler.has_answered(request.saving):
                self._requests.remove(request)
                return request
        return None

    def on_success(self) -> None:
        self._has_failed, self._retry_at = False, -math.inf
        self._backoff.reset()

    def on_failure(self) -> None:
        """Pause before the next request. Requests that fail together count as one."""
        self._has_failed = True
        if not self._requests:
            self._retry_at = time.monotonic() + self._backoff.next_pause()

    def drop_claims(self, also_sent: bool = False) -> None:
        """Give up the claims that may still poll, because the database may not answer.

        The transport unclaims any messages that a dropped claim still gets. Claims with settlements, and claims ahead,
        were sent without a poll. They are kept unless `also_sent` is set, so that a stop can wait for their messages.
        """
        for request in self._requests:
            if request.claim is not None and (also_sent or not (request.saving or request.wanted.is_ahead)):
                request.claim.drop()
                request.claim = None

    def close(self) -> None:
        self.drop_claims(also_sent=True)
        for timer in (self._timer, self._checking):
            if timer is not None:
                timer.cancel()
