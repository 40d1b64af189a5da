"""The requests of a client that are in flight, in their order. It does no I/O, and reads no clock.

Each request names the one that it follows, and the database refuses it unless that very one was applied. Only the first
is repeated after trouble, given up, or reported to its callers. docs/internals/design.md has the rules.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from .link import LARGE, Link
from .retry import RequestState

# Nothing more is sent behind a request that is late by this many seconds. In an outage, an unsent call fails with
# `Unavailable`, but a sent one with `OutcomeUnknown`.
MAX_LATENESS = 0.5


@dataclass(eq=False, slots=True)
class Flight:
    """A request in the window.

    Attributes:
        wake: is called when the requests before it have changed.
        is_costly: its statements cost a node more than its rows, so two such requests are slower than one.
        after: the request that it depends on.
        lane, number: no other request that can be followed has both. The number is 0 until it is needed.
        body: its size in bytes.
        sent_at: when its last copy was written. Infinity if there is none that others can follow.
        first_at: when it became the oldest request.
        post: its last copy, for the request that uses the same connection.
    """

    state: RequestState
    wake: Callable[[], None]
    is_costly: bool = False
    after: Flight | None = None
    is_followed: bool = False
    lane: str = ""
    number: int = 0
    body: int = 0
    sent_at: float = math.inf
    first_at: float = math.inf
    post: Any = None

    @property
    def is_piped(self) -> bool:
        """Whether `post` was written behind another request."""
        return self.post is not None and self.post.is_piped

    @property
    def began_at(self) -> float:
        """When a node could start to work on it."""
        return max(self.sent_at, self.first_at) if self.is_piped else self.sent_at


class Window:
    """Decides when the next request leaves, and on which connection."""

    def __init__(self) -> None:
        self.link = Link()
        self._flights: list[Flight] = []
        # A request was not applied. Those behind it must end before their calls can be sent again.
        self._is_broken = False
        self._replied_at = -math.inf

    def add(self, flight: Flight, now: float) -> None:
        if not self._flights:
            flight.first_at = now
        else:
            flight.after = self._flights[-1]
            flight.after.is_followed = True
        self._flights.append(flight)

    def is_first(self, flight: Flight) -> bool:
        return self._flights[0] is flight

    @property
    def highest_number(self) -> int:
        return max(flight.number for flight in self._flights)

    def pause(self, now: float, flight: Flight | None = None) -> float:
        """Return the seconds until a new request may leave, or a copy of `flight`. Infinity means after a change."""
        earlier = self._flights if flight is None else self._before(flight)
        if not earlier:
            return 0.0
        times, bodies = [one.sent_at for one in earlier], [one.body for one in earlier]
        # If the requests in flight have left out of order, the database will refuse the early one and all behind it. So
        # send nothing more then, or while a request has failed or is in trouble.
        if self._is_broken or times != sorted(times) or any(one.state.is_troubled for one in earlier):
            return math.inf
        if now - earlier[0].first_at > 2 * self.link.trip + MAX_LATENESS or not self.link.has_room(bodies):
            return math.inf
        # Once no large request is left, stop pipelining, because commits on one connection cannot overlap. But first
        # wait for the pipelined requests, which a request on its own connection could overtake.
        if len(earlier) > 1 and earlier[-1].is_piped and max(bodies) <= LARGE:
            return math.inf
        return max(0.0, times[-1] + self.link.gap(earlier[-1].is_costly) - now)

    def _before(self, flight: Flight) -> list[Flight]:
        return self._flights[: self._flights.index(flight)]

    def follows_large(self, flight: Flight) -> bool:
        return any(one.body > LARGE for one in self._before(flight))

    def post_before(self, flight: Flight, now: float) -> Any:
        """Return the `post` behind which to write a copy, or None for a connection of its own."""
        earlier = self._before(flight)
        shares = self.link.shares_connection([one.body for one in earlier], flight.body, now - earlier[0].began_at)
        return earlier[-1].post if shares else None

    def on_sent(self, flight: Flight, post: Any, now: float) -> None:
        flight.post, flight.sent_at = post, now
        for later in self._flights[1:]:
            later.wake()

    def on_early(self, flight: Flight) -> None:
        after = flight.after
        if flight.is_piped and after is not None and after.state.is_applied and after.sent_at <= flight.sent_at:
            # The reply says "too early", but a request that is pipelined behind an applied one cannot have overtaken
            # it. So a proxy has dropped this request, and the reply belongs to a later one.
            self.link.on_dropped()
        flight.sent_at = math.inf

    def on_no_result(self, flight: Flight) -> None:
        if flight.is_piped:
            self.link.on_dropped()

    def end(self, flight: Flight, now: float) -> None:
        """Remove a request, after its callers have their results."""
        if flight.state.is_applied:
            self._learn(flight, now)
        # If a pipelined copy stayed silent and never got a reply, blame a proxy. A node that has only stalled, as for a
        # snapshot, answers that copy too.
        if flight.state.was_silent and flight.is_piped and not flight.post.is_answered:
            self.link.on_dropped()
        self._flights.remove(flight)
        has_failed = flight.is_followed and not flight.state.is_applied
        self._is_broken = bool(self._flights) and (self._is_broken or has_failed)
        flight.after = flight.post = None
        if self._flights:
            self._flights[0].first_at = min(self._flights[0].first_at, now)
        for later in self._flights:
            later.wake()

    def _learn(self, flight: Flight, now: float) -> None:
        after = flight.after
        if flight.state.was_early and after is not None and not (after.state.was_early or after.state.is_troubled):
            self.link.on_overtaken(after.body)
        if flight.sent_at <= now and not flight.state.is_troubled:
            self.link.on_reply(
                flight.post.node, flight.body, flight.is_piped, now - flight.sent_at, now - self._replied_at
            )
        self._replied_at = now
