"""Starts rqfast's threads, also while the program exits."""

from __future__ import annotations

import sys
import threading

from ..interrupts import raise_interrupt


class NoThread(RuntimeError):
    """The process cannot start another thread."""


def start_thread(thread: threading.Thread) -> None:
    """Start a daemon thread.

    Raises:
        NoThread: the process has too many threads or too little memory, or Python is clearing its modules.
    """
    if sys.is_finalizing():
        # Python's own error would get the advice about limits below.
        raise NoThread("no thread can start after the exit hooks; use the queue in an `atexit` hook, not in `__del__`")
    try:
        thread.start()
    except (RuntimeError, MemoryError) as error:
        raise_interrupt(error)
        raise NoThread(
            f"{str(error) or 'no memory for a new thread'}; raise the limit on threads (pids) or on memory of "
            "this process or its container"
        ) from error
