"""One call of a handler: its task, its time limit, and the end of its steps."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from functools import partial
from typing import Any

from ..text import describe_for_log
from .context import Context
from .delivery import Delivery
from .outcomes import Ack, Outcome
from .steps import Steps

log: logging.Logger = logging.getLogger("rqfast.worker")

# How long a handler can take to end after its timeout, in seconds. Then it is reported and cancelled again.
CLEANUP_SECONDS = 2.0


class Attempt:
    """Calls a handler for a message or a batch.

    The handler's coroutine has its own task. So a cancellation or a context variable that it leaves behind reaches
    neither the worker nor the next message.
    """

    __slots__ = ("_deliveries", "_error", "_result", "_steps", "_subscription", "_task", "_timed_out", "_timer")

    def __init__(self, deliveries: Sequence[Delivery]) -> None:
        self._deliveries = deliveries
        self._subscription = deliveries[0].subscription
        self._steps = Steps() if self._subscription.signature.takes_context else None
        self._task: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._timed_out = False
        self._result: Any = None
        self._error: BaseException | None = None

    async def run(self, payload: Any) -> Any:
        """Return what the handler returns, or raise what it raises, after all its steps have ended."""
        steps, timeout = self._steps, self._subscription.timeout
        if timeout is not None:
            self._set_timer(timeout)
        try:
            await self._call(payload)
            if steps is not None:
                await self._end_steps(steps)
        finally:
            if timeout is not None:
                self._set_timer(None)
            if steps is not None:
                # The task's context refers to the steps. This cycle would keep the garbage collector busy.
                steps.handler = None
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

    async def _call(self, payload: Any) -> None:
        subscription, steps = self._subscription, self._steps
        arguments = [payload]
        if steps is not None:
            steps.enter_handler()
            contexts = [Context(delivery, steps) for delivery in self._deliveries]
            arguments.append(contexts[0] if subscription.batch is None else contexts)
        try:
            if subscription.signature.is_async:
                result = subscription.handler(*arguments)
            else:
                result = await self._deliveries[0].threads.run(partial(subscription.handler, *arguments))
        except GeneratorExit:
            raise
        except BaseException as error:
            self._keep_error(error)
            return
        self._result = result
        if not subscription.signature.is_async and not asyncio.iscoroutine(result):
            return
        self._task = asyncio.create_task(self._await(result))
        if steps is not None:
            steps.handler = self._task
        try:
            await self._task
        except asyncio.CancelledError as error:
            # If the handler had already ended, its result stands.
            if self._result is result:
                result.close()
                self._error = error

    async def _await(self, coroutine: Any) -> None:
        self._result = None
        try:
            self._result = await coroutine
        except BaseException as error:
            self._keep_error(error)

    def _keep_error(self, error: BaseException) -> None:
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
            elif self._error is None and isinstance(self._result, Ack | list | tuple | None):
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
        self._timer = first.time_limit = None
        if seconds is not None:
            self._timer = asyncio.get_running_loop().call_later(seconds, self._on_timeout)
            first.time_limit = first.source.now() + seconds, self._on_timeout

    def _on_timeout(self) -> None:
        first = self._deliveries[0]
        if (self._task is None or self._timed_out) and not first.is_overdue:
            first.is_overdue = True
            log.error(
                "%s and cannot be stopped; its group waits until it ends", first.overdue_text, extra=first.log_fields
            )
        self._set_timer(CLEANUP_SECONDS)
        if self._task is not None:
            self._timed_out = True
            if not self._task.cancel() and self._steps is not None:
                self._steps.cancel()
