"""Runs transactions on the connection that writes, in turn with other processes and within the room on the volume."""

from __future__ import annotations

import sqlite3
import time
from functools import partial
from operator import call
from typing import Any

from ..._core import Batch
from ...sql import Statements
from .connection import Connection
from .errors import is_busy, is_full
from .page_cache import PageCache
from .reserve import FOLLOW_UP, NEW, NO_LOAD, Load, Reserve, Steps
from .shrink import Shrinker
from .space import INCREMENTAL, MB, pragma, read_pages
from .wal import AutoCheckpoint, empty_log

# The `journal_size_limit`. SQLite cuts a larger write-ahead log to this size when it starts the log from the beginning.
MAX_LOG = 64 * MB
# A batch with this many new messages is part of an import if more calls wait behind it.
IMPORT_ROWS = 1000
# In a file with fewer bytes in use, a larger cache and log would cost an import more than they save.
MIN_IMPORT_FILE = 16 * MB
# The most messages in the runs of one claim on a tight volume.
TIGHT_RUNS = 1000


def _prepare(
    is_file: bool, synchronous: str, checkpoint_pages: int, busy_timeout: float, db: sqlite3.Connection
) -> None:
    """Set up a connection for writes."""
    # Switching to WAL upgrades a read lock to a write lock. If another connection is in the way, SQLite fails at once
    # and ignores the busy timeout (SQLite 3.50, src/btree.c, `sqlite3BtreeSetVersion`). So wait here.
    give_up = time.monotonic() + busy_timeout
    while True:
        try:
            if is_file and not pragma(db, "page_count"):
                # Only a new file gets this setting. Any other may belong to the user's application.
                db.execute(f"PRAGMA auto_vacuum={INCREMENTAL}")
            db.execute("PRAGMA journal_mode=WAL").fetchall()
            break
        except sqlite3.Error as error:
            if not is_busy(error) or time.monotonic() > give_up:
                raise
            time.sleep(0.01)
    db.execute(f"PRAGMA synchronous={synchronous}")
    db.execute(f"PRAGMA wal_autocheckpoint={checkpoint_pages}").fetchall()
    db.execute(f"PRAGMA journal_size_limit={MAX_LOG}").fetchall()
    if pragma(db, "auto_vacuum") == INCREMENTAL and pragma(db, "secure_delete"):
        # Some builds of SQLite turn on `secure_delete`, which writes zeros to freed pages and makes claims of large
        # events a fifth slower. FAST skips those writes (SQLite 3.50, src/btree.c, `sqlite3BtreeSecureDelete`).
        db.execute("PRAGMA secure_delete=FAST").fetchall()
    # Keep temporary data in memory, so that a killed process leaves no files behind.
    db.execute("PRAGMA temp_store=MEMORY")


def _commit(db: sqlite3.Connection, rows: list[Any]) -> None:
    # Commit and append the None that `commit` returns, all in C code, so that no signal handler can run in between.
    # After a Ctrl-C, a None at the end of `rows` tells `SqliteDatabase.recover` that the commit took effect.
    rows.extend(map(call, (db.commit,)))


def _load(adds: Batch | Load) -> Load:
    """Return what a transaction adds."""
    if isinstance(adds, Load):
        return adds
    share = NEW if adds.new_rows else FOLLOW_UP if adds.adds_messages else 0.0
    return Load(share, adds.size, adds.rows, adds.new_rows == adds.rows)


def _import_continues(adds: Batch | Load) -> bool:
    return isinstance(adds, Batch) and adds.is_followed and adds.new_rows >= IMPORT_ROWS


class SqliteWriter:
    """The connection for writes. One thread may use it at a time.

    Attributes:
        statement_index: the position of the statement that has failed, or -1.
        phase: "begin" or "commit", if the transaction has failed outside its statements.
    """

    def __init__(self, path: str, statements: Statements, synchronous: str, busy_timeout: float) -> None:
        self._is_file = path != ":memory:"
        self._busy_timeout = busy_timeout
        self._checkpoint = AutoCheckpoint(path, synchronous)
        self._cache = PageCache()
        prepare = partial(_prepare, self._is_file, synchronous, self._checkpoint.pages, busy_timeout)
        self.connection: Connection = Connection(path, busy_timeout, prepare)
        self._statements = statements
        self.reserve: Reserve = Reserve(path, statements)
        self.shrinker: Shrinker = Shrinker(path, self._checkpoint.usual_size)
        self.statement_index: int = -1
        self.phase: str = "begin"

    def read(self, text: str, *parameters: object) -> list[list[Any]]:
        """Return the rows of one statement."""
        return self.connection.run(lambda db: list(map(list, db.execute(text, parameters))))

    def transaction(
        self,
        program: list[list[Any]],
        rows: list[Any] | None = None,
        timeouts: tuple[float, float] | None = None,
        adds: Batch | Load = NO_LOAD,
    ) -> list[list[Any]]:
        """Run statements. Add the rows of each to `rows`, and None after the commit."""
        self.statement_index, self.phase = -1, "begin"
        return self.connection.run(lambda db: self._write(program, [] if rows is None else rows, timeouts, adds, db))

    def _write(
        self,
        program: list[list[Any]],
        rows: list[Any],
        timeouts: tuple[float, float] | None,
        adds: Batch | Load,
        db: sqlite3.Connection,
    ) -> list[list[Any]]:
        # `Connection.run` calls this method again if a signal handler forks, so drop the rows of the first run.
        rows.clear()
        lock, is_import = self.connection.write_lock(), False
        try:
            for_turn, for_lock = timeouts or (self._busy_timeout, self._busy_timeout)
            lock.acquire(for_turn)
            must_measure = not self.reserve.is_trusted(adds.size)
            is_tight = must_measure and self.reserve.is_tight(adds.size)
            if must_measure:
                is_import = not is_tight and _import_continues(adds) and read_pages(db).used > MIN_IMPORT_FILE
                self._checkpoint.adjust(db, is_import)
            if is_import:
                self._cache.enlarge(db)
            if not is_tight:
                try:
                    self.connection.begin(for_lock)
                    self._execute(db, program, rows)
                    _commit(db, rows)
                except sqlite3.Error as error:
                    is_tight = is_full(error) and self._is_file
                    if not is_tight:
                        raise
                    empty_log(db, wait=True)
            if is_tight:
                # A commit writes up to a whole page cache to the log. The reserve on the volume allows only for the
                # usual cache, not for the larger one of an import.
                self._cache.restore(db)
                begin = partial(self.connection.begin, for_lock)
                execute = partial(self._execute, db, self._with_short_runs(program), rows)
                self.reserve.write(db, _load(adds), Steps(begin, execute, partial(_commit, db, rows)))
        except BaseException:
            is_import = False
            self.connection.roll_back()
            raise
        finally:
            lock.release()
            if not is_import:
                self._cache.restore(db)
        self.shrinker.note_added(db, adds.size)
        if must_measure and self._is_file:
            self.reserve.note_event(adds.size // adds.rows)
            self.shrinker.watch(db)
        return rows[:-1]

    def _with_short_runs(self, program: list[list[Any]]) -> list[list[Any]]:
        """Return the program with a lower `count` for each run_pick.

        If a run ends without its acks, each of its messages gets a row in the notes. That must fit, or its group could
        never be claimed again.
        """
        pick = self._statements.queue["run_pick"]
        return [[*one[:4], min(one[4], TIGHT_RUNS), *one[5:]] if one[0] == pick else one for one in program]

    def _execute(self, db: sqlite3.Connection, program: list[list[Any]], rows: list[Any]) -> None:
        rows.clear()
        for self.statement_index, statement in enumerate(program):
            found = db.execute(statement[0], statement[1:]).fetchall()
            rows.append(found and [[*row] for row in found])
        self.statement_index, self.phase = -1, "commit"
