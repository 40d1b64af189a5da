"""Recognize a backup by its content, and unpack the gzipped backups of rqlite."""

from __future__ import annotations

import gzip
import os
import re
import zlib
from pathlib import Path

from ..errors import SchemaError
from .file_backup import MAGIC, Damaged, Progress, snapshot

GZIP = b"\x1f\x8b"
CHUNK, START = 1 << 20, 100
_SQL_DUMP = re.compile(rb"(\xef\xbb\xbf)?\s*(PRAGMA|BEGIN|CREATE)\s", re.IGNORECASE)


def copy_backup(file: Path, copy: Path, progress: Progress) -> None:
    """Write the database in a backup to a new file."""
    if not file.is_file():
        raise SchemaError(f"there is no file {file}")
    with file.open("rb") as stream:
        start = stream.read(START)
    if start.startswith(GZIP):
        _unpack(file, copy, progress)
    else:
        _require_database(file, start)
        snapshot(file, copy, progress)


def _unpack(file: Path, copy: Path, progress: Progress) -> None:
    with file.open("rb") as packed, gzip.GzipFile(fileobj=packed) as stream, copy.open("wb") as target:
        total = os.fstat(packed.fileno()).st_size
        try:
            chunk = stream.read(START)
            _require_database(file, chunk)
            while chunk:
                target.write(chunk)
                progress("Unpacking", packed.tell(), total)
                # Unlike `read`, this loses no data if an error follows it.
                chunk = stream.read1(CHUNK)
        except EOFError:
            raise Damaged(f"{file} is not a complete gzip file; nothing was changed. Copy it again") from None
        except (gzip.BadGzipFile, zlib.error) as error:
            # rqlite can leave other bytes after a whole stream, whose checksum was right. If pages are missing, the
            # check of the database finds that.
            if not str(error).startswith("Not a gzipped file"):
                raise Damaged(f"{file} is a damaged gzip file ({error}); nothing was changed") from None


def _require_database(file: Path, start: bytes) -> None:
    if _SQL_DUMP.match(start):
        raise SchemaError(
            f"{file} is an SQL dump, but a backup must be a SQLite file; nothing was changed. Make one with "
            "`sqlite3 backup.db < dump.sql`, after unpacking the dump if it is gzipped"
        )
    if not start.startswith(MAGIC):
        found = "has another format or is damaged" if start else "is empty"
        raise Damaged(f"a backup must be a SQLite file, plain or gzipped, but {file} {found}; nothing was changed")
