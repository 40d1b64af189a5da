"""Runs plain handlers and steps in threads, and their calls on the worker's loop."""

from __future__ import annotations

import asyncio
import contextvars
import os
import queue
import threading
import weakref
from collections.abc import Callable, Coroutine
from functools import partial
from typing import Any

from ...errors import RqfastError

# The process that runs each worker's loop. A forked child would wait for that loop forever.
loop_processes: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, int] = weakref.WeakKeyDictionary()


class DaemonThreadPool:
    """Runs plain handlers for a loop, each in its own thread. Threads are reused.

    A handler that never returns must not keep the process alive. So these are daemon threads, unlike those of
    `concurrent.futures`.

    Args:
        on_discarded: called on the loop when a result arrives that nobody awaits any more.
    """

    def __init__(self, loop: asyncio.AbstractEventLoop, name: str, on_discarded: Callable[[], None]) -> None:
        self.loop = loop
        self._name = name
        self._on_discarded = on_discarded
        self._work: queue.SimpleQueue[tuple[asyncio.Future[Any], Callable[[], Any]] | None] = queue.SimpleQueue()
        self._idle = threading.Semaphore(0)
        self._count = 0

    def run(self, work: Callable[[], Any]) -> asyncio.Future[Any]:
        """Run a function in a copy of the caller's context. Return the future of its result."""
        future: asyncio.Future[Any] = self.loop.create_future()
        if not self._idle.acquire(blocking=False):
            self._count += 1
            threading.Thread(target=self._serve, name=f"{self._name}-{self._count}", daemon=True).start()
        self._work.put((future, partial(contextvars.copy_context().run, work)))
        return future

    def _serve(self) -> None:
        while (item := self._work.get()) is not None:
            future, work = item
            if future.cancelled():
                # The message was unclaimed before the thread started.
                self._idle.release()
                continue
            result, error = None, None
            try:
                result = work()
            except BaseException as raised:
                error = raised
            # Count this thread as idle first, because the caller may start the next function at once.
            self._idle.release()
            try:
                self.loop.call_soon_threadsafe(self._resolve, future, result, error)
            except RuntimeError:
                return  # The loop is closed.
            del item, future, work, result, error

    def _resolve(self, future: asyncio.Future[Any], result: Any, error: BaseException | None) -> None:
        if future.done():
            self._on_discarded()
        elif error is None:
            future.set_result(result)
        else:
            future.set_exception(for_future(error))

    def close(self) -> None:
        """End idle threads now, and the others when their functions return."""
        for _ in range(self._count):
            self._work.put(None)


class HandlerStopIteration(RuntimeError):
    """A plain handler raised StopIteration or GeneratorExit, which a future cannot pass on."""

    def __init__(self, error: BaseException) -> None:
        super().__init__(f"the handler raised {error!r}")


def for_future(error: BaseException) -> BaseException:
    """Return the error of a plain function in a form that futures and coroutines can raise."""
    return HandlerStopIteration(error) if isinstance(error, StopIteration | GeneratorExit) else error


def current_task() -> asyncio.Task[Any] | None:
    """Return the running task. None in a thread without an event loop."""
    try:
        return asyncio.current_task()
    except RuntimeError:
        return None


def run_on_loop(loop: asyncio.AbstractEventLoop, work: Coroutine[Any, Any, Any]) -> Any:
    """Run a coroutine on the worker's loop.

    On a running loop, return an awaitable. In a thread without a loop, wait for the result and return it.
    """
    if loop_processes.get(loop) not in (None, os.getpid()):
        work.close()
        raise RqfastError("the worker runs in the parent process; after fork(), open the queue with rqfast.connect()")
    try:
        running = asyncio.get_running_loop()
    except RuntimeError:
        return asyncio.run_coroutine_threadsafe(work, loop).result()
    if running is loop:
        return loop.create_task(work)
    return asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, loop))
