"""Decides when the commit of another connection to a SQLite file is worth a poll. It does no I/O.

SQLite has a version that changes with each such commit. Reading it costs much less than a poll, but does not show what
has changed. So a busy program that writes to other groups or tables would cause one poll after another.
"""

from __future__ import annotations

import math
import time

# The time between two reads of the version, in seconds. A new message waits for half of it on average.
CHECK_INTERVAL = 0.015

# Polls that a commit has caused and that find nothing may take this share of the time.
POLL_SHARE = 0.01
# The share of this many seconds can be saved up, so that a few commits in a row delay nothing.
MAX_SAVED = 1.0
# The longest pause after such a poll, in seconds. It may have been slow only because it waited for a lock.
MAX_PAUSE = 0.5


class CommitWatch:
    """What one poller knows about the commits of others. Its regular polls continue, whatever this decides."""

    def __init__(self) -> None:
        self._version: object = None
        self._has_caused_poll = False
        self._paused_until = -math.inf

    def wants_poll(self, version: object) -> bool:
        """Return True if the poller must poll now, given the version that was just read."""
        self._has_caused_poll = is_due = version != self._version and time.monotonic() >= self._paused_until
        if is_due:
            self._version = version
        return is_due

    def polled(self, work: bool, began: float) -> None:
        """Learn from a poll that began at this monotonic time."""
        if work:
            self._paused_until = -math.inf
        elif self._has_caused_poll:
            now = time.monotonic()
            paid_at = max(self._paused_until, now - MAX_SAVED) + (now - began) / POLL_SHARE
            self._paused_until = min(paid_at, now + MAX_PAUSE)
