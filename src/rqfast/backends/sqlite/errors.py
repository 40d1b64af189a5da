"""Translates SQLite errors and adds advice."""

from __future__ import annotations

import os
import sqlite3

from ...errors import DiskError, OutcomeUnknown, RqfastError, SchemaError, StatementError, is_users_statement
from ...interrupts import raise_interrupt
from .permissions import explain_permissions, may_access

_SCHEMA = ("no such", "there is no", "table ", "duplicate column")
_ADVICE = {
    sqlite3.SQLITE_FULL: "free some disk space, then try again",
    sqlite3.SQLITE_IOERR: "check the disk (space, quota, hardware), then try again",
    sqlite3.SQLITE_READONLY: "the file, its -wal and -shm, and its folder must be writable for this user",
    sqlite3.SQLITE_CANTOPEN: "it must be a file, in a folder that is there and writable for this user",
    sqlite3.SQLITE_CORRUPT: "the file is damaged; stop all programs that use it, and restore it from a backup",
    sqlite3.SQLITE_NOTADB: "this is not a SQLite database, or it is damaged; check the path",
}
_MAKE_ROOM = "let workers finish messages, purge them, drop dead letters, end the history, or free some disk space"


class NoRoom(sqlite3.OperationalError):
    """A transaction would take room that must stay free, and must be rolled back."""

    def __init__(self, reserve: int) -> None:
        super().__init__(f"the disk is full, except for {reserve / 1e6:,.1f} MB that are kept for finishing messages")
        self.sqlite_errorcode = sqlite3.SQLITE_FULL


def disk_full() -> sqlite3.Error:
    """Return the error that SQLite raises for a full disk."""
    error = sqlite3.OperationalError("database or disk is full")
    error.sqlite_errorcode = sqlite3.SQLITE_FULL
    return error


def is_full(error: sqlite3.Error) -> bool:
    # The index of the log is a file too, and grows with it.
    return getattr(error, "sqlite_errorcode", None) in (sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR_SHMSIZE)


def translate_error(error: sqlite3.Error, path: str, doing: str) -> RqfastError:
    """Return the error for the caller. `doing` is the name of the failed statement."""
    text = str(error)
    code = getattr(error, "sqlite_errorcode", None) or 0
    if doing == "commit" and code == sqlite3.SQLITE_IOERR_FSYNC:
        # The log has the whole transaction. If it survives a crash, the transaction is applied.
        return OutcomeUnknown(
            f"{path}: {text}; the commit could not be synced, but it may take effect after a crash; "
            f"{_ADVICE[sqlite3.SQLITE_IOERR]} with the same dedup_id"
        )
    if text.startswith(_SCHEMA) and not is_users_statement(doing):
        return SchemaError(f"{path}: {text}; nothing was applied; run `rqfast schema check`")
    if isinstance(error, NoRoom):
        message = f"{path}: {text}; nothing was applied; {_MAKE_ROOM}"
    else:
        advice = explain_permissions(path, code) or _ADVICE.get(code & 0xFF)
        message = f"{path}: {text} ({doing}); nothing was applied" + (f"; {advice}" if advice else "")
    if code & 0xFF not in (sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR):
        return StatementError(message, text, doing)
    translated = DiskError(message, text, doing)
    translated.is_full, translated.is_refusal = is_full(error), isinstance(error, NoRoom)
    return translated


def check_writable(path: str, *side_files: str) -> None:
    """Raise StatementError if the file or one of `side_files` exists, but cannot be written.

    SQLite would open it and create a read-only log, which stays read-only when the file is writable again.
    """
    if any(os.path.isfile(name) and not may_access(name, os.W_OK) for name in (path, *side_files)):
        text, code = "attempt to write a readonly database", sqlite3.SQLITE_READONLY
        advice = explain_permissions(path, code) or _ADVICE[code]
        raise StatementError(f"{path}: {text}; nothing was applied; {advice}", text, "open")


def is_busy(error: sqlite3.Error) -> bool:
    code = getattr(error, "sqlite_errorcode", None)
    return code is not None and code & 0xFF in (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED)


def is_missing(path: str) -> bool:
    """Return True if the file does not exist, and False if it is inaccessible."""
    try:
        os.stat(path)
    except FileNotFoundError, NotADirectoryError:
        return True
    except OSError as error:
        raise_interrupt(error)
        return False
    return False
