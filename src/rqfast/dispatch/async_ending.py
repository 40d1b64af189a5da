"""Finishes the calls in the background of an async transport that the program has not closed.

`asyncio.run` waits for them on their own loop. If a loop ends in another way, a new one sends them when the program
ends. The old loop must not run again for that, because the program's own tasks would continue too.
"""

from __future__ import annotations

import asyncio
import os
import time
import weakref
from collections.abc import AsyncGenerator, Callable
from concurrent import futures
from contextlib import suppress
from copy import copy
from typing import Any, Protocol

from .._core import Batch, Batcher, Operation, Streams
from ..backends.base import Backend, Lane
from ..backends.threads import NoThread
from ..errors import Closed, OutcomeUnknown, RqfastError
from .batch_sender import BatchSender
from .producers.child_exit import finish_before_exit
from .producers.outgoing import log_unreported
from .producers.publish_soon import EXIT_SLACK
from .producers.publish_soon_async import TaskOutgoing
from .threads.loop_thread import LoopThread

# How often the end of the program looks at a loop that runs in another thread, in seconds.
CHECK_INTERVAL = 0.1

_open: weakref.WeakSet[AsyncEnding] = weakref.WeakSet()


class Successor(Protocol):
    """A dispatcher that continues the streams of another one."""

    start: Callable[[Operation], None]

    def check_loop(self) -> object: ...
    async def opened(self) -> None: ...
    async def close(self, timeout: float) -> None: ...


def finish_all(*, is_last: bool) -> None:
    """Finish the calls of all async transports. Until the last exit hook has run, a stopped loop may run again."""
    for ending in list(_open):
        ending.finish_at_exit(is_last=is_last)


class AsyncEnding:
    """The end of one transport. Create it on the transport's loop.

    Args:
        make_successor: returns a dispatcher with the same streams for another backend.
    """

    def __init__(
        self,
        sender: BatchSender,
        batcher: Batcher,
        outgoing: TaskOutgoing,
        backend: Backend,
        make_successor: Callable[[Backend], Successor],
    ) -> None:
        self._sender, self._batcher, self._outgoing, self._backend = sender, batcher, outgoing, backend
        self._make_successor = make_successor
        self._loop = asyncio.get_running_loop()
        # After it has cancelled all tasks, `asyncio.run` closes the async generators that have started.
        self._generator = _until_loop_ends(weakref.ref(self))
        next(self._generator.asend(None).__await__(), None)
        # The streams refer to the transport while they have calls, so this also keeps a dropped one alive.
        self._finalizer = weakref.finalize(self, _on_end, self._generator, outgoing.streams, outgoing.name, os.getpid())
        self._finalizer.atexit = False
        _open.add(self)
        finish_before_exit(self)

    def end(self) -> None:
        """Stop watching the transport. The caller reports the errors."""
        _open.discard(self)
        self._finalizer.detach()
        _close(self._generator)

    async def finish(self) -> None:
        """Wait for the calls on their own loop, and log those that have failed."""
        if not self._sender.closed and self._outgoing.pid == os.getpid():
            if self._outgoing.streams.count:
                self._sender.resume()
                await self._outgoing.run(self._outgoing.finish())
            self._outgoing.log_unreported()

    def finish_at_exit(self, *, is_last: bool) -> None:
        """Finish the calls from outside their loop, and log those that are left."""
        streams = self._outgoing.streams
        if self._outgoing.pid != os.getpid() or not (is_last or self._loop.is_running() or self._loop.is_closed()):
            return
        try:
            if self._loop.is_running():
                self._wait_for_other_thread()
            if streams.count and not self._loop.is_running() and not self._sender.stopped:
                with suppress(OSError, NoThread):
                    thread = LoopThread()
                    try:
                        thread.call(self.finish_on_new_loop)
                    finally:
                        thread.stop()
        except BaseException:
            self._give_up()
            raise
        if is_last or self._loop.is_closed():
            self._give_up()

    def _give_up(self) -> None:
        # Calling the finalizer does nothing once the exit hook of `weakref` has run.
        if self._finalizer.alive:
            self.end()
            log_unreported(self._outgoing.streams, self._outgoing.name, self._outgoing.pid)

    def finish_in_child(self) -> None:
        """See `Producer`. Other threads of the child may still use their loops."""
        if self._loop.is_running():
            self._wait_for_other_thread()
        else:
            self.finish_at_exit(is_last=True)

    def _wait_for_other_thread(self) -> None:
        """The wait has a limit, because the program's own code may block that loop."""
        streams = self._outgoing.streams
        if not streams.count:
            return
        finishing = asyncio.run_coroutine_threadsafe(self.finish(), self._loop)
        oldest, since = streams.oldest, time.monotonic()
        while not futures.wait((finishing,), CHECK_INTERVAL).done and self._loop.is_running():
            if streams.oldest != oldest:
                oldest, since = streams.oldest, time.monotonic()
            elif time.monotonic() - since > self._outgoing.timeout + EXIT_SLACK:
                return

    async def finish_on_new_loop(self) -> None:
        """Finish the calls on the running loop, because their own never runs again."""
        outgoing, backend = self._outgoing, self._backend.clone()
        in_flight = self._sender.hand_over()
        self._batcher.drain()
        calls = outgoing.move_to_running_loop()
        successor = self._make_successor(backend)
        successor.check_loop()
        try:
            try:
                async with asyncio.timeout(outgoing.timeout + EXIT_SLACK):
                    await successor.opened()
                    for batch, lane in in_flight:
                        await self._recover(backend, lane, batch, set(calls))
            except (RqfastError, OSError) as error:
                _fail(calls, backend, str(error) or f"no answer within {outgoing.timeout:g} s")
            self._batcher.drain()
            self._fail_imports()
            for call in calls:
                if not call.is_abandoned:
                    successor.start(call)
            outgoing.on_progress()
            outgoing.update()
        finally:
            await successor.close(0.0)

    async def _recover(self, backend: Backend, lane: Lane, batch: Batch, calls: set[Operation]) -> None:
        try:
            is_applied = await backend.recover(lane, batch) is not None
        except OutcomeUnknown:
            raise
        except RqfastError:  # Nothing was applied. If the cause remains, the next request reports it.
            is_applied = False
        if is_applied:
            # Nobody can see these results any more.
            for call in calls.intersection(batch.calls()):
                call.resolve(None)
        else:
            self._batcher.put_back(batch)

    def _fail_imports(self) -> None:
        """Drop the rows of each `publish_many` whose task has not ended."""
        for stream in list(self._outgoing.streams.active):
            for call in () if stream.is_background else stream.unfinished():
                call.reject(Closed("the event loop ended during a publish_many"))


def _fail(calls: list[Operation], backend: Backend, reason: str) -> None:
    unknown = OutcomeUnknown(f"{backend.location}: {reason}; this call may have taken effect")
    not_sent = backend.unavailable(reason)
    for call in calls:
        call.reject(copy(unknown if call.is_sent else not_sent))


async def _until_loop_ends(reference: weakref.ref[AsyncEnding]) -> AsyncGenerator[None]:
    try:
        yield
    finally:
        if (ending := reference()) is not None and ending._finalizer.alive:
            await ending.finish()


def _close(generator: Any) -> None:
    """End the generator without its loop. If it were freed unfinished, asyncio would start a task for it."""
    if not generator.ag_running:
        next(generator.aclose(), None)


def _on_end(generator: Any, streams: Streams, name: str, pid: int) -> None:
    _close(generator)
    log_unreported(streams, name, pid)
