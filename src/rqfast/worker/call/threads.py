"""Runs plain handlers and steps in threads, and their calls on the worker's loop."""

from __future__ import annotations

import asyncio
import contextvars
import logging
import math
import os
import queue
import threading
import time
import weakref
from collections.abc import Callable, Coroutine, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from ...backends.threads import NoThread, start_thread
from ...errors import RqfastError
from ...texts.text import count

log: logging.Logger = logging.getLogger("rqfast.worker")

# How often a caller that waits tries to start a thread, in seconds.
RETRY_INTERVAL = 1.0
# How long callers wait if the pool has no thread at all, in seconds.
MAX_WAIT_FOR_FIRST = 10.0

# The process that runs each worker's loop. A forked child would wait for that loop forever.
loop_processes: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, int] = weakref.WeakKeyDictionary()


class DaemonThreadPool:
    """Runs plain handlers for a loop, each in its own thread. Threads are reused.

    A handler that never returns must not keep the process alive. So these are daemon threads, unlike those of
    `concurrent.futures`. If the process cannot start more of them, callers take turns.

    Args:
        on_discarded: called on the loop when a result arrives that nobody awaits any more.
        on_fatal: called if callers wait for long, and not even one thread can start.

    Attributes:
        max_callers: how many calls a subscription should have at once. If threads are lacking, it is one more than
            there are. That call waits, and keeps trying to start a thread.
        waiting: how many callers wait for a thread. Any thread may read it.
        in_use: the deliveries of each call that is running the user's code. Its thread adds and removes the entry.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        name: str,
        on_discarded: Callable[[], object] = bool,
        on_fatal: Callable[[BaseException], object] = bool,
    ) -> None:
        self.loop = loop
        self._name = name
        self._on_discarded = on_discarded
        self._on_fatal = on_fatal
        self._work: queue.SimpleQueue[tuple[asyncio.Future[Any], Callable[[], Any]] | None] = queue.SimpleQueue()
        self._count = self._busy = 0
        self.max_callers: float = math.inf
        self.waiting: int = 0
        self.in_use: dict[object, Sequence[object]] = {}
        self._line = asyncio.Lock()
        self._has_ended = asyncio.Event()
        self._refusal = ""

    def is_free(self) -> bool:
        """Return whether a function could start at once, without overtaking those who wait. This may start a thread."""
        return not self.waiting and self._has_idle_thread()

    async def wait(self, is_wanted: Callable[[], bool]) -> None:
        """Wait in line until a thread is idle, or until it is no longer wanted."""
        end = time.monotonic() + MAX_WAIT_FOR_FIRST
        self.waiting += 1
        try:
            async with self._line:
                while is_wanted() and not self._has_idle_thread():
                    if not self._count and time.monotonic() > end:
                        self._on_fatal(RqfastError(f"plain handlers have no thread: {self._refusal}"))
                    self._has_ended.clear()
                    with suppress(TimeoutError):
                        async with asyncio.timeout(RETRY_INTERVAL):
                            await self._has_ended.wait()
        finally:
            self.waiting -= 1

    def _has_idle_thread(self) -> bool:
        if self._busy < self._count:
            return True
        try:
            start_thread(threading.Thread(target=self._serve, name=f"{self._name}-{self._count + 1}", daemon=True))
        except NoThread as error:
            if not self._refusal:
                threads = count(self._count, "thread", "threads")
                log.warning("the worker continues with %s for plain handlers: %s", threads, error)
            self._refusal, self.max_callers = str(error), self._count + 1
            return False
        self._count += 1
        self.max_callers = math.inf
        return self._busy < self._count

    def run(self, work: Callable[[], Any]) -> asyncio.Future[Any]:
        """Run a function in a copy of the caller's context. Return the future of its result."""
        if not self._has_idle_thread() and not self._count:
            raise NoThread(self._refusal)
        future: asyncio.Future[Any] = self.loop.create_future()
        self._busy += 1
        self._work.put((future, partial(contextvars.copy_context().run, work)))
        return future

    def _serve(self) -> None:
        while (item := self._work.get()) is not None:
            future, work = item
            result, error = None, None
            # The message may have been unclaimed before the thread started.
            if has_run := not future.cancelled():
                try:
                    result = work()
                except BaseException as raised:
                    error = raised
            try:
                self.loop.call_soon_threadsafe(self._resolve, future, has_run, result, error)
            except RuntimeError:
                return  # The loop is closed.
            del item, future, work, result, error

    def _resolve(self, future: asyncio.Future[Any], has_run: bool, result: Any, error: BaseException | None) -> None:
        self._busy -= 1
        self._has_ended.set()
        if future.done():
            if has_run:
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
