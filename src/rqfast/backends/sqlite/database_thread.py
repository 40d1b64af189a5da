"""The thread that runs the transactions of an event loop."""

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

P = ParamSpec("P")
R = TypeVar("R")
Task: TypeAlias = tuple[Future[Any], Callable[[], Any]]
# Returns True if it needs no further call. It must not raise.
Check: TypeAlias = Callable[[], bool]


class DatabaseThread(Executor):
    """A single thread that writes to a SQLite file. It starts with its first work.

    Unlike a `ThreadPoolExecutor`, it still works when the interpreter exits, because open queues are closed then.
    """

    def __init__(self) -> None:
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
        """See `Executor.submit`."""
        if self._pid != os.getpid():
            # The thread and its work stay with the parent.
            self._reset()
        future: Future[R] = Future()
        self._work.put((future, partial(fn, *args, **kwargs)))
        with self._starting:
            if self._thread is None:
                arguments = self._work, self._checks
                self._thread = threading.Thread(target=_run, args=arguments, name="rqfast-sqlite", daemon=True)
                self._thread.start()
        return future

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
