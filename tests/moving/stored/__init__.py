"""Databases that released versions have written."""

import gzip
from pathlib import Path
from typing import NamedTuple


class Version(NamedTuple):
    number: int
    revision: int = 0
    suffix: str = ""

    def __str__(self):
        return (f"{self.number}.{self.revision}" if self.revision else str(self.number)) + self.suffix


# The release 0.5.0 wrote this one. Its default queue never was that of the pure-Python transport.
OF_0_5 = Version(4, 10, "-0.5.0")
RELEASED = (Version(1), Version(2), Version(3), Version(4), *(Version(4, n) for n in (1, 5, 6, 7, 8, 9, 10)), OF_0_5)


def unpack(version: Version | int, folder: Path) -> Path:
    """Return a copy of the database whose tables have this version."""
    path = folder / "stored.db"
    path.write_bytes(gzip.decompress(Path(__file__).with_name(f"version-{version}.db.gz").read_bytes()))
    return path
