"""The thread that runs the transactions of an event loop."""

from __future__ import annotations

import os
import threading
import weakref
from collections.abc import Callable
from concurrent.futures import Executor, Future
from functools import partial
from queue import SimpleQueue
from typing import Any, ParamSpec, TypeAlias, TypeVar

P = ParamSpec("P")
R = TypeVar("R")
Task: TypeAlias = tuple[Future[Any], Callable[[], Any]]


class WriteThread(Executor):
    """A single thread that writes to a SQLite file. It starts with its first work.

    Unlike a `ThreadPoolExecutor`, it still works when the interpreter exits, because open queues are closed then.
    """

    def __init__(self) -> None:
        self._reset()

    def _reset(self) -> None:
        self._pid = os.getpid()
        self._work: SimpleQueue[Task | None] = SimpleQueue()
        self._starting = threading.Lock()
        self._thread: threading.Thread | None = None
        # The thread does not refer to this object, and ends with it.
        weakref.finalize(self, self._work.put, None).atexit = False

    def submit(self, fn: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> Future[R]:
        """See `Executor.submit`."""
        if self._pid != os.getpid():
            # The thread and its work stay with the parent.
            self._reset()
        future: Future[R] = Future()
        self._work.put((future, partial(fn, *args, **kwargs)))
        with self._starting:
            if self._thread is None:
                self._thread = threading.Thread(target=_run, args=(self._work,), name="rqfast-sqlite", daemon=True)
                self._thread.start()
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """End the thread after its last work."""
        self._work.put(None)
        if wait and self._thread is not None:
            self._thread.join()


def _run(tasks: SimpleQueue[Task | None]) -> None:
    while (task := tasks.get()) is not None:
        future, work = task
        if future.set_running_or_notify_cancel():
            try:
                future.set_result(work())
            except BaseException as error:
                future.set_exception(error)
        # Free what the task refers to while this thread waits.
        del task, future, work
