"""Databases that released versions have written."""

from __future__ import annotations

import gzip
from pathlib import Path

from rqfast.sql.objects import Version

RELEASED = (Version(1), Version(2), Version(3), Version(4), *(Version(4, n) for n in (1, 5, 6, 7, 8, 9, 10)))


def unpack(version: Version | int, folder: Path) -> Path:
    """Return a copy of the database whose tables have this version."""
    path = folder / "stored.db"
    path.write_bytes(gzip.decompress(Path(__file__).with_name(f"version-{version}.db.gz").read_bytes()))
    return path
