"""Errors of the files that the command uses. Each names its file and the remedy."""

from __future__ import annotations

import errno
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from ...errors import RqfastError
from ..common.exit_codes import CommandError

TEMPORARY = "write a temporary file in the folder of TMPDIR"
REMEDIES = {
    errno.ENOSPC: "free space on its volume",
    errno.EDQUOT: "free space or raise the quota on its volume",
    errno.EFBIG: "raise the limit on the size of files (ulimit -f)",
    errno.EROFS: "make its volume writable",
    errno.EACCES: "check the permissions of the file and its folder",
    errno.EPERM: "check the permissions of the file and its folder",
    errno.ENOENT: "check that its folder exists",
    errno.ENOTDIR: "check that its folder exists",
    errno.EISDIR: "name a file instead of a folder",
}


class FileError(RqfastError):
    """A file that cannot be read or written. `advice` goes before how to continue."""

    def __init__(self, action: str, error: OSError) -> None:
        super().__init__(f"cannot {action}: {error.strerror or error}")
        self.advice = f"{REMEDIES.get(error.errno or 0, 'check the file and its volume')}, then "


@contextmanager
def trying_to(action: str) -> Iterator[None]:
    """Turn an error of the operating system into a `FileError` that says "cannot" and this action."""
    try:
        yield
    except RqfastError:
        raise  # Some errors of the database are also an OSError.
    except OSError as error:
        raise FileError(action, error) from error


@contextmanager
def reporting(outcome: str) -> Iterator[None]:
    """Flush stdout after the block. If it takes no text, raise an error with the outcome of the command."""
    try:
        yield
        sys.stdout.flush()
    except OSError as error:
        if error.errno in (errno.EPIPE, errno.EINVAL):
            raise  # A closed pipe has its own exit code. Windows reports it as an invalid argument.
        # Python would try to write the text again at its exit.
        with suppress(OSError), open(os.devnull, "wb") as nowhere:
            os.dup2(nowhere.fileno(), sys.stdout.fileno())
        raise CommandError(f"cannot write the result to stdout: {error.strerror}; {outcome}") from error
