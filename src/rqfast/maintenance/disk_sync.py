"""Make a file or a folder survive a power cut."""

from __future__ import annotations

import errno
import os
import sys

if sys.platform != "win32":
    import fcntl


def sync_to_disk(descriptor: int) -> None:
    """Do what `os.fsync` does. On macOS also flush the drive's cache, where that call leaves the data."""
    if sys.platform != "win32" and (full_sync := getattr(fcntl, "F_FULLFSYNC", None)) is not None:
        try:
            fcntl.fcntl(descriptor, full_sync)
            return
        except OSError as error:
            # Some file systems lack it, such as those of network drives.
            if error.errno not in (errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY, errno.EINVAL):
                raise
    os.fsync(descriptor)
