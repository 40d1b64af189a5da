"""A connection to SQLite that never crosses a fork.

A child inherits SQLite's record of its file locks, but not the locks. So it would write to a log that any other process
may delete. It can also inherit a mutex of SQLite that another thread holds. Therefore a fork waits until no other
thread uses a connection, and closes all files. Both processes open them again when they need them.
"""

from __future__ import annotations

import gc
import os
import sqlite3
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

from ...errors import OutcomeUnknown
from ...interrupts import raise_interrupt
from ..locks import release_held
from .errors import is_busy
from .files import OpenFiles, require_file, restore_locks
from .unwrapped import unwrapped
from .write_lock import WriteLock

T = TypeVar("T")

# Threads and forks poll for each other at this interval, in seconds. Unlike a lock, this costs other calls nothing.
POLL_INTERVAL = 0.001
# How long a fork waits for other threads, in seconds. After that, the child refuses the files that they were using.
FORK_TIMEOUT = 60.0
# SQLite reads a number of milliseconds with more than 31 bits as 0.
MAX_BUSY_TIMEOUT = 2_000_000
# Ctrl-C cannot end SQLite's wait for a lock. So a wait of more than `LONG_WAIT` seconds is made of short ones.
LONG_WAIT, WAIT_STEP = 60.0, 0.5


class _Process:
    """The connections of one process.

    Attributes:
        open: the open connections to files.
        users: the thread of each connection that is in use.
        forking: the threads that are about to fork.
        fork_lock: lets one of them fork at a time.
        refused: the files that an ancestor was using during its fork. SQLite's state for them cannot be repaired.
    """

    def __init__(self, ancestors: list[_Process]) -> None:
        self.is_child = bool(ancestors)
        self.refused: set[str] = set()
        for ancestor in ancestors:
            self.refused |= ancestor.refused | {one._path for one in ancestor.users.keys() & ancestor.open if one._db}
        self.pid = os.getpid()
        self.open: set[Connection] = set()
        self.users: dict[Connection, int] = {}
        self.forking: set[int] = set()
        self.fork_lock = threading.RLock()


_processes = {os.getpid(): _Process([])}

# C code can fork without running Python's hooks. SQLite forbids closing the connections that the child then has.
_inherited: list[object] = []


def _this_process() -> _Process:
    pid = os.getpid()
    return _processes.get(pid) or _processes.setdefault(pid, _Process(list(_processes.values())))


def open_paths() -> set[str]:
    """Return the files that this process has open."""
    return {connection._path for connection in _this_process().open.copy()}


def _set_busy_timeout(db: sqlite3.Connection, milliseconds: float) -> None:
    db.execute(f"PRAGMA busy_timeout={int(milliseconds)}").fetchall()


class Connection:
    """A connection that opens when it is needed. Its owner lets one thread use it at a time, and must close it.

    Args:
        prepare: sets up each new connection.

    Attributes:
        may_create: whether the next opening may create the file.
        openings: how often it was opened.
    """

    def __init__(
        self, path: str, busy_timeout: float, prepare: Callable[[sqlite3.Connection], object] | None = None
    ) -> None:
        self._is_file = path != ":memory:"
        # A symbolic link may point to another file when the connection opens again.
        self._path = os.path.realpath(path) if self._is_file else path
        self._busy_timeout = busy_timeout
        self._prepare = prepare
        self.may_create: bool = False
        self.openings: int = 0
        self._process = _this_process()
        self._db: sqlite3.Connection | None = None
        self._files: OpenFiles | None = None
        self._write_lock: WriteLock | None = None
        self._interruptions = 0

    def run(self, work: Callable[[sqlite3.Connection], T]) -> T:
        """Run `work`, while forks of other threads wait. It must leave no cursor or transaction open.

        If a signal handler forks in the middle of it, its transaction is rolled back and it runs again.
        """
        while True:
            interruptions = self._interruptions
            process = _this_process()
            has_entered = False
            try:
                process.users[self] = threading.get_ident()
                if process.forking or self._process is not process:
                    self._enter(process)
                has_entered = True
                result = work(self._db or self._open())
                self._leave(process)
                return result
            except BaseException as error:
                try:
                    if has_entered:
                        self.roll_back()
                finally:
                    self._leave(process)
                if interruptions == self._interruptions or not isinstance(error, sqlite3.Error):
                    raise
                if process.pid != os.getpid():
                    raise OutcomeUnknown("the process forked during this call, and the parent finishes it") from None

    def run_in_turn(self, work: Callable[[sqlite3.Connection], T]) -> T:
        """Like `run`, while this connection has the `WriteLock`."""

        def locked(db: sqlite3.Connection) -> T:
            lock = self.write_lock()
            try:
                lock.acquire(self._busy_timeout)
                return work(db)
            finally:
                lock.release()

        return self.run(locked)

    def write_lock(self) -> WriteLock:
        """Return the lock for a transaction. Raise sqlite3's error if the file is gone. Call it inside `run`."""
        if self._files is not None:
            self._files.check()
        if self._write_lock is None:
            self._write_lock = WriteLock(self._path)
        return self._write_lock

    def begin(self, busy_timeout: float) -> None:
        """Begin a transaction, and wait this long for SQLite's lock. Call it inside `run`."""
        db = self._db
        if db is None:
            raise sqlite3.ProgrammingError("a signal handler has forked")
        if busy_timeout > LONG_WAIT:
            end = time.monotonic() + busy_timeout
            while time.monotonic() < end:
                try:
                    return self.begin(WAIT_STEP)
                except sqlite3.OperationalError as error:
                    if not is_busy(error):
                        raise
            busy_timeout = 0
        if busy_timeout == self._busy_timeout:
            db.execute("BEGIN IMMEDIATE")
            return
        [(before,)] = db.execute("PRAGMA busy_timeout").fetchall()
        try:
            _set_busy_timeout(db, busy_timeout * 1000)
            db.execute("BEGIN IMMEDIATE")
        finally:
            _set_busy_timeout(db, before)

    def roll_back(self) -> None:
        """End the open transaction, if there is one. Call it inside `run`."""
        db = self._db
        if db is not None and self in _this_process().users:
            with suppress(sqlite3.ProgrammingError):  # A signal handler has just forked.
                if db.in_transaction:
                    db.execute("ROLLBACK")

    def close(self) -> None:
        """Close it. The next `run` opens it again."""
        process = _this_process()
        try:
            self._enter(process)
            self._close()
        finally:
            self._leave(process)

    def drop(self) -> None:
        """Close the file from a finalizer. It must not wait for a fork, which closes the file anyway."""
        process = _this_process()
        if self in process.open and self not in process.users and not process.forking:
            self.close()

    def _enter(self, process: _Process) -> None:
        thread = threading.get_ident()
        # A thread announces itself before it checks for forks, and a fork does the reverse. So one sees the other.
        process.users[self] = thread
        # A fork waits for a thread that is inside another connection. So that thread must not wait for the fork.
        while process.forking and thread not in process.forking and list(process.users.values()).count(thread) == 1:
            del process.users[self]
            while process.forking:
                time.sleep(POLL_INTERVAL)
            process.users[self] = thread
        if self._process is not process:
            if self._is_file and self._db is not None:
                _inherited.append((self._db, self._write_lock))
                self._db = self._write_lock = None
            self.roll_back()
            self._process = process

    def _leave(self, process: _Process) -> None:
        if process.forking and self._is_file and threading.get_ident() in process.forking:
            # Another fork hook used the queue after ours ran.
            self._close()
        process.users.pop(self, None)

    def _open(self) -> sqlite3.Connection:
        self._close()
        if self._path in self._process.refused:
            raise sqlite3.OperationalError(
                "this process was forked while another thread used the file; fork when no call is running"
            )
        if self._is_file and not self.may_create:
            require_file(self._path)
        try:
            # A signal handler may fork inside this call. That is safe, because SQLite has not locked the file yet.
            self._db = sqlite3.connect(
                self._path,
                timeout=min(self._busy_timeout, MAX_BUSY_TIMEOUT),
                isolation_level=None,
                check_same_thread=False,
                cached_statements=256,
            )
            # It is stored first, so that `_close` finds it after a Ctrl-C.
            db = self._db = unwrapped(self._db)
            if self._is_file:
                self._process.open.add(self)
            # On macOS, a plain sync leaves the data in the drive's cache. This covers commits and checkpoints.
            db.execute("PRAGMA fullfsync=ON")
            if self._prepare is not None:
                self._prepare(db)
            # The first read opens the write-ahead log and takes SQLite's locks.
            db.execute("PRAGMA schema_version").fetchall()
            if self._is_file:
                if self._process.is_child and db.execute("PRAGMA journal_mode").fetchall() == [("wal",)]:
                    restore_locks(self._path)
                self._files = OpenFiles(self._path)
        except BaseException:
            self._close()
            raise
        self.may_create = False
        self.openings += 1
        return db

    def _close(self) -> None:
        # Free the lock here. Once the queue is closed, freeing it must run no Python code.
        db, lock, self._db, self._write_lock = self._db, self._write_lock, None, None
        if db is not None:
            db.close()
        if lock is not None:
            lock.close()
        self._process.open.discard(self)

    def close_for_fork(self) -> None:
        """Close the file. No thread uses it, or its thread forks in the middle of `run`."""
        if self._process.users.get(self) not in self._process.forking:
            self._close()
        elif (db := self._db) is not None:
            # SQLite keeps the file open while a cursor has rows left, and sqlite3 has no public list of cursors.
            for cursor in gc.get_referrers(db):
                if type(cursor) is sqlite3.Cursor:
                    cursor.close()
            self._interruptions += 1
            self._db = None
            db.close()
            if self._write_lock is not None:
                self._write_lock.release()


def _close_files(process: _Process) -> None:
    thread = threading.get_ident()
    give_up = time.monotonic() + FORK_TIMEOUT
    while True:
        # Repeat these, because a signal handler that forks meanwhile undoes them.
        process.forking.add(thread)
        process.fork_lock.acquire()
        users = process.users.copy()
        is_over = process.forking.issuperset(users.values()) or time.monotonic() > give_up
        for connection in process.open.copy():
            # Close an interrupted connection at once, because other threads may be waiting for its transaction.
            if thread in process.forking and (users[connection] in process.forking if connection in users else is_over):
                connection.close_for_fork()
        if is_over and thread in process.forking:
            return
        time.sleep(POLL_INTERVAL)


def _before_fork() -> None:
    try:
        _close_files(_this_process())
    except sqlite3.Error:
        raise
    except BaseException:
        # A signal handler raised this. Python forks even if a hook fails, so the files must still be closed.
        _before_fork()
        raise


def _after_fork_in_parent() -> None:
    process = _this_process()
    process.forking.discard(threading.get_ident())
    release_held(process.fork_lock)


def _after_fork_in_child() -> None:
    # Forget the ancestors, because a later child may get the id of one that has ended.
    for pid in _processes.keys() - {_this_process().pid}:
        ancestor = _processes.pop(pid)
        ancestor.forking.clear()
        _inherited.extend(ancestor.open)


if hasattr(os, "register_at_fork"):
    # Its fork hook takes a lock. Hooks run in reverse order, so this import lets ours wait without that lock.
    try:
        import concurrent.futures.thread  # noqa: F401
    except RuntimeError as refused:  # Python refuses this import once the main thread has ended.
        raise_interrupt(refused)
    os.register_at_fork(before=_before_fork, after_in_parent=_after_fork_in_parent, after_in_child=_after_fork_in_child)
    # A signal that arrives during the fork can end the first hook at its first line. All threads would wait forever.
    os.register_at_fork(after_in_parent=_after_fork_in_parent)
