"""Let one run at a time use a file of `--resume`.

The queue cannot do this alone. Two first runs would name two imports, and each would publish all lines.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from ..common.console import print_error
from ..common.exit_codes import CommandError
from .file_errors import trying_to

if sys.platform == "win32":
    import msvcrt
else:
    import fcntl


@contextmanager
def only_run(progress: Path) -> Iterator[None]:
    """Hold the lock of a progress file. The operating system releases it after a kill.

    Raises:
        CommandError: Another run holds it.
    """
    # Each save replaces the progress file, so the lock needs its own. A user's flock(1) may have the suffix ".lock".
    path = Path(f"{progress}.rqfast-lock")
    with trying_to(f"write the lock file of --resume, {path}"):
        file = path.open("ab")
    with file:
        if not _try_lock(file.fileno(), path):
            raise CommandError(
                f"another import with {progress} is running, so nothing was published now; run the same command "
                "again when it has ended"
            )
        try:
            yield
        finally:
            if sys.platform == "win32":
                file.close()  # Windows deletes only a file that no process has open.
            with suppress(OSError):
                path.unlink()


def _try_lock(descriptor: int, path: Path) -> bool:
    try:
        if sys.platform == "win32":
            msvcrt.locking(descriptor, msvcrt.LK_NBLCK, 1)
        else:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            # A run that was ending may have deleted the file since it was opened.
            return os.path.samestat(os.fstat(descriptor), path.stat())
    except BlockingIOError, PermissionError, FileNotFoundError:
        return False
    except OSError as error:
        if not error.errno:
            return False  # Wine sets no error number for a lock that is held.
        print_error(f"cannot lock {path} ({error.strerror}); make sure that only one import uses it at a time")
    return True
