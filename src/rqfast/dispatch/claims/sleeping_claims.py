"""Lets the blocking claims of a SQLite transport sleep between their polls."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable

from ...backends.commit_watch import CHECK_INTERVAL
from ...backends.locks import Sleepers


class SleepingClaims:
    """Threads that sleep until there may be a message. One of them checks for the commits of other processes.

    It starts no thread of its own, so a program with a single thread can still fork safely.

    Attributes:
        notifications: counts the calls of `wake`. Read it before a poll, and pass it to `sleep`.
    """

    def __init__(self) -> None:
        self.notifications = 0
        self._sleepers = Sleepers()
        self._threads: set[int] = set()

    def wake(self) -> None:
        """Let all claims poll again."""
        self.notifications += 1
        self._sleepers.wake()

    def sleep(self, seconds: float, seen: int, wants_poll: Callable[[], bool] | None) -> None:
        """Sleep until `notifications` differs from `seen`, for at most `seconds`.

        Args:
            wants_poll: checks for a commit. None if no other process can reach the database.
        """
        thread, end = threading.get_ident(), time.monotonic() + seconds

        def is_woken() -> bool:
            return self.notifications != seen

        def is_watcher() -> bool:
            return wants_poll is not None and min(self._threads, default=thread) == thread

        try:
            self._threads.add(thread)
            while not is_woken() and (left := end - time.monotonic()) > 0:
                if wants_poll is None or not is_watcher():
                    self._sleepers.sleep(left, lambda: is_woken() or is_watcher())
                    continue
                self._sleepers.sleep(min(left, CHECK_INTERVAL), is_woken)
                if not is_woken() and wants_poll():
                    self.wake()
        finally:
            self._threads.discard(thread)
            if thread < min(self._threads, default=thread):
                # The next thread takes over as the watcher. It does not poll for that.
                self._sleepers.wake()
