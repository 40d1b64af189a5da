"""Returns all free space of a SQLite file, also of one that cannot shrink in steps, while other programs use it."""

from __future__ import annotations

import math
import os
import sqlite3
import time
from contextlib import closing
from functools import partial
from typing import NamedTuple

from ..backends.sqlite.connection import Connection
from ..backends.sqlite.errors import check_writable, is_busy, is_full, translate_error
from ..backends.sqlite.reserve import FLOOR, is_low, reserve_of, spare_room
from ..backends.sqlite.shrink import MIN_FREE, connect, free_bytes, has_only_queues, shrink
from ..backends.sqlite.space import INCREMENTAL, MB, file_size, pragma, read_pages, read_volume, setting
from ..backends.sqlite.wal import empty_log
from ..errors import RqfastError, SchemaError, Unavailable
from ..sql import Statements
from ..sql.names import quote

BUSY_TIMEOUT = 10.0
# How long VACUUM may copy rows while other programs wait, in seconds. Writing them back takes about as long again,
# and the default `busy_timeout` of those programs is 10 seconds.
MAX_PAUSE = 3.0
# How long it tries to empty the log before it leaves that to later checkpoints, in seconds.
READER_SECONDS = 1.0


class Compacted(NamedTuple):
    """The bytes of a file and its log before and after, and whether it returns space by itself from now on.

    Attributes:
        pending: the bytes of `after` that are returned only when another program's read has ended.
    """

    before: int
    after: int
    shrinks_by_itself: bool
    pending: int


def compact_file(path: str) -> Compacted:
    """Shrink a file. An interrupt or an error leaves its content unchanged.

    Raises:
        SchemaError: it is missing or has no queue.
        Unavailable: it is locked, or its volume has no room for a copy.
    """
    if not os.path.isfile(path):
        raise SchemaError(f"{path}: there is no such database")
    real = os.path.realpath(path)
    # A log that cannot be written would look like one that a reader keeps in use.
    check_writable(path, f"{real}-wal", f"{real}-shm")
    before = file_size(real) + file_size(f"{real}-wal")
    try:
        with closing(connect(real, BUSY_TIMEOUT)) as connection:
            pending = _compact(connection, real)
            mode = connection.run(partial(pragma, name="auto_vacuum"))
    except sqlite3.Error as error:
        if is_busy(error):
            raise Unavailable(f"{path}: locked by another program for {BUSY_TIMEOUT:g} s; try again") from error
        raise translate_error(error, path, "compact") from error
    return Compacted(before, file_size(real) + file_size(f"{real}-wal"), mode != 0, pending)


def _compact(connection: Connection, path: str) -> int:
    """Shrink the file, and return how many bytes a reader still keeps in use."""
    statements = Statements(None)
    if not connection.run(lambda db: db.execute(statements.opening["registry_there"]).fetchall()[0][0]):
        raise SchemaError(f"{path} has no queue; check --url")
    if not connection.run(partial(pragma, name="auto_vacuum")):
        connection.run_in_turn(partial(_rewrite, path, statements))
    began = time.monotonic()
    while not shrink(connection, path):
        volume, pages, seconds = read_volume(path), connection.run(read_pages), time.monotonic() - began
        has_steps_left = is_low(volume, pages) and connection.run(free_bytes) > MIN_FREE
        if seconds > READER_SECONDS and not has_steps_left and spare_room(volume, pages) >= 0:
            return max(0, volume.file + volume.log - pages.size)
        if seconds > BUSY_TIMEOUT:
            raise Unavailable(
                f"{path}: the disk is nearly full, and the log cannot be emptied; stop the programs that keep a read "
                "open, or free some disk space"
            )
        # On a nearly full volume, each attempt makes the writers wait.
        time.sleep(0.5)
    return 0


def _rewrite(path: str, statements: Statements, db: sqlite3.Connection) -> None:
    """Copy the used pages in one transaction. A file with only rqfast's tables can shrink in steps afterwards."""
    empty_log(db)
    sql, pages, is_ours = statements.space, read_pages(db), has_only_queues(db)
    try:
        if is_ours:
            db.execute(f"PRAGMA auto_vacuum={INCREMENTAL}")
        elif pages.free < MB:
            # That is not worth the pause.
            return
        volume = read_volume(path)
        # Next to a reader, the copy stays in the log. It must then leave the reserve to the workers.
        if spare_room(volume, pages) < pages.used + reserve_of(volume) and not empty_log(db, wait=True):
            raise Unavailable(
                f"{path}: the disk is too full to compact while another program keeps a read open; nothing was "
                "changed; stop that program, or free some disk space"
            )
        if (free := read_volume(path).free) < pages.used + FLOOR:
            raise Unavailable(
                f"{path}: compacting needs {math.ceil((pages.used + FLOOR) / MB)} MB of free disk space, got "
                f"{free // MB} MB; nothing was changed; let workers finish messages, or free some disk space"
            )
        db.execute("PRAGMA synchronous=FULL")
        for (table,) in db.execute(sql["loose_tables"]).fetchall():
            db.execute(sql["pin"] % (quote(f"rqfast_compact_{table}"), quote(table)))
        if not _vacuum(db, MAX_PAUSE) and not (_is_alone(db) and _vacuum(db, math.inf)):
            raise RqfastError(
                f"{path}: copying its {pages.used // MB:,} MB of data would hold up other programs for too long; "
                "nothing was changed; try again when the backlog is smaller, or stop the programs that use the file"
            )
    finally:
        # Do this before other writers continue, because the log may have taken all free space.
        empty_log(db, wait=is_low(read_volume(path), pages))
        for (index,) in db.execute(sql["pins"]).fetchall():
            db.execute(sql["unpin"] % quote(index))


def _vacuum(db: sqlite3.Connection, seconds: float) -> bool:
    """Run VACUUM. Return False if it was rolled back after this many seconds."""
    end = time.monotonic() + seconds
    # The handler also lets Python notice Ctrl-C.
    db.set_progress_handler(lambda: time.monotonic() > end, 100)
    try:
        db.execute("VACUUM")
    except sqlite3.Error as error:
        if is_full(error):
            raise Unavailable(
                "the disk is full; nothing was changed; compacting needs room for a copy of the data next to the file, "
                "and another one in the folder that SQLITE_TMPDIR or TMPDIR names"
            ) from error
        if getattr(error, "sqlite_errorcode", None) != sqlite3.SQLITE_INTERRUPT:
            raise
        if time.monotonic() <= end:
            raise KeyboardInterrupt from None
        return False
    finally:
        db.set_progress_handler(None, 0)
    return True


def _is_alone(db: sqlite3.Connection) -> bool:
    """Lock the file until the connection closes. Return False if another connection has it open."""
    db.execute("PRAGMA locking_mode=EXCLUSIVE").fetchall()
    try:
        with setting(db, "busy_timeout", 0):
            db.execute("BEGIN EXCLUSIVE")
    except sqlite3.Error as error:
        if not is_busy(error):
            raise
        db.execute("PRAGMA locking_mode=NORMAL").fetchall()
        return False
    db.rollback()
    return True
