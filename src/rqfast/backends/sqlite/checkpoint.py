"""Copies the write-ahead log into its file while the program ends, because an exit hook may copy only the file."""

from __future__ import annotations

import os
import sqlite3
from contextlib import closing, suppress
from functools import partial

from .. import exiting
from .connection import Connection, open_paths
from .space import file_size
from .wal import empty_log

# How long to wait for the transactions of other connections, in seconds.
LOCK_TIMEOUT = 1.0

# The files in which a reader has blocked the last attempt. The next one does not wait, or each publish would.
_blocked: set[str] = set()


def copy_log(path: str) -> None:
    """Copy all commits into the file, as far as other programs allow. Any thread may call it."""
    if path == ":memory:" or not file_size(f"{os.path.realpath(path)}-wal"):
        return
    with suppress(sqlite3.Error, OSError), closing(Connection(path, LOCK_TIMEOUT)) as connection:
        if connection.run_in_turn(partial(empty_log, wait=path not in _blocked)):
            _blocked.discard(path)
        else:
            _blocked.add(path)


def copy_commits(connection: Connection) -> None:
    """Call this after each commit. If the program is ending, it copies the log without waiting for anybody."""
    if exiting.has_begun:
        with suppress(sqlite3.Error, OSError):
            connection.run(lambda db: db.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall())


def copy_logs() -> None:
    """Call `copy_log` for each file that this process has open."""
    for path in open_paths():
        copy_log(path)
