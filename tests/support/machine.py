"""Virtual time. One thread runs the event loops of all processes, and the clock jumps to the next event.

This replaces clocks, threads and the way to the database for the whole interpreter. So a simulation has a process of
its own, and `virtual_time.py` puts everything back after a test.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import heapq
import itertools
import math
import sys
import threading
import time
from functools import partial
from types import SimpleNamespace

import rqfast
from rqfast.backends.sqlite.backend import SqliteBackend

try:
    from rqfast.dispatch.claims import notify
    from rqfast.worker.call import threads
    from rqfast.worker.lifecycle import lease_renewal
except ImportError:  # The tests also play scenarios on 0.2.0, which has no such folders.
    from rqfast.dispatch import notify
    from rqfast.worker import lease_renewal, threads

EPOCH = 1.8e9
# Each callback takes this long, so that a loop that spins still reaches its timers.
STEP = 2e-6
# A request fails after this many seconds of an outage.
REQUEST_TIMEOUT = 5.0


class Machine:
    """The clock, and the network to the database. `reply` is the longest round trip, in seconds."""

    def __init__(self, dice, reply, *, now=0.0, epoch=EPOCH, replace=setattr):
        self.dice, self.reply = dice, reply
        self.now = self.down_until = now
        self.errors = []
        self._events = []
        self._numbers = itertools.count()
        replace(time, "monotonic", lambda: self.now)
        replace(time, "time", lambda: epoch + self.now)
        replace(lease_renewal, "LoopThread", _loop_thread)
        if late_handlers := sys.modules.get("rqfast.worker.lifecycle.late_handlers"):  # Older releases lack it.
            replace(late_handlers, "LoopThread", _loop_thread)
        replace(threads.DaemonThreadPool, "run", lambda pool, work: HandlerThread(pool.loop, work).future)
        if hasattr(threads.DaemonThreadPool, "is_free"):
            replace(threads.DaemonThreadPool, "is_free", lambda pool: True)
        # As on a cluster, only polls find what other processes have done.
        replace(SqliteBackend, "wake_on_commit", lambda *_: contextlib.nullcontext())

    def at(self, moment, function, *arguments):
        heapq.heappush(self._events, (moment, next(self._numbers), function, arguments))

    @property
    def next_moment(self):
        return self._events[0][0] if self._events else math.inf

    def step(self):
        moment, _, function, arguments = heapq.heappop(self._events)
        self.now = max(self.now, moment) + STEP
        function(*arguments)

    def run_until(self, end):
        while self.next_moment < end:
            self.step()
        self.now = max(self.now, end)

    def send(self, work, future):
        """Let the database do some work. A request that is under way arrives even if its sender has died."""
        one_way, deadline = self.reply * self.dice.uniform(0.25, 0.5), self.now + REQUEST_TIMEOUT

        def arrive():
            if self.down_until > deadline:
                self.at(deadline, _resolve, future, None, rqfast.Unavailable("no answer; nothing was applied"))
            elif self.down_until > self.now:
                self.at(self.down_until, arrive)
            else:
                self.at(self.now + one_way, _resolve, future, *_result_of(work))

        self.at(self.now + one_way, arrive)


class Loop(asyncio.BaseEventLoop):
    """An event loop. It runs nothing more when its process has ended."""

    def __init__(self, machine, process):
        self.machine, self.process = machine, process
        super().__init__()

    def is_running(self):
        return True

    def call_soon(self, callback, *arguments, context=None):
        handle = asyncio.Handle(callback, arguments, self, context)
        self.machine.at(self.machine.now, self._run, handle)
        return handle

    call_soon_threadsafe = call_soon

    def call_at(self, when, callback, *arguments, context=None):
        handle = asyncio.TimerHandle(when, callback, arguments, self, context)
        self.machine.at(max(when, self.machine.now), self._run, handle)
        return handle

    def _run(self, handle):
        if self.process.is_alive and not handle.cancelled():
            notify._waiting = self.process.waiting_claims
            asyncio._set_running_loop(self)
            try:
                handle._run()
            finally:
                asyncio._set_running_loop(None)
            # The scenario's own publishes come from another process, so they wake nobody.
            notify._waiting = {}

    def run_in_executor(self, executor, work, *arguments):
        future = self.create_future()
        if self.process.is_alive:
            self.machine.send(partial(work, *arguments), future)
        return future

    def call_exception_handler(self, context):
        if self.process.is_alive and not isinstance(context.get("exception"), rqfast.Unavailable):
            self.machine.errors.append(repr(context))


class HandlerThread(threading.Thread):
    """The thread of a plain handler. It runs only while the main thread waits for it."""

    def __init__(self, loop, work):
        super().__init__(daemon=True)
        self.future = loop.create_future()
        self._loop, self._work = loop, partial(contextvars.copy_context().run, work)
        self._may_run, self._has_paused = threading.Semaphore(0), threading.Semaphore(0)
        self.start()
        loop.call_soon(self._resume)

    def _resume(self):
        self._may_run.release()
        self._has_paused.acquire()

    def run(self):
        self._may_run.acquire()
        if not self.future.cancelled():
            _resolve(self.future, *_result_of(self._work))
        self._has_paused.release()

    def sleep(self, seconds):
        self._loop.call_later(seconds, self._resume)
        self._has_paused.release()
        self._may_run.acquire()


def _loop_thread():
    loop = asyncio.get_running_loop()
    return SimpleNamespace(loop=type(loop)(loop.machine, loop.process), stop=lambda: None, is_alive=bool)


def _result_of(work):
    try:
        return work(), None
    except Exception as error:
        return None, error


def _resolve(future, result, error):
    if future.done():
        return
    if error is None:
        future.set_result(result)
    else:
        future.set_exception(error)
