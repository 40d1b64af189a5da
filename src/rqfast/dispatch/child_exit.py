"""Finishes the calls in the background before a child of `multiprocessing` ends. It can end without `atexit`."""

from __future__ import annotations

import logging
import os
import sys
from weakref import WeakSet

from ..errors import RqfastError
from .in_flight_limit import ThreadBacklog

log: logging.Logger = logging.getLogger("rqfast")

# By process, because a child inherits those of its parent.
_backlogs: dict[int, WeakSet[ThreadBacklog]] = {}


def finish_before_exit(backlog: ThreadBacklog) -> None:
    """If this process is a child of `multiprocessing`, wait for these calls when its function has returned."""
    if "multiprocessing.util" not in sys.modules:
        return
    from multiprocessing import parent_process, util

    if parent_process() is not None:
        backlogs: WeakSet[ThreadBacklog] = WeakSet()
        if _backlogs.setdefault(os.getpid(), backlogs) is backlogs:
            util.Finalize(None, _finish, (backlogs,), exitpriority=0)
        _backlogs[os.getpid()].add(backlog)


def _finish(backlogs: WeakSet[ThreadBacklog]) -> None:
    # The queues stay open, because other threads of the child may still use them.
    for backlog in list(backlogs):
        backlog.wait()
        try:
            backlog.raise_failed()
        except RqfastError as error:
            log.error("a call in the background failed before this process ended: %s", error)
