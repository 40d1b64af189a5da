"""Finds the files of a database that this process may not use, because SQLite's errors do not name them.

Nothing here opens a file. Closing any descriptor of the database or its `-shm` would end SQLite's locks on it.
"""

from __future__ import annotations

import os
import shlex
import sqlite3
import stat
import sys
from collections.abc import Callable, Sequence

from ...interrupts import raise_interrupt

if sys.platform != "win32":
    import grp
    import pwd


def may_access(path: str, mode: int) -> bool:
    """Check the rights of the effective user, if the system supports it."""
    return os.access(path, mode, effective_ids=os.access in os.supports_effective_ids)


def explain_permissions(path: str, code: int) -> str | None:
    """Return which files cause this error code of SQLite, and how to fix them. Return None if their rights are fine."""
    if code & 0xFF not in (sqlite3.SQLITE_READONLY, sqlite3.SQLITE_CANTOPEN) or path == ":memory:":
        return None
    real = os.path.realpath(path)
    folder, needed = os.path.dirname(real), [real, f"{real}-wal", f"{real}-shm"]
    files = [name for name in (*needed, f"{real}-journal") if os.path.isfile(name)]
    refused = [name for name in files if not may_access(name, os.R_OK | os.W_OK)]
    # SQLite needs the folder only to create a file.
    if not set(needed) <= set(files) and os.path.isdir(folder) and not may_access(folder, os.W_OK | os.X_OK):
        refused.append(folder)
    try:
        return _advice(refused, folder, files) if refused else None
    except OSError as error:  # The last connection has just removed the log.
        raise_interrupt(error)
        return None


def _advice(refused: Sequence[str], folder: str, files: Sequence[str]) -> str:
    found = {name: os.stat(name) for name in refused}
    names = " and ".join(
        (f"the folder {name}" if name == folder else os.path.basename(name)) + _owner(status)
        for name, status in found.items()
    )
    text = f"{names} must be readable and writable for this user"
    if sys.platform != "win32":
        text += f" ({_name(pwd.getpwuid, os.geteuid())})"
        if any(status.st_uid != os.geteuid() for status in found.values()):
            paths = shlex.join([folder, *files])
            text += (
                f"; to share the queue and its whole folder with a group, run as root `chgrp GROUP {paths} && "
                f"chmod g+rwX {paths} && chmod g+s {shlex.quote(folder)}`"
            )
    if any(name.endswith(("-wal", "-shm", "-journal")) for name in refused):
        text += "; do not delete any of these files, or messages can be lost"
    return text


def _owner(status: os.stat_result) -> str:
    text = ""
    if sys.platform != "win32":
        user, group = _name(pwd.getpwuid, status.st_uid), _name(grp.getgrgid, status.st_gid)
        text = f" (owner {user}, group {group}, mode {stat.S_IMODE(status.st_mode):03o})"
    return text


def _name(look_up: Callable[[int], Sequence[object]], number: int) -> str:
    try:
        return str(look_up(number)[0])
    except KeyError as error:  # Containers often run with a user that has no name.
        raise_interrupt(error)
        return str(number)
