"""Back up and restore a whole database. A backup is a SQLite file, whichever backend it comes from."""

from __future__ import annotations

import asyncio
import errno
import os
import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from tempfile import gettempdir

from ..arguments.database_url import DatabaseUrl, sqlite_path
from ..errors import ConfigError, RqfastError
from . import cluster_backup as clusters
from . import file_backup as files
from .backup_check import Unchecked
from .backup_folder import temporary_folder
from .backup_formats import copy_backup
from .backup_mark import is_unchanged_backup, mark_as_backup
from .counters import cluster_counters, file_counters, raise_counters
from .disk_sync import sync_to_disk
from .file_backup import Progress
from .schema_admin import with_admin_connection


@dataclass(frozen=True)
class Backup:
    """A checked copy of a database.

    Attributes:
        size: in bytes.
        unchecked: the user's objects that need more than Python's SQLite has.
        left_out: the views that were removed, so that Python can open the restored file.
    """

    path: Path
    tables: list[str]
    size: int
    unchecked: list[Unchecked]
    left_out: list[str] = field(default_factory=list)


def write_backup(where: DatabaseUrl, file: Path, progress: Progress, *, overwrite: bool = False) -> Backup:
    """Write a backup. It gets its name only when it is checked and on the disk, so a failure keeps the previous one.

    Args:
        overwrite: also replace a file that is not an unchanged backup.
    """
    _require_other_file(where, file)
    file = file.resolve()
    if not file.parent.is_dir():
        raise ConfigError(f"the folder {file.parent} does not exist; create it first")
    _require_replaceable(file, overwrite)
    with (
        _needing_space(file.parent, "Free some space there"),
        temporary_folder(file.parent, ".rqfast-backup-") as folder,
    ):
        copy = folder / "partial"
        copy.touch(0o600)
        if where.is_rqlite:
            asyncio.run(with_admin_connection(where, lambda database: clusters.download(database, copy, progress)))
        else:
            files.snapshot(_path(where), copy, progress)
        name = "the download" if where.is_rqlite else "the database"
        tables, unchecked = files.check(copy, name, progress)
        _require_readable(where, name, unchecked)
        backup = Backup(file, tables, copy.stat().st_size, unchecked)
        mark_as_backup(copy)
        _flush(copy, os.O_RDWR)
        # A program may have used the file in the meantime.
        _require_replaceable(file, overwrite)
        with suppress(FileNotFoundError, PermissionError):
            files.copy_access(file, copy)
        copy.replace(file)
    with suppress(OSError):  # Windows and some network file systems cannot flush a folder.
        _flush(file.parent, os.O_RDONLY)
    return backup


@contextmanager
def read_backup(where: DatabaseUrl, file: Path, progress: Progress) -> Iterator[Backup]:
    """Yield a checked, temporary copy of a backup or a queue file, for `restore_backup`, which changes it."""
    _require_other_file(where, file)
    if not where.is_rqlite and file.exists() and is_unchanged_backup(_path(where)) and not is_unchanged_backup(file):
        raise ConfigError(
            f"{_path(where)} is a backup, so it was not replaced; FILE names the backup to read, and --url the "
            "database to replace. To use this name for a database, delete the file first"
        )
    parent = Path(gettempdir())
    with temporary_folder(parent, "rqfast-restore-") as folder:
        copy = folder / "copy"
        with _needing_space(parent, "Free some space there, or set TMPDIR to another folder"):
            copy_backup(file, copy, progress)
            tables, unchecked = files.check(copy, str(file), progress)
        _require_readable(where, str(file), unchecked)
        left_out = [] if where.is_rqlite else files.remove_unreadable_views(copy, unchecked)
        yield Backup(copy, tables, copy.stat().st_size, unchecked, left_out)


def count_tables(where: DatabaseUrl) -> int | None:
    """Return how many tables a restore would replace. None means that the file is too damaged to tell."""
    if where.is_rqlite:
        return len(asyncio.run(with_admin_connection(where, lambda database: database.read([files.SQL["tables"]]))))
    try:
        return len(files.tables(_path(where)))
    except files.Damaged:
        return None


def restore_backup(where: DatabaseUrl, backup: Backup, progress: Progress) -> Path | None:
    """Replace the whole database. If a damaged file had to be renamed, return its new path."""
    if not where.is_rqlite:
        raise_counters(backup.path, file_counters(_path(where)))
        return files.replace(_path(where), backup.path, progress)
    raise_counters(backup.path, asyncio.run(with_admin_connection(where, cluster_counters)))
    asyncio.run(with_admin_connection(where, lambda database: clusters.load(database, backup.path, progress)))
    return None


def _require_replaceable(file: Path, overwrite: bool) -> None:
    if found := files.side_files(file):
        # SQLite would apply an old log to the new file.
        raise ConfigError(f"{file} is in use or was not closed, as {found[0].name} exists; choose another name")
    # An empty file, as from mktemp, has nothing to lose.
    if not overwrite and file.exists() and file.stat().st_size and not is_unchanged_backup(file):
        raise ConfigError(
            f"{file} is not an unchanged backup, so it was not replaced; FILE names the new backup, and --url the "
            "database to copy. To return to a backup, use rqfast restore. To replace this file, pass --overwrite"
        )


def _require_readable(where: DatabaseUrl, name: str, unchecked: list[Unchecked]) -> None:
    unreadable = [one for one in unchecked if one.sql]
    if where.is_rqlite and unreadable:
        asyncio.run(with_admin_connection(where, lambda database: clusters.parse(database, name, unreadable)))


@contextmanager
def _needing_space(folder: Path, advice: str) -> Iterator[None]:
    try:
        yield
    except (OSError, RqfastError) as error:
        cause = error.__cause__ or error
        is_full = getattr(cause, "errno", 0) in (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)
        if not is_full and getattr(cause, "sqlite_errorcode", 0) not in (
            sqlite3.SQLITE_FULL,
            sqlite3.SQLITE_IOERR_WRITE,
        ):
            raise
        raise RqfastError(
            f"cannot write a copy of the database to {folder} ({cause}); nothing was changed. {advice}"
        ) from error


def _path(where: DatabaseUrl) -> Path:
    return Path(sqlite_path(where.url)).resolve()


def _require_other_file(where: DatabaseUrl, file: Path) -> None:
    if str(file) == "-" or (file.exists() and not file.is_file()):
        raise ConfigError(f"a backup must be a regular file such as backup.db, got {file}")
    for ending in () if where.is_rqlite else ("", *files.SIDE_FILES):
        own = Path(f"{_path(where)}{ending}")
        if file.resolve() == own or (file.exists() and own.exists() and file.samefile(own)):
            raise ConfigError(f"{file} belongs to the database itself; name another file")


def _flush(path: Path, flags: int) -> None:
    descriptor = os.open(path, flags)
    try:
        sync_to_disk(descriptor)
    finally:
        os.close(descriptor)
