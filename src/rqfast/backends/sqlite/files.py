"""Guards against changes to the files of a database that SQLite does not notice.

Nothing here opens a file. Closing any descriptor of the database or its `-shm` would end SQLite's locks on it.
"""

from __future__ import annotations

import logging
import math
import os
import sqlite3
import sys
import time

from ...interrupts import raise_interrupt
from .errors import is_missing

if sys.platform == "linux":
    import fcntl

log: logging.Logger = logging.getLogger("rqfast")

# Busy writers check their files only this often, in seconds. A check takes three system calls.
CHECK_INTERVAL = 0.01

# The length and offset of the bytes that each connection in WAL mode keeps locked. They belong to SQLite's file format.
SHARED_LOCKS = {"": (510, 0x40000002), "-shm": (1, 128)}


def _identity(file: str | int) -> tuple[int, int] | None:
    try:
        status = os.stat(file)
    except OSError as error:
        raise_interrupt(error)
        return None
    return status.st_dev, status.st_ino


def _gone(path: str) -> sqlite3.Error:
    return sqlite3.OperationalError(
        f"{os.path.basename(path)} was deleted, moved or replaced while the queue was open; "
        "stop all programs that use it, then start them again"
    )


def require_file(path: str) -> None:
    """Raise sqlite3's error if the file is missing. SQLite would create an empty one."""
    if is_missing(path):
        raise _gone(path)


class OpenFiles:
    """The files that a connection has just opened. If one loses its name, no other process sees later commits."""

    def __init__(self, path: str) -> None:
        self._files = {name: found for name in (path, f"{path}-wal", f"{path}-shm") if (found := _identity(name))}
        self._check_at = -math.inf

    def check(self) -> None:
        """Raise sqlite3's error if a file was deleted, moved or replaced."""
        now = time.monotonic()
        if now < self._check_at:
            return
        for name, opened in self._files.items():
            found = _identity(name)
            if found != opened and (found is not None or is_missing(name)):
                raise _gone(name)
        self._check_at = now + CHECK_INTERVAL


def warn_of_links(path: str) -> None:
    """Log a warning if the file has several names. Each name would get its own write-ahead log."""
    try:
        if path != ":memory:" and os.stat(path).st_nlink > 1:
            log.warning("%s has several hard links; open it by this name only, or it will be damaged", path)
    except OSError as error:
        raise_interrupt(error)


def restore_locks(path: str) -> None:
    """Take the locks that SQLite believes it holds. Call this in a child, with an open connection in WAL mode.

    If a connection of the user crossed the fork, SQLite takes no locks for later connections to that file. Otherwise,
    the process has these locks already, and nothing changes. Only Linux is known to allow this.

    Raises:
        sqlite3.Error: it is too late, because another process has removed the log.
    """
    if sys.platform == "linux":
        try:
            descriptors = {_identity(number): number for number in map(int, os.listdir("/proc/self/fd"))}
        except OSError as error:
            raise_interrupt(error)
            return
        descriptors.pop(None, None)
        try:
            for suffix, (length, offset) in SHARED_LOCKS.items():
                fcntl.lockf(descriptors[_identity(path + suffix)], fcntl.LOCK_SH | fcntl.LOCK_NB, length, offset)
        except (KeyError, OSError) as error:
            raise_interrupt(error)
            raise sqlite3.OperationalError(
                "this process inherited an open connection to the file, so its writes would be lost; "
                "close that connection before fork(), or open it afterwards"
            ) from error
