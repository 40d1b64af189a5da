"""Enlarges SQLite's page cache while an import runs.

With many groups, each message changes its own pages of two indexes. The usual cache of 2 MB cannot hold those of one
transaction, so SQLite would write and read them several times before it commits.
"""

from __future__ import annotations

import sqlite3
import sys
from contextlib import suppress

from ...interrupts import raise_interrupt
from .space import MB, pragma

# The indexes of about 200,000 groups with names like UUIDs fit into this many bytes.
IMPORT_CACHE = 24 * MB


class PageCache:
    """The page cache of the connection that writes."""

    def __init__(self) -> None:
        self._usual: int | None = None

    def enlarge(self, db: sqlite3.Connection) -> None:
        if self._usual is None:
            self._usual = pragma(db, "cache_size")
        db.execute(f"PRAGMA cache_size={-IMPORT_CACHE // 1024}")

    def restore(self, db: sqlite3.Connection) -> None:
        """Return the memory that `enlarge` has taken. It raises no error, because it may follow a commit."""
        if self._usual is not None:
            with suppress(sqlite3.Error):
                db.execute(f"PRAGMA cache_size={self._usual}")
                # The pages that would stay lie all over the heap.
                db.execute("PRAGMA shrink_memory")
                self._usual = None
            _trim_heap()


def _trim_heap() -> None:
    """Return free memory to the system. By itself, glibc only returns what lies at the end of its heap."""
    if sys.platform == "linux":
        # Some builds of Python lack ctypes, and other C libraries lack this function.
        try:
            import ctypes

            ctypes.CDLL(None).malloc_trim(ctypes.c_size_t(0))
        except (ImportError, OSError, AttributeError) as error:
            raise_interrupt(error)
