"""Remembers the replies that took long to cross the link. It does no I/O."""

from __future__ import annotations

import time
from collections import deque

# Replies below this size or duration are ignored. They say more about a lost packet or a stall than about the link.
MIN_BYTES, MIN_SECONDS = 16_000, 0.25
# A link that carries this many bytes a second is not slow, however large the reply.
FAST_RATE = 2e6
# How many slow replies are remembered. A client never has more numbered requests than this in flight.
KEPT = 8


class SlowDownloads:
    """The last slow replies of one client."""

    def __init__(self) -> None:
        self._replies = deque[tuple[float, float]](maxlen=KEPT)

    def on_reply(self, size: int, seconds: float) -> None:
        """Note a reply of `size` bytes that took `seconds` from its head to its last byte."""
        if seconds >= MIN_SECONDS and MIN_BYTES <= size < seconds * FAST_RATE:
            self._replies.append((time.monotonic(), seconds))

    def longest_since(self, moment: float) -> float:
        """Return the seconds of the longest slow reply that has ended after this monotonic time, or 0."""
        if not self._replies or self._replies[-1][0] <= moment:
            return 0.0
        return max(seconds for ended_at, seconds in self._replies if ended_at > moment)
