"""Waits for a database that does not answer, and logs that."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable

from ..errors import OutcomeUnknown, RqfastError, Unavailable

log: logging.Logger = logging.getLogger("rqfast.worker")

OUTAGES: tuple[type[RqfastError], ...] = (Unavailable, OutcomeUnknown)
"""The errors of a call that may succeed if it is repeated later."""

# The delay between two tries while the database is down, in seconds. It doubles up to the maximum.
MIN_BACKOFF, MAX_BACKOFF = 0.05, 2.0

# How often an outage is logged, in seconds.
LOG_INTERVAL = 30.0


class OutageBackoff:
    """The growing delay between the tries of one call."""

    def __init__(self) -> None:
        self._seconds = MIN_BACKOFF

    def next_pause(self) -> float:
        seconds, self._seconds = self._seconds, min(self._seconds * 2, MAX_BACKOFF)
        return seconds

    async def wait(self) -> None:
        await asyncio.sleep(self.next_pause())

    def reset(self) -> None:
        self._seconds = MIN_BACKOFF


def comes_from_outage(error: BaseException | None, depth: int = 8) -> bool:
    """Return whether an exception is one of `OUTAGES`, was raised from one, or is a group of such exceptions."""
    if error is None or not depth:
        return False
    if isinstance(error, BaseExceptionGroup):
        return all(comes_from_outage(one, depth - 1) for one in error.exceptions)
    return isinstance(error, OUTAGES) or comes_from_outage(error.__cause__, depth - 1)


class OutageLog:
    """Logs from time to time that the database is unreachable."""

    def __init__(self, name: str, now: Callable[[], float] = time.monotonic) -> None:
        self._name = name
        self._now = now
        self._since: float | None = None
        self._next_log = 0.0

    @property
    def is_down(self) -> bool:
        return self._since is not None

    def log_failure(self, error: RqfastError) -> None:
        now = self._now()
        if self._since is None:
            self._since = self._next_log = now
        if now >= self._next_log:
            self._next_log = now + LOG_INTERVAL
            seconds = now - self._since
            duration = f" for {seconds:.0f} s" if seconds >= 1 else ""
            log.warning("%s: cannot claim messages%s, retrying: %s", self._name, duration, error)

    def log_recovery(self) -> None:
        if self._since is not None:
            log.warning("%s: can claim messages again after %.0f s", self._name, self._now() - self._since)
            self._since = None
