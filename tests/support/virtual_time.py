"""Run a test with the mark `virtual_time` on the clock of `machine.py`, on any backend.

The clock stands still while the database works, so a short lease ends at the same point on each machine. The test must
start no threads. Its plain handlers may wait only with `time.sleep`.
"""

import asyncio
import math
import os
import random
import threading
import time
from contextlib import ExitStack, contextmanager
from types import SimpleNamespace

import pytest

from rqfast.backends.rqlite.http.client import RqliteClient
from rqfast.backends.rqlite.http.post import Post
from rqfast.dispatch.claims import notify
from tests.support.hub import HubUnderTest
from tests.support.machine import HandlerThread, Loop, Machine

ROUND_TRIP = 0.004


class SocketLoop(Loop, asyncio.SelectorEventLoop):
    """A virtual loop with real sockets."""

    def __init__(self, machine, process):
        super().__init__(machine, process)
        machine.loops.append(self)

    def is_running(self):
        return self.process.is_alive

    def _add_callback(self, handle):
        self._run(handle)

    def serve_sockets(self):
        """Return whether a socket was ready."""
        events = self._selector.select(0)
        self._process_events(events)
        return bool(events)


class ConnectedMachine(Machine):
    """A machine that reaches real servers. Its clock jumps only while no request is open."""

    def __init__(self, patch):
        # The clocks continue from the real ones, which the servers and the other threads have read.
        now = time.monotonic()
        super().__init__(random.Random(0), ROUND_TRIP, now=now, epoch=time.time() - now, replace=patch.setattr)
        self.loops, self._open_requests, self._sleep = [], 0, time.sleep
        self.loop = SocketLoop(self, SimpleNamespace(is_alive=True, waiting_claims={}))
        patch.setattr(notify, "_waiting", {})
        patch.setattr(asyncio, "run", self.run)
        patch.setattr(time, "sleep", self.sleep)
        patch.setattr(Post, "reply", self._timed(Post.reply))
        patch.setattr(RqliteClient, "get", self._timed(RqliteClient.get))

    def run(self, scenario):
        task = self.loop.create_task(scenario)
        while not task.done():
            if self.next_moment <= self.now:
                self.step()
            elif any(loop.serve_sockets() for loop in self.loops):
                continue
            elif self._open_requests:
                self._sleep(0.0005)
            else:
                assert self.next_moment < math.inf, "the test waits for something that never happens"
                self.step()
        return task.result()

    def sleep(self, seconds):
        thread = threading.current_thread()
        (thread.sleep if isinstance(thread, HandlerThread) else self._sleep)(seconds)

    def close(self):
        # Closed connections still need a pass of their loop.
        self.run(asyncio.sleep(ROUND_TRIP))
        self.loop.process.is_alive = False
        for loop in self.loops:
            loop.close()

    def _timed(self, request):
        """Let a request take one virtual round trip, however long the server needs."""

        async def send(*arguments):
            self._open_requests += 1
            try:
                reply = await request(*arguments)
            finally:
                self._open_requests -= 1
            await asyncio.sleep(ROUND_TRIP)
            return reply

        return send


@contextmanager
def virtual_time(place):
    """Replace `asyncio.run` and the clocks, also that of the place's queue."""
    with pytest.MonkeyPatch.context() as patch, ExitStack() as stack:
        machine = ConnectedMachine(patch)
        stack.callback(machine.close)
        patch.setitem(place.options, "clock", time.time)
        if "RQFAST_HUB" in os.environ:
            # The hub of the fixture keeps real time, so clients would take it for silent.
            socket = stack.enter_context(HubUnderTest(place.url))
            hub = socket.make_hub(clock=time.time)
            machine.run(hub.start())
            stack.callback(lambda: machine.run(hub.close()))
            patch.setenv("RQFAST_HUB", socket.address)
        yield
    assert machine.errors == []
