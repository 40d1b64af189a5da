"""Measure the memory and the open files of this process."""

from __future__ import annotations

import gc
import os
from pathlib import Path


def open_files() -> int:
    """Count open files without garbage collection."""
    folder = Path("/proc/self/fd")
    return len(list(folder.iterdir())) if folder.exists() else 0


def memory() -> int:
    """Return the resident memory in bytes, or 0 if unknown."""
    gc.collect()
    statm = Path("/proc/self/statm")
    return int(statm.read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE") if statm.exists() else 0
