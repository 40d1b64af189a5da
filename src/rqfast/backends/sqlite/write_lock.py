"""A lock that lets connections write to a SQLite file in the order in which they asked.

SQLite's own lock protects the data, but has no queue. Processes that wait for it sleep and try again, so a busy process
can keep the others out for seconds. This lock has a queue in the operating system. It only makes the waiting fair: a
connection that does not get it in time writes without it, as other programs do.

The lock is on the write-ahead log (`-wal`), so it needs no file of its own. SQLite takes no locks on the log, and does
not delete it while a connection is open.
"""

from __future__ import annotations

import logging
import os
import sys
import threading
import weakref
from queue import SimpleQueue
from typing import TYPE_CHECKING

from ...interrupts import raise_interrupt
from ..threads import NoThread, start_thread

if TYPE_CHECKING or sys.platform != "win32":
    import fcntl

log: logging.Logger = logging.getLogger("rqfast")


class _Wait:
    """A wait for the lock in a thread, because the system's wait has no timeout. Its caller may give up earlier."""

    def __init__(self) -> None:
        self.has_caller = True
        self.is_over = False
        self.over = threading.Lock()
        self.over.acquire()


class WriteLock:
    """The lock of one connection, which must have read from the database, because this creates the log."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._file: int | None = None
        self._wait: _Wait | None = None
        self._waits: SimpleQueue[_Wait | bool] | None = None
        # Windows has no lock with a queue. A database in memory has only one connection.
        if sys.platform == "win32" or self._path == ":memory:":
            return
        try:
            self._file = os.open(f"{os.path.realpath(self._path)}-wal", os.O_RDWR)
        except OSError as error:
            raise_interrupt(error)
            log.debug("%s: processes do not write in order, because the log cannot be opened: %s", self._path, error)
        else:
            _open_locks.add(self)

    def acquire(self, timeout: float) -> None:
        """Wait for the lock. After `timeout` seconds, return without it."""
        if sys.platform == "win32":
            return
        if self._file is None:
            return
        try:
            fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            self._wait_in_thread(self._file, timeout)
        except OSError as error:
            raise_interrupt(error)
            log.debug("%s: processes do not write in order, because the log cannot be locked: %s", self._path, error)
            self.close()

    def release(self) -> None:
        """Release the lock, or stop waiting for it."""
        if self._wait is not None:
            self._wait.has_caller = False
        if sys.platform != "win32" and self._file is not None:
            fcntl.flock(self._file, fcntl.LOCK_UN)

    def close(self) -> None:
        """Close the log."""
        file, self._file = self._file, None
        waits, self._waits = self._waits, None
        wait, self._wait = self._wait, None
        if file is None:
            return
        if waits is not None and wait is not None and not wait.is_over:
            _closing.add(file)
            waits.put(True)  # the thread closes it
            return
        if waits is not None:
            waits.put(False)
        os.close(file)

    __del__ = close

    def after_fork(self) -> None:
        """Close the child's copy of the file. It would keep the lock if the parent is killed."""
        self._waits = None  # its thread exists only in the parent
        self.close()

    def _wait_in_thread(self, file: int, timeout: float) -> None:
        if self._wait is not None and not self._wait.is_over:
            # An earlier call gave up, but its thread still waits. The process with the lock may be stopped (SIGSTOP).
            return
        if self._waits is None:
            waits: SimpleQueue[_Wait | bool] = SimpleQueue()
            try:
                start_thread(threading.Thread(target=_run, args=(file, waits), name="rqfast: lock", daemon=True))
            except NoThread:
                return
            self._waits = waits
        self._wait = wait = _Wait()
        self._waits.put(wait)
        wait.over.acquire(timeout=min(timeout, threading.TIMEOUT_MAX))


def _run(file: int, waits: SimpleQueue[_Wait | bool]) -> None:
    """Serve waits until a bool arrives. It says whether this thread must close the file."""
    if sys.platform == "win32":
        raise NotImplementedError
    while isinstance(wait := waits.get(), _Wait):
        fcntl.flock(file, fcntl.LOCK_EX)
        if not wait.has_caller:
            fcntl.flock(file, fcntl.LOCK_UN)
        wait.is_over = True
        wait.over.release()
    if wait:
        _closing.discard(file)
        os.close(file)


_open_locks: weakref.WeakSet[WriteLock] = weakref.WeakSet()
# The files of closed locks whose threads may still be waiting.
_closing: set[int] = set()


def _after_fork() -> None:
    for lock in list(_open_locks):
        lock.after_fork()
    while _closing:
        os.close(_closing.pop())


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
