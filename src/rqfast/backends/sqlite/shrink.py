"""Returns the free pages of a SQLite file, and a large log, to the volume.

A thread does this, because the last ack may be followed by no other call. It runs only while the files are large.
"""

import logging
import math
import os
import sqlite3
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import closing, suppress
from functools import partial
from queue import Empty, SimpleQueue
from typing import NamedTuple

from ...sql import Statements
from ..threads import NoThread, start_thread
from .connection import Connection
from .errors import is_busy, is_full
from .reserve import is_low, spare_room
from .space import INCREMENTAL, MB, Pages, file_size, pragma, read_pages, read_volume, setting
from .wal import empty_log, unused_bytes

log: logging.Logger = logging.getLogger("rqfast")

# A file with fewer free bytes keeps them.
MIN_FREE = 2 * MB
# The seconds between two measurements of the thread.
TICK = 0.5
# The writer also measures whenever it has added this many bytes, because a burst can come and go between two ticks.
MEASURE_AFTER = MB // 4
# After this many ticks without a commit, all free pages are returned.
IDLE_TICKS = 3
# A busy file shrinks only if more than half of it was free for this many ticks. It would just grow again otherwise.
BUSY_TICKS = 10
# The pages in one transaction, how long a step holds the write lock, and how long other writers have after it.
STEP_PAGES, STEP_SECONDS, PAUSE = 128, 0.02, 0.005
# How often `shrink` tries to empty the write-ahead log after its last step. A read blocks that, but short reads end in
# the pauses between the attempts, while other writers continue.
LOG_ATTEMPTS = 5
# A file with fewer bytes in use may be shrunk by one VACUUM. Copying this many bytes takes as long as a few steps.
MAX_COPY = 8 * MB
# How long closing a queue may shrink its file, and how long that waits for another writer, in seconds.
CLOSE_SECONDS, LOCK_TIMEOUT = 10.0, 1.0


def connect(path: str, busy_timeout: float = LOCK_TIMEOUT) -> Connection:
    """Return a connection for `shrink`. A step that a power cut undoes does no harm, so its commit is not synced."""

    def prepare(db: sqlite3.Connection) -> None:
        if db.execute("PRAGMA journal_mode").fetchall() == [("wal",)]:
            db.execute("PRAGMA synchronous=NORMAL")

    return Connection(path, busy_timeout, prepare)


def shrink(connection: Connection, path: str, keep: int = 0, is_over: Callable[[], bool] = bool) -> bool:
    """Return all but `keep` free bytes in short steps, and empty the log. Return False if the log is still in use."""
    # Each step writes to the log. Empty the log first, or on a full volume a step could take the room that a checkpoint
    # needs.
    connection.run_in_turn(empty_log)
    if not connection.run_in_turn(partial(_make_room, path)):
        return False
    connection.run_in_turn(partial(_copy_if_few, keep))
    left = connection.run(free_bytes) - keep
    # `left` is measured only once. If pages that other writers free meanwhile counted too, the loop might never end.
    while left > 0 and not is_over() and (freed := connection.run_in_turn(partial(_step, left))):
        left -= freed
        time.sleep(PAUSE)
        if not connection.run_in_turn(partial(_make_room, path)):
            return False
    for _ in range(LOG_ATTEMPTS):
        if connection.run_in_turn(empty_log):
            return True
        time.sleep(PAUSE)
    return False


def _make_room(path: str, db: sqlite3.Connection) -> bool:
    """Empty the log if a step would extend it into the reserve. Return False if a reader prevents that."""
    volume, pages = read_volume(path), read_pages(db)
    if not is_low(volume, pages) or empty_log(db) or unused_bytes(db, volume.log) > MAX_COPY:
        return True
    # If the volume has no room for a checkpoint, the log cannot be emptied before the file shrinks. So continue then.
    return empty_log(db, wait=True) or spare_room(volume, pages) < 0


def shrink_now(path: str, seconds: float = math.inf) -> None:
    """Shrink a file in this thread, for at most about `seconds`. An error is only logged, because nothing is lost."""
    end = time.monotonic() + seconds
    try:
        with closing(connect(path)) as connection:
            shrink(connection, os.path.realpath(path), is_over=lambda: time.monotonic() > end)
    except sqlite3.Error as error:
        log.debug("%s: its free space was not returned: %s", path, error)


def has_only_queues(db: sqlite3.Connection) -> bool:
    """Return whether rqfast has created all tables. Those of harel belong to its application."""
    return all(name.startswith("rqfast_") for (name,) in db.execute(Statements(None).space["all_tables"]).fetchall())


def _copy_if_few(keep: int, db: sqlite3.Connection) -> None:
    """Shrink a large file with few used pages by one VACUUM.

    `incremental_vacuum` would be slower, because it searches the list of free pages for each free page that it cuts off
    (SQLite 3.50, src/btree.c, `incrVacuumStep`).
    """
    if read_pages(db).used + keep < MAX_COPY < free_bytes(db) // 2 and has_only_queues(db):
        try:
            with setting(db, "temp_store", "MEMORY"):
                db.execute("VACUUM")
        except sqlite3.Error as error:
            if not is_full(error):
                raise
            empty_log(db, wait=True)


def free_bytes(db: sqlite3.Connection) -> int:
    """Return how many bytes steps can return."""
    return read_pages(db).free if pragma(db, "auto_vacuum") == INCREMENTAL else 0


def _step(wanted: int, db: sqlite3.Connection) -> int:
    """Cut up to `wanted` bytes off the file's end, and return how many. Used pages there move to free ones."""
    end = time.monotonic() + STEP_SECONDS
    count, page_size, freed = STEP_PAGES, pragma(db, "page_size"), 0
    while freed < wanted and (free := free_bytes(db)) and (not freed or time.monotonic() < end):
        pages = min(count, math.ceil(min(free, wanted - freed) / page_size))
        try:
            # This pragma frees one page each time it is stepped (SQLite, src/pragma.c, `PragTyp_INCREMENTAL_VACUUM`).
            # `execute` would stop after the first page, but `executescript` runs it to the end.
            db.executescript(f"PRAGMA incremental_vacuum({pages})")
            freed += pages * page_size
        except sqlite3.Error as error:
            if not is_full(error) or not empty_log(db, wait=True) or count == 1:
                raise
            count //= 2
    return freed


class Tick(NamedTuple):
    """One measurement. `peak` is the most bytes that were seen in use since the one before."""

    version: int
    pages: Pages
    peak: int


class Shrinker:
    """Watches one file for a connection that writes to it.

    Args:
        max_log: the size in bytes that the log reaches in normal use.
    """

    def __init__(self, path: str, max_log: int) -> None:
        self._path = os.path.realpath(path)
        self._max_log = max_log
        self._thread: threading.Thread | None = None
        self._pid = 0
        self._added = self._peak = 0
        # `SimpleQueue.put` is reentrant C code (CPython, bpo-14976). `Event.set` takes a lock, and could deadlock in a
        # finalizer or after Ctrl-C.
        self._stop: SimpleQueue[None] = SimpleQueue()

    @property
    def _is_running(self) -> bool:
        return self._pid == os.getpid() and self._thread is not None and self._thread.is_alive()

    def _is_large(self, db: sqlite3.Connection) -> bool:
        """Return whether the files have space to return, or may have it after the next commits."""
        return file_size(f"{self._path}-wal") > self._max_log or (
            file_size(self._path) > MIN_FREE and pragma(db, "auto_vacuum") == INCREMENTAL
        )

    def watch(self, db: sqlite3.Connection) -> None:
        """Start the thread if the files are large. It raises no error, because it follows a commit."""
        with suppress(sqlite3.Error, NoThread):
            if not self._is_running and self._is_large(db):
                self._pid, self._stop = os.getpid(), SimpleQueue()
                self._thread = threading.Thread(target=self._run, args=(self._stop,), name="rqfast: shrink")
                self._thread.daemon = True
                start_thread(self._thread)

    def note_added(self, db: sqlite3.Connection, size: int) -> None:
        """Note a commit with `size` new bytes. Like `watch`, it raises no error."""
        self._added += size
        if self._added >= MEASURE_AFTER:
            self._added = 0
            with suppress(sqlite3.Error):
                self._peak = max(read_pages(db).used, self._peak)

    def stop_soon(self) -> None:
        """End the thread after its current step."""
        self._stop.put(None)

    def stop(self) -> None:
        """End the thread, and wait for it."""
        self.stop_soon()
        if self._thread is not None and self._is_running:
            self._thread.join()
        self._thread = None

    def finish(self, writer: Connection) -> None:
        """Return the free space now, because the writer closes."""
        with suppress(sqlite3.Error):
            if writer.run(self._has_waste):
                shrink_now(self._path, CLOSE_SECONDS)

    def _has_waste(self, db: sqlite3.Connection) -> bool:
        # If a reader has blocked the checkpoint after some steps, the file on disk is still longer than its pages.
        uncut = max(0, file_size(self._path) - read_pages(db).size)
        return free_bytes(db) + uncut > MIN_FREE or file_size(f"{self._path}-wal") > self._max_log

    def _measure(self, db: sqlite3.Connection) -> Tick:
        version, pages = pragma(db, "data_version"), read_pages(db)
        peak, self._peak = self._peak, 0
        return Tick(version, pages, max(peak, pages.used))

    def _run(self, stop: SimpleQueue[None]) -> None:
        ticks: deque[Tick] = deque(maxlen=BUSY_TICKS + 1)
        log_sizes: deque[int] = deque(maxlen=BUSY_TICKS)
        with closing(connect(self._path)) as connection:
            while not _wait(stop):
                try:
                    if not connection.run(self._is_large):
                        return
                    ticks.append(connection.run(self._measure))
                    log_sizes.append(file_size(f"{self._path}-wal"))
                    keep = _needed(list(ticks))
                    if keep is not None and connection.run(self._has_waste):
                        ticks.clear()
                        shrink(connection, self._path, keep, lambda: not stop.empty())
                    elif log_sizes[-1] > self._max_log and log_sizes.count(log_sizes[-1]) == BUSY_TICKS:
                        # The log is large but has stopped growing, so cut it. A lower `journal_size_limit` would cut it
                        # at each checkpoint of an import, and appending is slower than overwriting.
                        connection.run_in_turn(empty_log)
                except sqlite3.Error as error:
                    log.debug("%s: its free space was not returned: %s", self._path, error)
                    if not is_busy(error):
                        return


def _wait(stop: SimpleQueue[None]) -> bool:
    """Wait for the next tick. Return True if the thread must end."""
    try:
        stop.get(timeout=TICK)
    except Empty:
        return False
    return True


def _needed(ticks: list[Tick]) -> int | None:
    """Return how many free bytes the recent load needs, or None if the file must keep its size."""
    if len(ticks) > IDLE_TICKS and ticks[-1].version == ticks[-1 - IDLE_TICKS].version:
        return 0
    now, peak = ticks[-1].pages, max(tick.peak for tick in ticks)
    # If the file has grown, all its pages were in use between two ticks.
    if len(ticks) > BUSY_TICKS and now.size <= ticks[0].pages.size and now.size - peak > max(peak, MIN_FREE):
        return peak - now.used
    return None
