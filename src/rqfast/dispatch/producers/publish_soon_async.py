"""The calls in the background of asyncio tasks (`publish_soon`, `ack_soon`), and their futures."""

from __future__ import annotations

import asyncio
import logging
import math
import sys
from collections import deque
from collections.abc import Callable, Generator
from contextlib import closing
from copy import copy
from operator import attrgetter
from typing import Any, NamedTuple
from weakref import WeakKeyDictionary

from ..._core import Operation, Publish, Stream
from ...arguments.options import TransportOptions
from ...call_future import CallFuture
from ...errors import Closed, LeaseLost, RqfastError
from ...interrupts import raise_interrupt
from .outgoing import Outgoing, Steps, Wait, WaitUntil
from .waiters import Links

log: logging.Logger = logging.getLogger("rqfast")


class WatchedFuture(asyncio.Future[Any]):
    """A future that knows whether a task waits for it."""

    _links: Links | None = None

    @property
    def waited_since(self) -> float:
        """The monotonic time since which a task waits for it, or infinity."""
        return self._links.waited_since(self) if self._links else math.inf

    def add_done_callback(self, fn: Callable[[Any], object], /, *, context: Any = None) -> None:
        if self._links is None:
            self._links = Links()
        self._links.add(fn)
        super().add_done_callback(fn, context=context)

    def remove_done_callback(self, fn: Callable[[Any], object], /) -> int:
        if self._links:
            self._links.discard(fn)
        return super().remove_done_callback(fn)


class SoonFuture(WatchedFuture):
    """The future of a call in the background. It is no `CallFuture`, because callers pass many to `asyncio.wait`."""

    __slots__ = ("group", "made", "outgoing", "stream")

    outgoing: TaskOutgoing
    stream: Stream
    group: str
    made: int

    def cancel(self, msg: Any | None = None) -> bool:
        """Withdraw the call. Return False if it is in flight, has its result, or somebody waits for it.

        asyncio ends a wait by cancelling its future. The future then ends too, but the call continues with a new one.
        """
        if self.done():
            return False
        call = self.stream.find(self.made)
        if self._links and self._links.may_cancel(self):
            self.outgoing.attach_future(call, self.stream, self.get_loop())
            super().cancel(msg)
            # Only asyncio gets True. After False, `gather` would return a list instead of raising `CancelledError`.
            return sys._getframe(1).f_globals is vars(asyncio.tasks)
        if call.is_sent:
            return False
        self.outgoing.update_soon()
        return super().cancel(msg)

    def set_exception(self, exception: Any, /) -> None:
        try:
            super().set_exception(exception)
        except RuntimeError as error:  # Its loop has ended, so its callbacks cannot run.
            raise_interrupt(error)
        # `flush` and `close` report it, so asyncio need not.
        self.peek_exception()
        if self.outgoing.logs_lost and isinstance(exception, LeaseLost):
            self.get_loop().call_soon(log.warning, "%s", exception)

    def peek_exception(self) -> BaseException | None:
        """Return the error of a future that is done. This does not count as reporting it."""
        return super().exception()

    def exception(self) -> BaseException | None:
        if (error := super().exception()) is not None and not (self._links and self._links.is_read_in_vain(self)):
            self.stream.lift(self.group, self.made)
        return error

    def result(self) -> Any:
        self.exception()
        return super().result()

    def __await__(self) -> Generator[Any, None, Any]:
        if not self.done():
            yield from super().__await__()
        return self.result()

    __iter__ = __await__


class RoomFuture(WatchedFuture, CallFuture[Any]):
    """The future of a call that waits for room."""


class Queued(NamedTuple):
    """A call that waits for room."""

    call: Operation
    stream: Stream
    room: RoomFuture
    wait: Wait


class TaskOutgoing(Outgoing):
    """The streams of the tasks of one event loop.

    Args:
        launch: passes an operation to the batcher.
        on_use: is called in the loop, before the first call in the background starts.
    """

    def __init__(
        self,
        options: TransportOptions,
        timeout: float,
        name: str,
        launch: Callable[[Operation], None],
        on_use: Callable[[], None],
    ) -> None:
        super().__init__(options, timeout, name)
        self._launch = launch
        self._on_use: Callable[[], None] | None = on_use
        self._tasks: WeakKeyDictionary[asyncio.Task[Any], Stream] = WeakKeyDictionary()
        self._queued: deque[Queued] = deque()
        self._sleepers: dict[asyncio.Future[None], Callable[[], bool]] = {}
        self._is_update_due = False

    def own_stream(self) -> Stream:
        """Return the stream of this task."""
        try:
            task = asyncio.current_task()
        except RuntimeError as error:  # as in `loop.run_until_complete(queue.close())`
            raise_interrupt(error)
            task = None
        if task is None:
            return self._nobody
        stream = self._tasks.get(task)
        if stream is None:
            stream = self._tasks[task] = self.new_stream()
        return stream

    def start(self, call: Operation, room: CallFuture[Any]) -> CallFuture[Any]:
        """Run an operation in the background, as soon as there is room.

        Return a future of its future, or of None for an ack. That is the new future `room` if the call starts now.
        """
        stream, loop = self.own_stream(), room.get_loop()
        stream.check(call)
        if self._on_use is not None:
            self._on_use()
            self._on_use = None
        if self.streams.has_room and not self._queued:
            self._begin(call, stream, room, loop)
            self._launch(call)
            return room
        queued = Queued(call, stream, RoomFuture(loop=loop), Wait(stream))
        self._queued.append(queued)
        self._waits.add(queued.wait)
        return queued.room

    def attach_future(self, call: Operation, stream: Stream, loop: asyncio.AbstractEventLoop) -> SoonFuture:
        """Give a call a new future."""
        future = call.future = SoonFuture(loop=loop)
        future.outgoing, future.stream, future.made = self, stream, call.made
        future.group = call.group if type(call) is Publish else ""
        return future

    def _begin(self, call: Operation, stream: Stream, room: asyncio.Future[Any] | None, loop: Any) -> None:
        future = self.attach_future(call, stream, loop)
        stream.add(call)
        if room is not None:
            room.set_result(future if future.group else None)

    def _serve_queued(self) -> None:
        while self._queued and (self.streams.has_room or self._queued[0].room.done()):
            call, stream, room, wait = self._queued.popleft()
            self._waits.discard(wait)
            if not room.done():
                self._begin(call, stream, room, room.get_loop())
                self._launch(call)
        # If one fails, all must. A later one could be of the same group.
        if self._queued and (error := self._queued[0].wait.error) is not None:
            self._fail_queued(error)

    def _fail_queued(self, error: RqfastError) -> None:
        while self._queued:
            call, stream, room, wait = self._queued.popleft()
            self._waits.discard(wait)
            if room.done():
                continue
            room.set_exception(copy(error))
            if room.waited_since == math.inf:
                # No task gets this error. So the call fails like one in the background.
                room.exception()
                self._begin(call, stream, None, room.get_loop())
                call.reject(copy(error))
        self.streams.advance()

    def move_to_running_loop(self) -> list[Operation]:
        """Forget the callers on a loop that has ended. Return the calls in the background that have no result."""
        loop = asyncio.get_running_loop()
        calls = []
        for stream in self._background():
            for call in stream.unfinished():
                self.attach_future(call, stream, loop)
                calls.append(call)
        for call, stream, room, _ in self._queued:
            if not room.done():
                self._begin(call, stream, None, loop)
                calls.append(call)
        self._queued.clear()
        self._waits.clear()
        self._sleepers = {}
        return sorted(calls, key=attrgetter("made"))

    def refuse_queued(self) -> None:
        """Fail the calls that wait for room, because the transport closes."""
        self._fail_queued(Closed("this transport was closed"))

    def _has_ended(self, up_to: int, stream: Stream | None = None) -> bool:
        return not (self._queued and self._queued[0].call.made <= up_to) and super()._has_ended(up_to, stream)

    async def run(self, steps: Steps) -> None:
        """Run steps in this task."""
        with closing(steps):
            for step in steps:
                await self.sleep(step)

    async def sleep(self, step: WaitUntil) -> None:
        """Sleep until a step is over. Other tasks run in any case."""
        if step.is_over():
            await asyncio.sleep(0)
            return
        woken: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._sleepers[woken] = step.is_over
        try:
            async with asyncio.timeout(None if step.seconds == math.inf else step.seconds):
                await woken
        except TimeoutError as error:
            raise_interrupt(error)
        finally:
            self._sleepers.pop(woken, None)

    def update(self) -> None:
        self._is_update_due = False
        super().update()
        self._serve_queued()
        for woken, is_over in self._sleepers.items():
            if not woken.done() and is_over():
                woken.set_result(None)

    def update_soon(self) -> None:
        """Update once in the next iteration of the loop, if it runs."""
        if not self._is_update_due:
            try:
                asyncio.get_running_loop().call_soon(self.update)
                self._is_update_due = True
            except RuntimeError as error:
                raise_interrupt(error)
