"""Keeps room on a file's volume for finishing the messages that it has.

Claims and acks write to the log too, so they fail on a full volume. Therefore new messages must leave a reserve.

A commit adds its new pages only to the log, and a later checkpoint extends the file. If there is no room for that, the
log can never be emptied. So on a tight volume, each commit leaves that room, and a checkpoint runs before any
transaction that could take it. If a reader blocks that checkpoint, a temporary file occupies the room instead.
"""

from __future__ import annotations

import errno
import math
import os
import sqlite3
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from functools import partial
from typing import NamedTuple

from ...interrupts import raise_interrupt
from ...sql import Statements
from .errors import NoRoom, disk_full, is_full
from .space import MB, Pages, Sql, Volume, pragma, read_pages, read_volume, setting
from .wal import MAX_BACK_OFF, empty_log, next_attempt

# The reserve of a large volume, in bytes. A dead letter of the largest event needs half of it.
MAX_RESERVE = 64 * MB
# No transaction adds pages to this last room, so that messages, dead letters and the history can still be deleted.
FLOOR = MB // 4
# How many bytes a message may take more in the history than in the queue.
HISTORY_BYTES = 256
# One transaction rewrites the whole file at worst. No claim or step is expected to write more than this.
MAX_TRANSACTION = 4096 * MB
# A commit writes at most the pages in SQLite's cache. Earlier ones are already in the log.
MAX_COMMIT = 3 * MB
# How many times its size a message may take, in the log and in the file together.
EXPANSION = 4
# A measurement is trusted for as long as all writers would need to use up the room, in bytes per second.
MAX_SPEED = 4096 * MB
MAX_TRUST = 0.25
# A transaction with more bytes always measures.
SMALL = 64 << 10
# Occupies disk space without writing it. Windows and macOS lack it.
_allocate: Callable[[int, int, int], None] | None = getattr(os, "posix_fallocate", None)


class Load(NamedTuple):
    """What a transaction adds.

    Attributes:
        share: the part of the reserve that it must leave.
        size: the bytes of its values.
        rows: how many calls share them.
        only_publishes: it changes no stored message, so its size says how much it writes.
        is_queue: it creates the tables of the queue.
    """

    share: float = 0.0
    size: int = 0
    rows: int = 1
    only_publishes: bool = False
    is_queue: bool = False


NO_LOAD = Load()
# The shares of the reserve. Follow-ups may use half of it, because their ack must succeed to make room.
NEW, FOLLOW_UP = 1.0, 0.5


class Steps(NamedTuple):
    """The parts of a transaction. They can be repeated after a rollback."""

    begin: Callable[[], object]
    execute: Callable[[], object]
    commit: Callable[[], object]


def reserve_of(volume: Volume) -> int:
    """Return how many bytes new messages leave free."""
    return min(volume.total // 3, MAX_RESERVE)


def _growth(volume: Volume, pages: Pages) -> int:
    """Return the bytes by which the next checkpoint extends the file."""
    return max(0, pages.size - volume.file)


def spare_room(volume: Volume, pages: Pages) -> int:
    """Return the bytes by which the log may grow. If they are negative, no checkpoint can succeed."""
    return volume.free - _growth(volume, pages)


def is_low(volume: Volume, pages: Pages) -> bool:
    """Return whether the files have reached the reserve, so that emptying the log is worth a wait for readers."""
    return spare_room(volume, pages) < reserve_of(volume)


def _could_fill(volume: Volume, pages: Pages, load: Load) -> bool:
    """Return whether the log of a transaction could take the room that the next checkpoint needs."""
    rewritten = 0 if load.only_publishes else min(pages.size, MAX_TRANSACTION) + reserve_of(volume) // 2
    return _growth(volume, pages) > 0 and spare_room(volume, pages) < rewritten + EXPANSION * load.size + MAX_COMMIT


def _room(volume: Volume, pages: Pages) -> int:
    """Return the bytes that are left for new pages."""
    return spare_room(volume, pages) + pages.free


class Reserve:
    """The reserve of one file, as one connection sees it.

    Args:
        statements: those of the queue that gets the messages, or None.
    """

    def __init__(self, path: str, statements: Statements | None = None) -> None:
        self._is_file = path != ":memory:"
        self._path = os.path.realpath(path)
        self._statements = statements
        self._trusted_until = -math.inf if self._is_file else math.inf
        self._largest_event = 0
        self._has_dedup_index = False
        # After a reader has blocked it: when to empty the log again, and when that may wait again.
        self._empty_at = self._wait_at = -math.inf

    def is_trusted(self, size: int) -> bool:
        """Return whether the last measurement has room for a transaction with this many bytes of values."""
        return time.monotonic() < self._trusted_until and (size <= SMALL or not self._is_file)

    def is_tight(self, size: int) -> bool:
        """Measure the volume. Return whether such a transaction could reach the reserve."""
        volume = read_volume(self._path)
        worst = min(volume.file + 2 * volume.log, MAX_TRANSACTION) + EXPANSION * max(size, SMALL) + MAX_COMMIT
        spare = volume.free - reserve_of(volume) - worst
        self._trusted_until = time.monotonic() + min(spare / MAX_SPEED, MAX_TRUST)
        return spare < 0

    def note_event(self, size: int) -> None:
        """Keep enough room from now on to copy an event of this size."""
        self._largest_event = max(self._largest_event, size)

    def write(self, db: sqlite3.Connection, load: Load, steps: Steps) -> None:
        """Run a transaction on a tight volume. Hold the `WriteLock`.

        Raises:
            NoRoom: it would take room that it must leave.
            sqlite3.Error: it does not fit, or has failed for another reason.
        """
        if load.share and not load.is_queue and not self._has_dedup_index:
            self._create_dedup_index(db, steps.begin)
        for is_repeated in (False, True):
            volume = read_volume(self._path)
            is_short = is_repeated or volume.free < 1.5 * reserve_of(volume)
            # Some builds of SQLite overwrite deleted pages. Deleting then needs as much room in the log as it frees.
            must_skip_zeros = is_short and pragma(db, "secure_delete") == 1
            with setting(db, "secure_delete", "FAST") if must_skip_zeros else nullcontext():
                try:
                    self._attempt(db, volume, load, steps)
                    return
                except sqlite3.Error as error:
                    if isinstance(error, NoRoom) or not is_full(error):
                        raise
                    # The log has taken all free space.
                    empty_log(db, wait=True)
                    if is_repeated or (is_short and not volume.log):
                        raise

    def _create_dedup_index(self, db: sqlite3.Connection, begin: Callable[[], object]) -> None:
        """Create the index that the first purge needs. It might not fit into the reserve."""
        if self._statements is not None:
            text = self._statements.operate["dedup_index"]
            # The transaction that follows reports any lasting error.
            with suppress(sqlite3.Error):
                self.write(db, NO_LOAD, Steps(begin, lambda: db.execute(text), db.commit))
            db.rollback()
        self._has_dedup_index = True

    def _attempt(self, db: sqlite3.Connection, volume: Volume, load: Load, steps: Steps) -> None:
        pages, keep = read_pages(db), self._keep(db, volume, load)
        is_short = _room(volume, pages) < keep + EXPANSION * load.size
        must_grow = _growth(volume, pages) > 0 and (is_short or not load.only_publishes)
        could_fill = _could_fill(volume, pages, load)
        if volume.log and (must_grow or (is_short and load.share)):
            is_urgent = is_short or is_low(volume, pages) or (could_fill and _allocate is None)
            if self._empty_log(db, is_urgent):
                could_fill = False
        steps.begin()
        work = partial(self._occupying, _growth(volume, pages), steps.execute) if could_fill else steps.execute
        pages = self._execute(db, keep, work)
        with self._leaving_room(pages):
            steps.commit()

    def _empty_log(self, db: sqlite3.Connection, is_urgent: bool) -> bool:
        """Try to empty the log. Back off after a failure, because the read may never end."""
        began = time.monotonic()
        if not is_urgent and began < self._empty_at:
            return False
        wait = is_urgent and began >= self._wait_at
        if empty_log(db, wait=wait):
            self._empty_at = self._wait_at = -math.inf
            return True
        if wait:
            self._wait_at = began + MAX_BACK_OFF
        else:
            self._empty_at = next_attempt(began)
        return False

    def _occupying(self, size: int, work: Callable[[], object]) -> None:
        """Run `work` while `size` bytes are occupied. The log keeps what it has taken, even after a rollback."""
        with ExitStack() as stack:
            if _allocate is not None:
                # If the room is gone already, the commit reports that.
                try:
                    file = stack.enter_context(tempfile.TemporaryFile(buffering=0, dir=os.path.dirname(self._path)))
                    _allocate(file.fileno(), 0, size)
                except OSError as error:
                    raise_interrupt(error)
            work()

    def publish(self, db: Sql, size: int, work: Callable[[], object]) -> None:
        """Write one message in the user's open transaction. Raise NoRoom if the caller must roll that back."""
        if self.is_trusted(size) or not self.is_tight(size):
            work()
        else:
            self._execute(db, self._keep(db, read_volume(self._path), Load(NEW, size)), work)
        self.note_event(size)

    def _execute(self, db: Sql, keep: int, work: Callable[[], object]) -> Pages:
        volume, before = read_volume(self._path), read_pages(db)
        work()
        after = read_pages(db)
        added = after.used - before.used
        if added > 0 and _room(volume, before) - added < keep:
            raise NoRoom(keep)
        return after

    def _keep(self, db: Sql, volume: Volume, load: Load) -> int:
        """Return the room that a transaction must leave if it adds pages."""
        keep = max(FLOOR, int(load.share * reserve_of(volume)))
        if load.share < NEW or load.is_queue or self._statements is None:
            return keep
        # A dead letter or the history has a copy of the event, in the log and in new pages of the file.
        keep = max(keep, 2 * max(self._largest_event, load.size // load.rows) + FLOOR)
        for (messages,) in db.execute(self._statements.space["messages_to_copy"]).fetchall():
            keep += min((messages + load.rows) * HISTORY_BYTES, volume.file + volume.log)
        return keep

    @contextmanager
    def _leaving_room(self, pages: Pages) -> Iterator[None]:
        """Occupy the room that the file will need, so that the commit cannot take it for the log."""
        volume = read_volume(self._path)
        growth = _growth(volume, pages)
        with ExitStack() as stack:
            if growth and volume.free < growth + MAX_COMMIT:
                try:
                    file = stack.enter_context(tempfile.TemporaryFile(buffering=0, dir=os.path.dirname(self._path)))
                    # Random bytes, because some file systems compress zeros.
                    while growth > 0:
                        growth -= file.write(os.urandom(min(growth, MB)))
                except OSError as error:
                    raise_interrupt(error)
                    if error.errno == errno.ENOSPC:
                        raise disk_full() from error
            yield
