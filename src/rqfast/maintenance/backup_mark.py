"""Mark a file as a backup, so that a later command can tell whether it still is an unchanged one.

The mark is a checksum of the file, stored as the change counter in its header. SQLite accepts any number there, so a
backup needs no table of ours, and keeps the user's `application_id` and `user_version`. Any write ends the mark.
"""

from __future__ import annotations

import zlib
from pathlib import Path
from typing import BinaryIO

from .file_backup import HEADER, MAGIC, side_files

CHUNK = 1 << 20
# The change counter, and its copy. SQLite trusts the number of pages in the header only if the two are equal
# (https://www.sqlite.org/fileformat2.html#the_database_header).
COUNTER, COUNTER_COPY = slice(24, 28), slice(92, 96)
# The write version and the read version, and their values outside WAL mode.
VERSIONS, WITHOUT_WAL = slice(18, 20), b"\1\1"


def mark_as_backup(copy: Path) -> None:
    """Mark a closed database that is not in WAL mode."""
    with copy.open("r+b") as stream:
        header = _marked_header(stream.read(HEADER), stream)
        stream.seek(0)
        stream.write(header)


def is_unchanged_backup(file: Path) -> bool:
    """Return whether `rqfast backup` has written this file, or the file of which it is an exact copy."""
    if not file.is_file() or side_files(file):
        return False
    with file.open("rb") as stream:
        header = stream.read(HEADER)
        # The test of the versions avoids reading a whole queue.
        return header.startswith(MAGIC) and header[VERSIONS] == WITHOUT_WAL and header == _marked_header(header, stream)


def _marked_header(header: bytes, rest: BinaryIO) -> bytes:
    marked = bytearray(header)
    marked[COUNTER] = marked[COUNTER_COPY] = bytes(4)
    checksum = zlib.crc32(marked)
    while chunk := rest.read(CHUNK):
        checksum = zlib.crc32(chunk, checksum)
    marked[COUNTER] = marked[COUNTER_COPY] = checksum.to_bytes(4)
    return bytes(marked)
