"""Reads that all viewers of the page share."""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Callable, Hashable
from concurrent.futures import Future, ThreadPoolExecutor, wait
from dataclasses import dataclass
from threading import Lock
from typing import Any, Generic, TypeVar, cast

from ..errors import RqfastError

T = TypeVar("T")

log: logging.Logger = logging.getLogger("rqfast.web")

# A result is read again after this many seconds, if somebody asks for it.
INTERVAL = 1.0
# The maximum part of the time in which the database works for one kind of read.
MAX_LOAD = 0.25
# How long a viewer waits for a first result, for a new one if the last one is old, and otherwise, in seconds.
FIRST_WAIT, OLD_WAIT, SHORT_WAIT = 5.0, 1.0, 0.03
# A result is old this many seconds after it could have been read again.
OLD_AFTER = 2.0
# How many results are kept. Those that nobody has asked for the longest are dropped first.
MAX_RESULTS = 200
THREADS = 4


@dataclass(frozen=True, slots=True)
class Reading(Generic[T]):
    """The newest result of a read.

    Attributes:
        value: The result. None if there has been none yet.
        age: The seconds since it was read.
        error: Why it could not be read again, or "".
        waited: For how many seconds a newer result has been on its way.
    """

    value: T | None
    age: float
    error: str
    waited: float = 0.0


@dataclass(slots=True)
class _Entry:
    value: Any = None
    read_at: float = 0.0
    error: str = ""
    due_at: float = -math.inf
    is_outdated: bool = True
    running: Future[None] | None = None
    asked_at: float = -math.inf
    is_slow: bool = False
    # Whether the running read began before the last change.
    is_overtaken: bool = False


class SharedReads:
    """Runs each read at most once per second, and only while somebody asks for it."""

    def __init__(self, now: Callable[[], float] = time.monotonic) -> None:
        self._now = now
        self._entries: dict[Hashable, _Entry] = {}
        self._lock = Lock()
        self._pool = ThreadPoolExecutor(THREADS, thread_name_prefix="rqfast-web")

    def get(self, key: Hashable, read: Callable[[], T]) -> Reading[T]:
        """Return the newest result of `read`. Wait for it only if the last one is missing or old."""
        now = self._now()
        with self._lock:
            entry = self._entries[key] = self._entries.pop(key, _Entry())
            if len(self._entries) > MAX_RESULTS:
                dropped = self._entries.pop(next(iter(self._entries)))
                if dropped.running is not None:
                    dropped.running.cancel()
            if entry.running is None and now >= entry.due_at:
                entry.asked_at, entry.running = now, self._pool.submit(self._refresh, entry, read)
            running = entry.running
        if running is not None:
            is_old = entry.is_outdated or now > entry.due_at + OLD_AFTER
            wait([running], FIRST_WAIT if entry.value is None else OLD_WAIT if is_old else SHORT_WAIT)
        now = self._now()
        waited = 0.0 if entry.running is None else now - entry.asked_at
        return Reading(cast("T | None", entry.value), now - entry.read_at, entry.error, waited)

    def expire(self) -> None:
        """Make the next viewers wait for new results, because an action has changed the queue."""
        with self._lock:
            self._entries = {key: self._expired(entry) for key, entry in self._entries.items()}

    def _expired(self, entry: _Entry) -> _Entry:
        if entry.running is not None:
            if not entry.running.running():  # It waits for a thread, so it will see the change.
                entry.is_outdated = True
                return entry
            if entry.is_slow or self._now() - entry.asked_at > INTERVAL:
                # Repeat it when it has ended. Otherwise, each action would add a heavy read next to it.
                entry.is_overtaken = True
                return entry
        # A read that is running may return the old state. It writes that to the old entry.
        return _Entry(entry.value, entry.read_at, entry.error, is_slow=entry.is_slow)

    def close(self) -> None:
        """End the threads after their current reads."""
        self._pool.shutdown(cancel_futures=True)

    def _refresh(self, entry: _Entry, read: Callable[[], T]) -> None:
        start = self._now()
        try:
            entry.value, entry.error = read(), ""
            entry.read_at, entry.is_outdated = self._now(), False
        except Exception as error:  # Show any error. The next read may work again.
            entry.error = describe_error(error)
        finally:
            with self._lock:
                seconds = self._now() - start
                entry.due_at = -math.inf if entry.is_overtaken else start + max(INTERVAL, seconds / MAX_LOAD)
                entry.running, entry.is_slow, entry.is_overtaken = None, seconds > INTERVAL, False


def describe_error(error: Exception) -> str:
    """Return the text of an expected error. Log any other one, and return a number that finds it in the log."""
    if isinstance(error, RqfastError):
        return " ".join(str(error).split())
    number = f"{time.time_ns() // 1_000_000 % 10**9:09}"
    log.error("error %s of the web page", number, exc_info=error)
    return f"error {number}; the log of this page has the details"
