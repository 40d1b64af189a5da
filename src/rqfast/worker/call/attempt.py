"""One call of a handler: its task, its time limit, and the end of its steps."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from contextvars import copy_context
from functools import partial
from itertools import repeat
from typing import Any

from ...texts.text import describe_for_log
from ..context import Context
from ..delivery import Delivery, State
from ..outcomes import ACK, Ack, Outcome
from ..steps.steps import HandlerCall, Steps
from .results import result_of, result_of_batch
from .threads import for_future

log: logging.Logger = logging.getLogger("rqfast.worker")

# How long a handler can take to end after its timeout, in seconds. Then it is reported and cancelled again.
CLEANUP_SECONDS = 2.0


class Attempt(HandlerCall):
    """Calls a handler for a message or a batch.

    The handler's coroutine has its own task. So a cancellation or a context variable that it leaves behind reaches
    neither the worker nor the next message.

    Args:
        is_direct: whether `DirectCalls` calls the handler.
    """

    __slots__ = ("_error", "_excused", "_result", "_subscription", "_timed_out", "_timer", "_was_called")

    def __init__(self, deliveries: Sequence[Delivery], is_direct: bool = False) -> None:
        first = deliveries[0]
        HandlerCall.__init__(self, first.threads.loop, deliveries)
        self._subscription = first.subscription
        self._timer: asyncio.TimerHandle | None = None
        self._timed_out = False
        self._was_called = is_direct
        self._excused = 0.0
        self._result: Any = None
        self._error: BaseException | None = None

    async def run(self, payload: Any) -> Any:
        """Return what the handler returns, or raise what it raises, after all its steps have ended.

        After `end_directly`, this only does what is left.
        """
        timeout = self._subscription.timeout
        if timeout is not None:
            self._set_timer(timeout)
        try:
            await self._call_to_end(payload)
            if not self.end_if_unused():
                await self._end_steps(self.steps)
        finally:
            if timeout is not None:
                self._set_timer(None)
            # The task's context refers to this object. The cycle would keep the garbage collector busy.
            self.task = None
        steps = self._steps
        if steps is not None and steps.asleep is not None:
            if isinstance(self._error, Exception):
                log.warning(
                    "%s: the handler of %s raised an exception as it went to sleep: %s",
                    self._subscription.name, self._deliveries[0], describe_for_log(self._error),
                )  # fmt: skip
            return steps.asleep
        if self._timed_out:
            # The traceback of the cause shows where the handler was waiting.
            raise TimeoutError(f"the handler did not end within its timeout of {timeout:g} s") from self._error
        if self._error is not None:
            raise self._error
        if steps is not None:
            steps.check_awaited()
        return self._result

    async def _call_to_end(self, payload: Any) -> None:
        is_async = self._subscription.signature.is_async and not self._was_called
        try:
            if is_async:
                self._result = self.call(payload)
            elif not self._was_called:
                self._result, raised = await self._deliveries[0].threads.run(partial(self.call_in_thread, payload))
                if raised is not None:
                    self.keep_error(raised)
        except GeneratorExit:
            raise
        except BaseException as error:
            self.keep_error(error)
        coroutine = self._result
        is_plain = not self._subscription.signature.is_async
        if self._error is not None or not (is_async or (is_plain and asyncio.iscoroutine(coroutine))):
            return
        if is_plain:
            self.enter()  # A plain function has returned a coroutine.
        self.task = self.loop.create_task(self._await(coroutine))
        try:
            await self.task
        except asyncio.CancelledError as error:
            # If the handler had already ended, its result stands.
            if self._result is coroutine:
                coroutine.close()
                self._error = error

    def call(self, payload: Any) -> Any:
        """Call the handler, and return its result or its coroutine."""
        self._check_leases()
        subscription = self._subscription
        if not subscription.signature.takes_context:
            return subscription.handler(payload)
        self.enter()
        if subscription.batch is None:
            return subscription.handler(payload, Context(self._deliveries[0], self))
        return subscription.handler(payload, [Context(delivery, self) for delivery in self._deliveries])

    def _check_leases(self) -> None:
        """Cancel the call if a lease was lost. Another handler may have blocked the loop since the slot checked."""
        for delivery in self._deliveries:
            if delivery.lease_lost:
                raise asyncio.CancelledError

    def call_in_thread(self, payload: Any) -> tuple[Any, BaseException | None]:
        """Call a plain handler in this thread. Return its result and its exception."""
        first = self._deliveries[0]
        first.threads.in_use[self] = self._deliveries
        try:
            if first.state is not State.RUNNING:
                raise asyncio.CancelledError  # The slot was cancelled before this thread began.
            result, error = self.call(payload), None
            self._ack_if_late(result)
        except BaseException as raised:
            result, error = None, for_future(raised)
        finally:
            del first.threads.in_use[self]
        if result is not None or error is not None or self._steps is not None:
            self.keep_variables()
        return result, error

    def _ack_if_late(self, value: Any) -> None:
        """If `LateHandlers` has the messages, let it acknowledge those that need nothing else. The others go back."""
        if self._deliveries[0].state is not State.FINISHED or self._steps is not None or self._subscription.run:
            return
        result = result_of_batch(value, len(self._deliveries), True) if self._subscription.batch else result_of(value)
        for delivery, one in zip(
            self._deliveries, result if isinstance(result, list) else repeat(result), strict=False
        ):
            if _is_only_ack(one):
                delivery.outcome = ACK

    def keep_variables(self) -> None:
        """Keep the context variables of the handler, which has just ended here. Its failure is reported with them."""
        variables = copy_context()
        for delivery in self._deliveries:
            delivery.variables = variables

    def end_directly(self, result: Any, error: BaseException | None) -> bool:
        """Return True if the message only needs an ack. Otherwise, its slot must await `run`."""
        self._result = result
        if error is not None:
            self.keep_error(error)
            return False
        is_ack = result is None or _is_only_ack(result_of(result))
        if is_ack and not self._deliveries[0].lease_lost and self.end_if_unused():
            self.task = None
            return True
        return False

    async def _await(self, coroutine: Any) -> None:
        self._result = None
        try:
            self._check_leases()
            self._result = await coroutine
        except BaseException as error:
            if asyncio.iscoroutine(coroutine):
                coroutine.close()  # Python warns about one that has never started.
            self.keep_error(error)
        if self._result is not None or self._error is not None or self._timed_out or self._steps is not None:
            self.keep_variables()

    def keep_error(self, error: BaseException) -> None:
        # A TaskGroup wraps an outcome that one of its tasks raises.
        inner = error
        while isinstance(inner, BaseExceptionGroup) and len(inner.exceptions) == 1:
            inner = inner.exceptions[0]
        self._error = inner if isinstance(inner, Outcome) else error

    async def _end_steps(self, steps: Steps) -> None:
        if not steps.were_used:
            steps.cancel()
            return
        try:
            if self._timed_out or steps.asleep is not None or self._deliveries[0].task.cancelling():
                steps.cancel()
            elif self._error is None and (
                isinstance(self._result, list | tuple) or isinstance(result_of(self._result), Ack)
            ):
                try:
                    await steps.finish_unawaited()
                except Exception as error:
                    self._error = error
            await steps.finish()
        except asyncio.CancelledError:
            # The worker stops, or the lease was lost. Results that are there are still saved.
            steps.cancel()
            await steps.finish()
            raise

    def _set_timer(self, seconds: float | None) -> None:
        if self._timer is not None:
            self._timer.cancel()
        first = self._deliveries[0]
        self._timer = first.progress.time_limit = None
        if seconds is not None:
            self._timer = asyncio.get_running_loop().call_later(seconds, self._on_timeout)
            first.progress.time_limit = first.source.now() + seconds, self._on_timeout

    def _on_timeout(self) -> None:
        first = self._deliveries[0]
        outage = max(one.progress.outage_seconds for one in self._deliveries)
        if outage > self._excused:
            self._set_timer(outage - self._excused)
            self._excused = outage
            return
        if (self.task is None or self._timed_out) and not first.is_overdue:
            for one in self._deliveries:
                one.progress.is_overdue = True
            log.error(
                "%s and cannot be stopped; its group waits until it ends", first.overdue_text, extra=first.log_fields
            )
        self._set_timer(CLEANUP_SECONDS)
        if self.task is not None:
            self._timed_out = True
            if not self.task.cancel() and self._steps is not None:
                self._steps.cancel()


def _is_only_ack(result: object) -> bool:
    return type(result) is Ack and result.is_empty
