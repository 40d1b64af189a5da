"""Copy, check and replace whole SQLite files, also while other programs use them."""

from __future__ import annotations

import os
import secrets
import sqlite3
import sys
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import TypeAlias

from ...errors import RqfastError, SchemaError, Unavailable
from ...sql import read_statements
from .connection_class import CONNECTION
from .write_lock import WriteLock

# Takes the name of a stage, the bytes that are done, and their total if it is known.
Progress: TypeAlias = Callable[[str, int, int | None], None]

SQL: dict[str, str] = read_statements("backup.sql")[0]
# The endings of the files that SQLite keeps next to a database.
SIDE_FILES = ("-wal", "-shm", "-journal")
# How a database begins, the position of its write version, and the value that this has in WAL mode.
MAGIC, WRITE_VERSION, WAL = b"SQLite format 3\0", 18, b"\2"
BUSY_TIMEOUT = 10.0
PAGES_PER_STEP = 1024


class Damaged(SchemaError):
    """A file that is not a whole SQLite database."""


@contextmanager
def opened(path: Path, mode: str = "mode=rw", *, name: str | None = None) -> Iterator[sqlite3.Connection]:
    """Open a database, and translate the errors of the block. `name` replaces the path in their texts."""
    name = name or str(path)
    # SQLite refuses a URI with a host, so a Windows share must become part of the path.
    uri = path.resolve().as_uri()
    uri = uri if uri.startswith("file:///") else uri.replace("//", "////", 1)
    try:
        db = sqlite3.connect(f"{uri}?{mode}", uri=True, timeout=BUSY_TIMEOUT, isolation_level=None, factory=CONNECTION)
        with closing(db):
            yield db
    except sqlite3.Error as error:
        code = getattr(error, "sqlite_errorcode", 0) & 0xFF
        if code == sqlite3.SQLITE_INTERRUPT:
            raise KeyboardInterrupt from None
        kinds = {sqlite3.SQLITE_CORRUPT: Damaged, sqlite3.SQLITE_NOTADB: Damaged, sqlite3.SQLITE_BUSY: Unavailable}
        raise kinds.get(code, RqfastError)(f"{name}: {error}; nothing was changed") from error


def tables(path: Path) -> list[str]:
    """Return the names of all tables. A missing file has none."""
    if not path.exists():
        return []
    with opened(path) as db:
        return [name for (name,) in db.execute(SQL["tables"])]


def is_other_queue_file(file: Path, copy: Path) -> bool:
    """Return whether a closed file was used as a queue, and is not the database that `copy` comes from."""
    try:
        with file.open("rb") as stream:
            header = stream.read(WRITE_VERSION + 1)
    except FileNotFoundError:
        return False
    # A queue puts its file into WAL mode, and a backup is never in it.
    is_wal = header.startswith(MAGIC) and header[WRITE_VERSION:] == WAL
    return is_wal and _identity(file) != _identity(copy)


def _identity(path: Path) -> str | None:
    """Return the random id of a closed database. Old and damaged ones have none."""
    with suppress(RqfastError), opened(path, "immutable=1") as db:
        return next((str(identity) for (identity,) in db.execute(SQL["identity"])), None)
    return None


def snapshot(source: Path, copy: Path, progress: Progress) -> None:
    """Copy one state of a database into a new file, without blocking its writers."""
    if not source.is_file():
        raise SchemaError(f"there is no file {source}")
    source = source.resolve()
    is_idle = not any(os.path.exists(f"{source}{ending}") for ending in SIDE_FILES)
    # On read-only storage, SQLite cannot create the side files that it needs to read a database in WAL mode.
    mode = "immutable=1" if is_idle and not os.access(source.parent, os.W_OK) else "mode=rw"
    with opened(copy, "mode=rwc") as target, opened(source, mode, name=f"cannot copy {source}") as db:
        # Without a transaction, each write of another program would restart the copy.
        db.execute("BEGIN")
        db.execute(SQL["tables"]).fetchall()
        if is_idle:
            _require_whole_pages(db, source, str(source))
        _copy_pages(db, target, "Copying", progress)


def check(copy: Path, name: str, progress: Progress) -> list[str]:
    """Check a copy that no other program uses, and make it a single file. Return its tables."""
    progress("Checking", copy.stat().st_size, None)
    with opened(copy, name=name) as db:
        _require_whole_pages(db, copy, name)
        db.execute("PRAGMA journal_mode=DELETE").fetchall()
    with opened(copy, "mode=ro", name=name) as db:
        # Python notices Ctrl-C only when it runs some code.
        db.set_progress_handler(lambda: 0, 100_000)
        try:
            [result] = db.execute("PRAGMA integrity_check(1)").fetchone()
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode & 0xFF != sqlite3.SQLITE_ERROR:
                raise
            # An index of the user needs a function that only their program has.
            [result] = db.execute("PRAGMA quick_check(1)").fetchone()
    if result != "ok":
        raise Damaged(f"{name} is damaged ({result}); nothing was changed")
    if found := tables(copy):
        return found
    raise SchemaError(f"{name} has no tables; nothing was changed")


def replace(target: Path, copy: Path, progress: Progress) -> Path | None:
    """Replace a database. If SQLite cannot write to it because of damage, rename it first and return its new path."""
    try:
        _overwrite(target, copy, progress)
        return None
    except Damaged:
        kept = Path(f"{target}.damaged-{secrets.token_hex(4)}")
    for ending in ("", *SIDE_FILES):
        if os.path.exists(f"{target}{ending}"):
            os.rename(f"{target}{ending}", f"{kept}{ending}")
    try:
        target.touch(0o600)
        copy_access(kept, target)
        _overwrite(target, copy, progress)
    except (RqfastError, OSError) as error:
        raise RqfastError(f"the damaged file was renamed to {kept}, and then the restore failed: {error}") from error
    return kept


def copy_access(old: Path, new: Path) -> None:
    """Let those who could use a file also use its replacement."""
    state = old.stat()
    if sys.platform != "win32" and os.geteuid() == 0:
        os.chown(new, state.st_uid, state.st_gid)
    new.chmod(state.st_mode & 0o777)


def _overwrite(target: Path, copy: Path, progress: Progress) -> None:
    """Write all pages in one transaction. With a rename, programs would continue to write to the old file."""
    with opened(copy) as source, opened(target, "mode=rwc") as db:
        db.execute("PRAGMA synchronous=FULL")
        db.execute(SQL["tables"]).fetchall()
        if _page_size(db) != _page_size(source):
            # A database in WAL mode cannot change its page size.
            source.execute(f"PRAGMA page_size={_page_size(db)}")
            source.execute("VACUUM")
        with closing(WriteLock(str(target))) as lock:
            lock.acquire(BUSY_TIMEOUT)
            try:
                _copy_pages(source, db, "Restoring", progress)
            finally:
                lock.release()


def _copy_pages(source: sqlite3.Connection, target: sqlite3.Connection, stage: str, progress: Progress) -> None:
    size = _page_size(source)

    def report(status: int, left: int, total: int) -> None:
        # Python would try again forever.
        if status & 0xFF in (sqlite3.SQLITE_BUSY, sqlite3.SQLITE_LOCKED):
            raise Unavailable(f"another program locked the database for {BUSY_TIMEOUT:g} s; nothing was changed")
        progress(stage, (total - left) * size, total * size)

    source.backup(target, pages=PAGES_PER_STEP, progress=report)


def _page_size(db: sqlite3.Connection) -> int:
    return int(db.execute("PRAGMA page_size").fetchone()[0])


def _require_whole_pages(db: sqlite3.Connection, path: Path, name: str) -> None:
    """Refuse a file that ends inside its last page. SQLite would fill the rest with zeros."""
    if path.stat().st_size % _page_size(db):
        raise Damaged(f"{name} is not a complete SQLite file; nothing was changed")
