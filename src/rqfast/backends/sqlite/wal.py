"""Empties the write-ahead log of a SQLite file next to readers.

SQLite cannot empty the log while a read uses it, and some programs always keep a read open. All writers wait while one
of them waits for a reader. So that happens only if the volume is short of room.
"""

from __future__ import annotations

import math
import os
import sqlite3
import time
from contextlib import suppress

from .space import file_size, pragma, setting

# How long emptying the log may wait for readers, in milliseconds.
READER_TIMEOUT = 250
# After an attempt that a reader has blocked, the next one is due when this many times its duration has passed.
BACK_OFF = 20
# The longest such back-off, in seconds.
MAX_BACK_OFF = 5.0
# The bytes that the log adds to each page.
FRAME_HEADER = 24
# How many pages of the log start a checkpoint during an import. Its transactions change the same pages of the indexes
# again and again, and a checkpoint copies only the last version of each.
IMPORT_PAGES = 8000
# The bytes that the log reaches for each page of such a limit. It ends with a whole transaction, so it is a bit longer.
BYTES_A_PAGE = 5000


def empty_log(db: sqlite3.Connection, *, wait: bool = False) -> bool:
    """Copy the log into the file, and cut both to size. Return False if a reader or the disk prevents that.

    Hold the `WriteLock`. An open transaction is rolled back.
    """
    db.rollback()
    with setting(db, "busy_timeout", READER_TIMEOUT if wait else 0), suppress(sqlite3.OperationalError):
        return not pragma(db, "wal_checkpoint(TRUNCATE)")
    return False


def unused_bytes(db: sqlite3.Connection, size: int) -> int:
    """Return how much of a log of this size is left to overwrite. Litestream restarts the log without cutting it."""
    with suppress(sqlite3.OperationalError):
        [(is_busy, logged, _)] = db.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()
        if not is_busy:
            return size - int(logged) * (pragma(db, "page_size") + FRAME_HEADER)
    return 0


def next_attempt(began: float) -> float:
    """Return when to repeat an attempt that began at this time and has just failed."""
    now = time.monotonic()
    return now + min((now - began) * BACK_OFF, MAX_BACK_OFF)


class AutoCheckpoint:
    """The checkpoints that SQLite runs after the commits of one connection.

    A read that began with an empty log blocks all copying. SQLite notices that only after it has sorted the whole log,
    so each commit would be slower than the last. Therefore these checkpoints pause during such a read.

    Attributes:
        pages: how many pages of the log start a checkpoint, except during an import.
        usual_size: the bytes that the log reaches in normal use.
    """

    def __init__(self, path: str, synchronous: str) -> None:
        # With NORMAL, only checkpoints wait for the disk. The default of 1,000 pages is reached after about 150 claims.
        self.pages: int = 4000 if synchronous == "NORMAL" else 1000
        self.usual_size: int = self.pages * BYTES_A_PAGE
        self._log = f"{os.path.realpath(path)}-wal"
        self._last_size = 0
        self._may_be_paused = False
        self._check_at = -math.inf

    def adjust(self, db: sqlite3.Connection, is_import: bool) -> None:
        """Pause them, or set their limit. Hold the `WriteLock`, outside a transaction."""
        began = time.monotonic()
        if began < self._check_at:
            return
        before, self._last_size = self._last_size, file_size(self._log)
        pages, is_blocked = IMPORT_PAGES if is_import else self.pages, False
        if self._may_be_paused or self._last_size > max(before, pages * BYTES_A_PAGE):
            # If Ctrl-C interrupts this method, the next call must check again.
            self._may_be_paused = True
            with suppress(sqlite3.OperationalError):
                [(_, logged, copied)] = db.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()
                is_blocked = logged > pages and not copied
        db.execute(f"PRAGMA wal_autocheckpoint={0 if is_blocked else pages}").fetchall()
        self._may_be_paused = is_blocked
        if is_blocked:
            self._check_at = next_attempt(began)
