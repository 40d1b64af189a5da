"""The short way through the stage *call*. A handler that has ended takes the next message itself.

Its slot sleeps meanwhile. The slot only wakes when no message is left, or when one needs more than an ack.
"""

from __future__ import annotations

import asyncio
import threading
import types
from collections.abc import Generator
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from typing import Protocol

from ...hooks import HookSet
from ..delivery import Delivery
from ..outcomes import ACK, Counts
from ..sources.sources import MessageSource
from ..subscription import Subscription
from .attempt import Attempt
from .handler import HandlerRunner

# Handlers release the GIL for the request in flight only after this many calls, because that takes some time too.
CALLS_IN_A_ROW = 12


def direct_calls(subscription: Subscription, source: MessageSource, hooks: HookSet) -> type[DirectCalls] | None:
    """Return the class for the calls of a subscription, or None if each of them needs its slot."""
    if subscription.timeout or hooks.claimed or hooks.handling or hooks.handled:
        return None
    if subscription.signature.is_async:
        # An eager task would start the next one before it has ended.
        return None if asyncio.get_running_loop().get_task_factory() else TaskCalls
    # A user's decoder expects to run on the loop.
    return None if subscription._has_own_decoder or source.has_own_decoder else ThreadCalls


class Supply(Protocol):
    """Where the next message comes from: `HeldMessages`, or a `Run`."""

    def take_direct(self) -> Delivery | None:
        """Return the next message if it can start without its slot. Any thread may call this."""


class Acks(Protocol):
    """Where plain acks go: `Settler`, or a `Run`."""

    def add_directly(self, delivery: Delivery, notifies: bool) -> None:
        """Save an ack. Any thread may call this."""


class DirectCalls:
    """The calls of one slot, from a message until the slot wakes.

    Attributes:
        delivery: the current message. After `run`, the slot must finish it.
        attempt: its call, if the handler was called for it.
    """

    def __init__(self, first: Delivery, supply: Supply, acks: Acks, counts: Counts, runner: HandlerRunner) -> None:
        self._supply = supply
        self._acks = acks
        self._counts = counts
        self._runner = runner
        self._slot = first.task
        self.delivery: Delivery | None = first
        self.attempt: Attempt | None = None
        self._is_cancelled = False

    async def run(self) -> None:
        """Handle messages until the slot must wake."""
        raise NotImplementedError

    def _begin(self, delivery: Delivery) -> Attempt | None:
        if self._is_cancelled:
            return None
        attempt = self.attempt = Attempt((delivery,), True)
        self._counts.claimed += 1
        if not self._counts.claimed % CALLS_IN_A_ROW:
            delivery.source.give_way()
        delivery.start()
        return attempt

    def _end(
        self, delivery: Delivery, attempt: Attempt, result: object, error: BaseException | None, is_last: bool = False
    ) -> Delivery | None:
        """Acknowledge a message and return the next one. Return None if the slot must wake."""
        if not attempt.end_directly(result, error) or self._is_cancelled:
            return None
        delivery.outcome = ACK
        delivery.end()
        self.attempt = None
        following = self.delivery = None if is_last else self._supply.take_direct()
        if following is not None:
            following.task = self._slot
        # After the last message, the slot notifies the claim loop. That can then claim for this slot too.
        self._acks.add_directly(delivery, following is not None)
        return following


class ThreadCalls(DirectCalls):
    """The calls of a plain handler, all in one thread."""

    async def run(self) -> None:
        assert self.delivery is not None
        # The slot takes over the thread's message if it is cancelled.
        lock = threading.Lock()
        try:
            await self.delivery.threads.run(partial(self._call_in_thread, self.delivery, lock))
        except asyncio.CancelledError as error:
            with lock:
                self._is_cancelled = True
            if self.attempt is None:
                raise
            self.attempt.keep_error(error)

    def _call_in_thread(self, delivery: Delivery | None, lock: threading.Lock) -> None:
        while delivery is not None:
            try:
                payload = self._runner.decode(delivery.message)
            except BaseException:
                return  # The slot decodes it again, and applies on_undecodable.
            with lock:
                attempt = self._begin(delivery)
            if attempt is None:
                return
            result, error = copy_context().run(attempt.call_in_thread, payload)
            # If threads are lacking, other slots need their turn.
            is_last = delivery.threads.waiting > 0
            with lock:
                delivery = None if self._is_cancelled else self._end(delivery, attempt, result, error, is_last)


class TaskCalls(DirectCalls):
    """The calls of an async handler. Each has its own task, which starts the next one."""

    async def run(self) -> None:
        assert self.delivery is not None
        self._context, self._loop = copy_context(), self._slot.get_loop()
        self._ended: asyncio.Future[None] = self._loop.create_future()
        self._start(self.delivery)
        try:
            await self._ended
        except asyncio.CancelledError:
            self._is_cancelled = True
            if self.attempt is None:
                raise
            # The handler decides whether it ends. Further cancellations reach it too.
            self._task.cancel()
            with suppress(asyncio.CancelledError):
                await self._task

    def _start(self, delivery: Delivery) -> None:
        call = self._call(delivery)
        # A task that is cancelled before its first step would never reach `finally`.
        call.send(None)
        # Without a name, asyncio takes the time to format one.
        self._task = asyncio.Task(call, loop=self._loop, name="rqfast handler", context=self._context.copy())

    async def _call(self, delivery: Delivery) -> None:
        following = None
        try:
            try:
                await _started()
                payload = self._runner.decode(delivery.message)
            except BaseException:
                return  # The slot decodes it again, and applies on_undecodable.
            if attempt := self._begin(delivery):
                attempt.task = asyncio.current_task(self._loop)
                try:
                    result, error = await attempt.call(payload), None
                except BaseException as raised:
                    result, error = None, raised
                following = self._end(delivery, attempt, result, error)
                if self.attempt is not None:
                    attempt.keep_variables()
        finally:
            if following is not None:
                self._start(following)
            elif not self._ended.done() and not self._loop.is_closed():
                self._ended.set_result(None)


@types.coroutine
def _started() -> Generator[None, None, None]:
    yield
