"""Finishes the calls in the background before a child of `multiprocessing` ends. It can end without `atexit`."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING
from weakref import WeakSet

if TYPE_CHECKING:
    from .publish_soon import ThreadOutgoing

# By process, because a child inherits those of its parent.
_open: dict[int, WeakSet[ThreadOutgoing]] = {}


def finish_before_exit(outgoing: ThreadOutgoing) -> None:
    """If this process is a child of `multiprocessing`, wait for these calls when its function has returned."""
    if "multiprocessing.util" not in sys.modules:
        return
    from multiprocessing import parent_process, util

    if parent_process() is not None:
        found: WeakSet[ThreadOutgoing] = WeakSet()
        if _open.setdefault(os.getpid(), found) is found:
            util.Finalize(None, _finish, (found,), exitpriority=0)
        _open[os.getpid()].add(outgoing)


def _finish(found: WeakSet[ThreadOutgoing]) -> None:
    # The queues stay open, because other threads of the child may still use them.
    for outgoing in list(found):
        outgoing.run(outgoing.finish())
        outgoing.log_unreported()
