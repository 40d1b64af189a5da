"""Starts rqfast's threads, also while the program exits."""

from __future__ import annotations

import sys
import threading
from contextlib import suppress
from typing import Any

from ..interrupts import raise_interrupt

# These versions start no thread once the main thread has ended, although other threads and exit hooks still run.
# Python 3.12.3 allows it again: https://github.com/python/cpython/issues/113964
REFUSES_AT_EXIT = (3, 12, 0) <= sys.version_info < (3, 12, 3)

# Its first item is the C function that such threads run. Freeing that would crash them.
_runners: list[Any] = []


class NoThread(RuntimeError):
    """The process cannot start another thread."""


def start_thread(thread: threading.Thread) -> None:
    """Start a daemon thread.

    Raises:
        NoThread: the process has too many threads or too little memory, or Python is clearing its modules.
    """
    if sys.is_finalizing():
        # The thread would never run, and Python 3.11 would wait for it forever.
        raise NoThread("no thread can start after the exit hooks; use the queue in an `atexit` hook, not in `__del__`")
    try:
        thread.start()
    except (RuntimeError, MemoryError) as error:
        raise_interrupt(error)
        if not (REFUSES_AT_EXIT and "shutdown" in str(error) and _start_at_exit(thread)):
            raise NoThread(
                f"{str(error) or 'no memory for a new thread'}; raise the limit on threads (pids) or on memory of "
                "this process or its container"
            ) from error


def _start_at_exit(thread: Any) -> bool:
    """Do what `Thread.start` does in CPython 3.12.2, through the C API. Return whether that has worked."""
    with suppress(ImportError):  # Some builds of Python lack ctypes.
        import ctypes

        runner = ctypes.CFUNCTYPE(None, ctypes.py_object)
        starter = ctypes.PYFUNCTYPE(ctypes.c_long, runner, ctypes.py_object)
        start = starter(("PyThread_start_new_thread", ctypes.pythonapi))
        if not _runners:
            _runners.append(runner(lambda one: one._bootstrap()))
        threading._limbo[thread] = thread  # type: ignore[attr-defined]
        if start(_runners[0], thread) != -1:
            thread._started.wait()
            return True
        del threading._limbo[thread]  # type: ignore[attr-defined]
    return False
