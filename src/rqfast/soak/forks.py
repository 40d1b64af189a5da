"""Lets the clients of a soak fork while their queue is open."""

from __future__ import annotations

import logging
import math
import os
import sys
import time
from collections.abc import Callable

from .errors import SoakError

log: logging.Logger = logging.getLogger("rqfast.soak")


class Forks:
    """The children of one client. It has one at a time.

    A child inherits the pipe by which `multiprocessing` sees the end of the client. So the driver also waits for the
    child of a client that it has killed.

    Args:
        every: the seconds between two forks, 0 for none.
    """

    def __init__(self, every: float) -> None:
        self._every = every
        self._next = time.monotonic() + every / 4 if every and hasattr(os, "fork") else math.inf
        self._child = 0

    @property
    def is_due(self) -> bool:
        """Whether it is time for the next child, and the last one has ended."""
        return time.monotonic() >= self._next and self.join(wait=False)

    def start(self, work: Callable[[], object]) -> None:
        """Run `work` in a child, while this process continues."""
        self._next = time.monotonic() + self._every
        if sys.platform != "win32":
            self._child = os.fork()
            if self._child == 0:
                code = 1
                try:
                    work()
                    code = 0
                except Exception:
                    log.exception("a forked child cannot continue")
                finally:
                    os._exit(code)

    def join(self, *, wait: bool = True) -> bool:
        """Return whether the child has ended. Raise SoakError if it failed."""
        if sys.platform != "win32" and self._child:
            pid, status = os.waitpid(self._child, 0 if wait else os.WNOHANG)
            if pid:
                self._child = 0
            if pid and status:
                raise SoakError(f"a forked child ended with exit code {os.waitstatus_to_exitcode(status)}")
        return not self._child
