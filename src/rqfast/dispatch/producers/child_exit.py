"""Finishes the calls in the background before a child of `multiprocessing` ends. It can end without `atexit`."""

from __future__ import annotations

import os
import sys
from typing import Protocol
from weakref import WeakSet


class Producer(Protocol):
    """Something with calls in the background."""

    def finish_in_child(self) -> None:
        """Wait for them, and log those that have failed."""


# By process, because a child inherits those of its parent.
_open: dict[int, WeakSet[Producer]] = {}


def finish_before_exit(producer: Producer) -> None:
    """If this process is a child of `multiprocessing`, wait for these calls when its function has returned."""
    if "multiprocessing.util" not in sys.modules:
        return
    from multiprocessing import parent_process, util

    if parent_process() is not None:
        found: WeakSet[Producer] = WeakSet()
        if _open.setdefault(os.getpid(), found) is found:
            util.Finalize(None, _finish, (found,), exitpriority=0)
        _open[os.getpid()].add(producer)


def _finish(found: WeakSet[Producer]) -> None:
    # The queues stay open, because other threads of the child may still use them.
    for producer in list(found):
        producer.finish_in_child()
