"""Locks for code that signal handlers may interrupt."""

from __future__ import annotations

import threading
from collections.abc import Callable
from typing import TypeVar

from ..errors import RqfastError
from ..interrupts import raise_interrupt

T = TypeVar("T")


class NonReentrantLock:
    """A lock that Ctrl-C leaves free, and that refuses a nested call instead of blocking forever.

    A signal handler, `__del__` or log handler runs in the middle of its thread's own call. If that call holds the lock,
    the nested call can neither wait for it nor use what the lock protects.
    """

    def __init__(self) -> None:
        self._lock = threading.RLock()
        # `RLock._is_owned` is not documented, but `Condition.__init__` in CPython's Lib/threading.py relies on it too.
        self._is_owned: Callable[[], bool] = self._lock._is_owned  # type: ignore[attr-defined]

    @property
    def is_mine(self) -> bool:
        return self._is_owned()

    def refuse_nested(self) -> None:
        """Raise RqfastError if this thread holds the lock."""
        if self._is_owned():
            raise RqfastError(
                "a signal handler, __del__ or log handler that runs inside another call of its thread cannot wait for "
                "the queue; nothing was applied. Call publish_soon() there, or use another thread"
            )

    def run(self, work: Callable[[], T]) -> T:
        """Run `work` while this thread holds the lock. Raise RqfastError if it already does."""
        if self._is_owned():
            self.refuse_nested()
        try:
            with self._lock:
                return work()
        except BaseException:
            # In Python 3.14, a signal handler can raise after `with` has taken the lock and before its block begins.
            # `with` then never releases the lock. See https://github.com/python/cpython/issues/148874.
            release_held(self._lock)
            raise

    def acquire(self, timeout: float) -> bool:
        """Take the lock. Return False if that takes longer than `timeout` seconds."""
        return self._lock.acquire(timeout=timeout)

    def release(self) -> None:
        self._lock.release()


class Sleepers:
    """Threads that sleep until another one wakes them.

    It avoids `threading.Condition`, whose lock can stay locked if Ctrl-C interrupts one of its methods.
    """

    def __init__(self) -> None:
        self._locks: set[threading.Lock] = set()

    def sleep(self, timeout: float, is_over: Callable[[], bool]) -> None:
        """Sleep until the next `wake`, for at most `timeout` seconds. Return at once if `is_over`."""
        lock = threading.Lock()
        lock.acquire()
        self._locks.add(lock)
        try:
            if not is_over():
                lock.acquire(timeout=timeout)
        finally:
            self._locks.discard(lock)

    def wake(self) -> None:
        """Wake all threads."""
        for lock in list(self._locks):
            try:
                lock.release()
            except RuntimeError as error:  # another thread woke it
                raise_interrupt(error)


def release_held(lock: threading.RLock) -> None:
    try:
        while True:
            lock.release()
    except RuntimeError as error:
        raise_interrupt(error)
