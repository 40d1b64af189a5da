"""The threads that run the transactions and reads of an event loop."""

from __future__ import annotations

import math
import os
import threading
import time
import weakref
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, Future
from contextlib import contextmanager
from functools import partial
from queue import Empty, SimpleQueue
from typing import Any, ParamSpec, TypeAlias, TypeVar

from ..commit_watch import CHECK_INTERVAL
from ..threads import start_thread

P = ParamSpec("P")
R = TypeVar("R")
Task: TypeAlias = tuple[Future[Any], Callable[[], Any]]
# Returns True if it needs no further call. It must not raise.
Check: TypeAlias = Callable[[], bool]


class DatabaseThread(Executor):
    """A single thread that uses a connection to a SQLite file. It starts with its first work.

    Handlers may fill the loop's default executor, and a `ThreadPoolExecutor` refuses work once the main thread has
    ended. This thread has neither problem.
    """

    def __init__(self, name: str = "rqfast-sqlite") -> None:
        self._name = name
        self._reset()

    def _reset(self) -> None:
        self._pid = os.getpid()
        self._work: SimpleQueue[Task | None] = SimpleQueue()
        self._checks: set[Check] = set()
        self._starting = threading.Lock()
        self._thread: threading.Thread | None = None
        # The thread does not refer to this object, and ends with it.
        weakref.finalize(self, self._work.put, None).atexit = False

    def submit(self, fn: Callable[P, R], /, *args: P.args, **kwargs: P.kwargs) -> Future[R]:
        """See `Executor.submit`. If this raises `NoThread`, the work does not run."""
        self.start()
        future: Future[R] = Future()
        self._work.put((future, partial(fn, *args, **kwargs)))
        return future

    def start(self) -> None:
        """Start the thread unless it runs."""
        if self._pid != os.getpid():
            # The thread and its work stay with the parent.
            self._reset()
        with self._starting:
            if self._thread is None:
                thread = threading.Thread(target=_run, args=(self._work, self._checks), name=self._name, daemon=True)
                try:
                    start_thread(thread)
                finally:
                    # After an interrupt, it may run all the same. A second thread would change the order of the work.
                    self._thread = thread if thread in threading.enumerate() else None

    @contextmanager
    def checking(self, check: Check) -> Iterator[None]:
        """Call `check` in the thread every `CHECK_INTERVAL` seconds during the block, between its other work."""
        try:
            self._checks.add(check)
            # Without checks, the thread sleeps until it gets work.
            self.submit(bool)
            yield
        finally:
            self._checks.discard(check)

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """End the thread after its last work."""
        self._work.put(None)
        if wait and self._thread is not None:
            self._thread.join()


def _run_checks(checks: set[Check]) -> None:
    checks.difference_update([check for check in checks.copy() if check()])


def _run(tasks: SimpleQueue[Task | None], checks: set[Check]) -> None:
    check_at = -math.inf
    while True:
        if checks and time.monotonic() >= check_at:
            _run_checks(checks)
            check_at = time.monotonic() + CHECK_INTERVAL
        try:
            task = tasks.get(timeout=max(0.0, check_at - time.monotonic()) if checks else None)
        except Empty:
            continue
        if task is None:
            return
        future, work = task
        if future.set_running_or_notify_cancel():
            try:
                future.set_result(work())
            except BaseException as error:
                future.set_exception(error)
        # Free what the task refers to while this thread waits.
        del task, future, work
