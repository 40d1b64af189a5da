"""Copy, check and replace whole SQLite files, also while other programs use them."""

from __future__ import annotations

import os
import secrets
import sqlite3
import sys
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TypeAlias

from ..backends.sqlite.permissions import explain_permissions
from ..backends.sqlite.unwrapped import unwrapped
from ..backends.sqlite.write_lock import WriteLock
from ..errors import RqfastError, SchemaError, Unavailable
from .backup_check import SQL as SQL
from .backup_check import UNREADABLE, Unchecked, find_damage, remove_object

# Takes the name of a stage, the bytes that are done, and their total if it is known.
Progress: TypeAlias = Callable[[str, int, int | None], None]

# The endings of the files that SQLite keeps next to a database.
SIDE_FILES = ("-wal", "-shm", "-journal")
# How a database begins, and the bytes of its header.
MAGIC, HEADER = b"SQLite format 3\0", 100
# The position of the four bytes with the version of the SQLite that last wrote to the file.
WRITER = 96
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
        db = sqlite3.connect(f"{uri}?{mode}", uri=True, timeout=BUSY_TIMEOUT, isolation_level=None)
        db = unwrapped(db)
        with closing(db):
            # Apple's SQLite starts in this mode, where `PRAGMA writable_schema` does nothing.
            db.setconfig(sqlite3.SQLITE_DBCONFIG_DEFENSIVE, False)
            # Even a connection that only reads can run a checkpoint when it closes.
            db.execute("PRAGMA fullfsync=ON")
            _skip_unreadable_objects(db)
            yield db
    except UnicodeDecodeError as error:
        # SQLite quotes the damaged text in its error.
        raise Damaged(f"{name} has a damaged schema; nothing was changed") from error
    except sqlite3.Error as error:
        code = getattr(error, "sqlite_errorcode", 0) & 0xFF
        if code == sqlite3.SQLITE_INTERRUPT:
            raise KeyboardInterrupt from None
        kinds = {sqlite3.SQLITE_CORRUPT: Damaged, sqlite3.SQLITE_NOTADB: Damaged, sqlite3.SQLITE_BUSY: Unavailable}
        advice = explain_permissions(str(path), code)
        text = f"{name}: {error}; nothing was changed" + (f"; {advice}" if advice else "")
        raise kinds.get(code, RqfastError)(text) from error


def _skip_unreadable_objects(db: sqlite3.Connection) -> None:
    """Let SQLite use a database although it cannot read some of its SQL. `check` decides whether that is damage."""
    try:
        db.execute(SQL["tables"]).fetchall()
    except sqlite3.DatabaseError as error:
        if not str(error).startswith(UNREADABLE):
            raise
        db.execute("PRAGMA writable_schema=ON")


def tables(path: Path) -> list[str]:
    """Return the names of all tables. A missing file has none."""
    if not path.exists():
        return []
    with opened(path) as db:
        return [name for (name,) in db.execute(SQL["tables"])]


def side_files(path: Path) -> list[Path]:
    """Return the files that SQLite has next to a database. It is then in use, or was not closed."""
    return [Path(f"{path}{ending}") for ending in SIDE_FILES if os.path.exists(f"{path}{ending}")]


def snapshot(source: Path, copy: Path, progress: Progress) -> None:
    """Copy one state of a database into a new file, without blocking its writers."""
    if not source.is_file():
        raise SchemaError(f"there is no file {source}")
    source = source.resolve()
    is_idle = not side_files(source)
    # On read-only storage, SQLite cannot create the side files that it needs to read a database in WAL mode.
    mode = "immutable=1" if is_idle and not os.access(source.parent, os.W_OK) else "mode=rw"
    writer = _writer(source)
    with (
        opened(copy, "mode=rwc") as target,
        opened(source, mode, name=f"cannot copy {source}") as db,
    ):
        # Without a transaction, each write of another program would restart the copy.
        db.execute("BEGIN")
        db.execute(SQL["tables"]).fetchall()
        if is_idle:
            _require_whole_pages(db, source, str(source))
        _copy_pages(db, target, "Copying", progress)
    _set_writer(copy, writer)


def check(copy: Path, name: str, progress: Progress) -> tuple[list[str], list[Unchecked]]:
    """Check a copy that no other program uses, and make it a single file.

    Return its tables, and the objects that could not be checked.
    """
    progress("Checking", copy.stat().st_size, None)
    writer = _writer(copy)
    with opened(copy, name=name) as db:
        _require_whole_pages(db, copy, name)
        db.execute("PRAGMA journal_mode=DELETE").fetchall()
    _set_writer(copy, writer)
    with opened(copy, name=name) as db:
        # Python notices Ctrl-C only when it runs some code.
        db.set_progress_handler(lambda: 0, 100_000)
        major, minor, patch = sqlite3.sqlite_version_info
        damage, unchecked = find_damage(db, copy, is_newer=writer > major * 1_000_000 + minor * 1000 + patch)
    if damage:
        raise Damaged(f"{name} is damaged ({damage}); nothing was changed")
    if found := tables(copy):
        return found, unchecked
    raise SchemaError(f"{name} has no tables; nothing was changed")


def _writer(path: Path) -> int:
    """Return the version of the SQLite that last wrote to a file, such as 3050004."""
    with path.open("rb") as stream:
        stream.seek(WRITER)
        return int.from_bytes(stream.read(4))


def _set_writer(copy: Path, writer: int) -> None:
    """Keep the version of the original in its copy, because a later check needs it."""
    if _writer(copy) not in (0, writer):
        with copy.open("r+b") as stream:
            stream.seek(WRITER)
            stream.write(writer.to_bytes(4))


def remove_unreadable_views(copy: Path, unchecked: list[Unchecked]) -> list[str]:
    """Make a copy usable as a queue file, and return the views that had to go. Refuse to remove anything else."""
    unreadable = [one for one in unchecked if one.sql]
    if others := [str(one) for one in unreadable if one.kind != "view"]:
        raise SchemaError(
            f"Python's SQLite {sqlite3.sqlite_version} could not open the restored file, because it cannot read "
            f"{', '.join(others)}; nothing was changed. Restore into a cluster, or use a Python with a newer SQLite"
        )
    with opened(copy) as db:
        for view in unreadable:
            remove_object(db, view.name)
    return [view.name for view in unreadable]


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
        # A database in WAL mode cannot change its page size.
        if _page_size(db) != _page_size(source) and db.execute("PRAGMA journal_mode").fetchall() == [("wal",)]:
            source.execute(f"PRAGMA page_size={_page_size(db)}")
            try:
                source.execute("VACUUM")
            except sqlite3.OperationalError as error:
                if error.sqlite_errorcode & 0xFF != sqlite3.SQLITE_ERROR:
                    raise
                raise SchemaError(
                    f"the backup cannot be converted to the page size of {target} ({error}); nothing was changed. "
                    "Restore into a new file"
                ) from error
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
