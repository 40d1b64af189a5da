"""Temporary folders for copies of a database. Each command removes those that killed commands left behind."""

from __future__ import annotations

import re
import secrets
import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path

from ..errors import RqfastError

ATTEMPTS = 3


@contextmanager
def temporary_folder(parent: Path, prefix: str) -> Iterator[Path]:
    """Yield a new, private folder. It is locked, so that other commands leave it alone while this process lives."""
    for old in parent.glob(f"{prefix}*"):
        if re.fullmatch("[0-9a-f]{32}", old.name.removeprefix(prefix)) and not old.is_symlink():
            # The folder is in use, or belongs to another user.
            with suppress(sqlite3.Error):
                _remove(old, _lock(old))
    folder, lock = _create(parent, prefix)
    try:
        yield folder
    finally:
        _remove(folder, lock)


def _create(parent: Path, prefix: str) -> tuple[Path, sqlite3.Connection]:
    # Until a new folder is locked, another command can take it for an old one.
    problem = "another program removed it"
    for _ in range(ATTEMPTS):
        folder = parent / f"{prefix}{secrets.token_hex(16)}"
        folder.mkdir(0o700)
        try:
            lock = _lock(folder)
        except sqlite3.Error as error:
            problem = str(error)
        else:
            if (folder / "lock").exists():
                return folder, lock
            lock.close()
        shutil.rmtree(folder, ignore_errors=True)
    raise RqfastError(f"cannot use a temporary folder in {parent} ({problem}); nothing was changed")


def _lock(folder: Path) -> sqlite3.Connection:
    """Lock an empty database. That works on all systems, and ends with the process."""
    lock = sqlite3.connect(folder / "lock", timeout=0, isolation_level=None)
    try:
        lock.execute("PRAGMA journal_mode=OFF").fetchall()
        lock.execute("BEGIN EXCLUSIVE")
    except BaseException:
        lock.close()
        raise
    return lock


def _remove(folder: Path, lock: sqlite3.Connection) -> None:
    with closing(lock):
        shutil.rmtree(folder, ignore_errors=True)
    # Windows cannot delete the lock while it is open.
    shutil.rmtree(folder, ignore_errors=True)
