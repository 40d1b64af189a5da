"""Measures the disk space of a SQLite file."""

from __future__ import annotations

import os
import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple, TypeAlias

from ...interrupts import raise_interrupt

MB = 1 << 20
# The value of `auto_vacuum` with which a file can shrink in small steps.
INCREMENTAL = 2

Sql: TypeAlias = sqlite3.Connection | sqlite3.Cursor


class Volume(NamedTuple):
    """The bytes of a database's volume, of its free part, and of the database's two files."""

    total: int
    free: int
    file: int
    log: int


class Pages(NamedTuple):
    """The bytes of all pages of a database, and of the free ones. The file has this size after a checkpoint."""

    size: int
    free: int

    @property
    def used(self) -> int:
        return self.size - self.free


def read_volume(path: str) -> Volume:
    """Return the sizes for the database with this real path. A volume that reports none counts as huge."""
    try:
        total, _, free = shutil.disk_usage(os.path.dirname(path))
    except OSError as error:
        raise_interrupt(error)
        total = free = 0
    if not total:
        total = free = 1 << 60
    return Volume(total, free, file_size(path), file_size(f"{path}-wal"))


def file_size(path: str) -> int:
    """Return the size of a file, or 0 if it is missing."""
    try:
        return os.stat(path).st_size
    except OSError as error:
        raise_interrupt(error)
        return 0


def read_pages(db: Sql) -> Pages:
    """Return the pages, with the changes of the open transaction."""
    size = pragma(db, "page_size")
    return Pages(pragma(db, "page_count") * size, pragma(db, "freelist_count") * size)


def pragma(db: Sql, name: str) -> int:
    """Return a setting or a counter of SQLite."""
    return int(db.execute(f"PRAGMA {name}").fetchall()[0][0])


@contextmanager
def setting(db: sqlite3.Connection, name: str, value: int | str) -> Iterator[None]:
    """Change a setting of the connection for one block."""
    before = pragma(db, name)
    try:
        db.execute(f"PRAGMA {name}={value}").fetchall()
        yield
    finally:
        # An error here must not hide that the block has committed.
        with suppress(sqlite3.Error):
            db.execute(f"PRAGMA {name}={before}").fetchall()
