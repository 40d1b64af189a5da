"""Notices that nobody seems to take the messages of a queue.

Only a `Worker` reports itself. A loop of `claim` and `ack` shows only through its leases, and may hold none at the
moment of a read. So a queue without reports is not stalled yet.
"""

from __future__ import annotations

import math

from ...messages import Stats

# How long a message must be ready, and how long no read must have seen any work, in seconds.
STALL_SECONDS = 10.0


class StallWatch:
    """The signs of work in successive stats of a queue."""

    def __init__(self) -> None:
        self._messages = 0
        self._worked_at = -math.inf

    def is_stalled(self, stats: Stats, now: float) -> bool:
        """Take the newest stats. Return True if a ready message waits, without a worker or any sign of work."""
        if stats.in_work or stats.messages < self._messages:
            self._worked_at = now
        self._messages = stats.messages
        return not stats.workers and min(stats.oldest_ready_age or 0.0, now - self._worked_at) > STALL_SECONDS
