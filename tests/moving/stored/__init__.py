"""Databases that released versions have written."""

from __future__ import annotations

import gzip
from pathlib import Path


def unpack(version: int, folder: Path) -> Path:
    """Return a copy of the database whose tables have this version."""
    path = folder / "stored.db"
    path.write_bytes(gzip.decompress(Path(__file__).with_name(f"version-{version}.db.gz").read_bytes()))
    return path
