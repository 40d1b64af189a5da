"""Measures the way to the leader, and says how many requests it needs in flight. It does no I/O."""

from __future__ import annotations

import math

MAX_IN_FLIGHT = 8
# The round trip divided by these seconds is the number of requests in flight. Two are always allowed.
SECONDS_A_REQUEST = 0.007
# The least seconds between a costly request (see `Flight`) and the next one. If the reply comes sooner, the calls that
# have arrived meanwhile share one request, which is faster than two.
COSTLY_GAP = 0.01
# A larger body takes noticeable time to send and to parse, so the next request could overtake it.
LARGE = 16_000
# Large requests are sent until those behind the first keep the link busy for this many round trips. Exactly one round
# trip would leave the link idle after any delay.
TRIPS_OF_WORK = 1.25
# If a large request takes more seconds than this, bandwidth is probably the limit. The next request then uses the same
# connection, because a second one would only take half of the bandwidth.
MAX_SIDE_BY_SIDE = 0.3
# The bytes a second that a link is assumed to carry until it is measured.
FIRST_RATE = 25e6
# Until the link is measured, no request follows this many bytes in flight. If the link is slow, each later call would
# have to wait for all of them.
FIRST_BYTES = 750_000
# Until the link is measured, an upload gets the time that it needs at this many bytes a second before it is sent again.
# A proxy may hide its progress.
SLOW_RATE = 100e3
# After a pipelined request has got no result, this many large requests get connections of their own.
PIPELINING_BAN = 128
# A queue counts as shared for this many seconds after another client has published a few messages.
SHARED_SECONDS = 10.0
# The weight of a new measurement.
WEIGHT = 0.25
# The weight of a round trip that was measured behind other requests. It is low, because a busy node would otherwise
# look far away, and get even more requests in flight.
CROWDED_WEIGHT = 0.01


class Ban:
    """Keeps a client from doing something that went wrong, for a number of requests that grows each time."""

    def __init__(self, first: int) -> None:
        self._first = self._next = first
        self._left = 0

    def __bool__(self) -> bool:
        return self._left > 0

    def begin(self) -> None:
        if not self._left:
            self._left, self._next = self._next, min(4 * self._next, 64 * self._first)

    def count(self) -> None:
        """Note a request that went well."""
        if self._left:
            self._left -= 1
        else:
            self._next = max(self._first, self._next - 1)


class Link:
    """What a client knows of the way to its leader.

    Attributes:
        trip: the seconds that a small write needs if it waits for nothing.
    """

    def __init__(self) -> None:
        self.trip: float = 0.0
        self._node = ""
        # What a large request takes beyond the round trip, in seconds for each byte.
        self._cost = 1 / FIRST_RATE
        self._is_measured = False
        self._gap = 1 / (MAX_IN_FLIGHT - 1)
        self._no_pipelining = Ban(PIPELINING_BAN)
        self._no_side_by_side = Ban(2)
        self._last_seq = math.inf
        self._shared_until = -math.inf
        self._is_shared = False

    def gap(self, is_costly: bool) -> float:
        """Return the seconds between two requests. A burst must not use up the window, nor jitter reorder them."""
        return max(self.trip * self._gap, COSTLY_GAP if is_costly else 0.0)

    def upload_seconds(self, body: int) -> float:
        """Return a generous time for a request to reach the node."""
        return body * (3 * self._cost if self._is_measured else 1 / SLOW_RATE) if body > LARGE else 0.0

    def has_room(self, bodies: list[int]) -> bool:
        """Return whether another request is useful behind those with these sizes."""
        if not self._is_measured and sum(bodies) > FIRST_BYTES:
            return False
        # If other clients publish too, keep fewer large requests in flight. In the node, each of their small requests
        # would wait for all of these.
        if self._is_shared and (large := sum(body for body in bodies if body > LARGE)) and self._is_enough(large):
            return False
        if len(bodies) < 2:
            return True
        # Allow two more requests if some are large. Those also spend time in the node, which the round trip leaves out.
        is_large = max(bodies) > LARGE
        if len(bodies) >= min(MAX_IN_FLIGHT, int(self.trip / SECONDS_A_REQUEST) + 2 * is_large):
            return False
        return not is_large or not (self._no_pipelining or self._is_enough(sum(bodies[1:])))

    def _is_enough(self, size: int) -> bool:
        return size * self._cost >= TRIPS_OF_WORK * self.trip

    def shares_connection(self, bodies: list[int], body: int, head_start: float) -> bool:
        """Return whether to reuse the previous request's connection. The oldest began `head_start` seconds ago.

        On that connection, the request cannot overtake the previous one. But if it has its own, the node can read and
        replicate it while it applies the previous one.
        """
        if max(bodies) <= LARGE or self._no_pipelining:
            return False
        if len(bodies) > 1 or self._no_side_by_side or not (self._is_measured and self._is_enough(bodies[0])):
            return True
        return bodies[0] * self._cost > MAX_SIDE_BY_SIDE or (0.9 * bodies[0] - body) * self._cost > 2 * head_start

    def on_reply(self, node: str, body: int, is_piped: bool, seconds: float, since_last: float) -> None:
        """Learn from a request that took `seconds`, and was answered `since_last` seconds after the one before it."""
        if self._node not in ("", node):
            self.trip, self._no_pipelining = math.inf, Ban(PIPELINING_BAN)
        elif body <= LARGE and not is_piped:
            # A reply may be late because the request has waited behind others, also those of other clients. That is not
            # the round trip, so the estimate rises only in steps. It falls at once.
            was_alone = seconds <= since_last
            self.trip = self.trip * (1 + (WEIGHT if was_alone else CROWDED_WEIGHT)) + 1e-5
        self._node, self.trip = node, min(seconds, self.trip)
        if body > LARGE:
            cost = max(1e-4, min(seconds - self.trip, since_last)) / body
            if self._is_measured:
                # Cap each measurement. After one stall of the node, the link would otherwise look so slow that hardly
                # any requests stay in flight.
                self._cost += WEIGHT * (min(cost, 4 * self._cost) - self._cost)
            else:
                self._cost, self._is_measured = max(cost, self._cost), True
            self._no_pipelining.count()
            self._no_side_by_side.count()
        self._gap = max(1 / (MAX_IN_FLIGHT - 1), 0.98 * self._gap)

    def on_stored(self, base: int, rows: int, now: float) -> None:
        """Learn from messages that follow the seq `base`. The seqs that they skip are those of other clients."""
        others, self._last_seq = base - self._last_seq, base + rows
        # Slow down only for clients that publish a few messages, whose calls would wait behind large requests. A client
        # that publishes many is another import.
        if 0 < others <= rows / 4:
            self._shared_until = now + SHARED_SECONDS
        self._is_shared = now < self._shared_until

    def on_overtaken(self, body: int) -> None:
        """Note that the next request has arrived before one of this size."""
        if body > LARGE and not self._no_pipelining:
            self._no_side_by_side.begin()
        else:
            self._gap = min(1.0, 1.5 * self._gap)

    def on_dropped(self) -> None:
        """Note that a request behind another on one connection got no result. Some proxies cannot handle that."""
        self._no_pipelining.begin()
