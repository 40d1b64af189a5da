"""Keeps `asyncio.to_thread` working for the handlers of a worker that outlives the main thread."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Executor
from contextlib import closing, contextmanager
from functools import partial
from typing import Any

from ..call.threads import DaemonThreadPool


@contextmanager
def lasting_executor(loop: asyncio.AbstractEventLoop) -> Iterator[None]:
    """Let daemon threads take over from the default executor of a loop.

    Python shuts all executors down when the main thread ends (CPython 3.11, Lib/concurrent/futures/thread.py,
    `_python_exit`). Each handler that looks up a host name or calls `to_thread` would fail from then on.
    """
    if threading.current_thread() is threading.main_thread():
        yield
        return
    run_as_usual = loop.run_in_executor

    def run_in_executor(executor: Executor | None, func: Callable[..., Any], *arguments: Any) -> Any:
        try:
            return run_as_usual(executor, func, *arguments)
        except RuntimeError as error:
            if executor is not None or "shutdown" not in str(error):
                raise
        return spare.run(partial(func, *arguments))

    with closing(DaemonThreadPool(loop, "rqfast-executor")) as spare:
        loop.run_in_executor = run_in_executor  # type: ignore[method-assign, assignment]
        yield
