"""Calls handlers: decodes payloads, runs the handler, and turns its result into outcomes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Any, TypeAlias

from ..delivery import Delivery, State
from ..outcomes import Outcome
from ..settle.failures import is_failure, is_task_cancelled
from ..settle.settlement import Settler
from ..sources.sources import MessageSource
from ..subscription import Subscription
from .attempt import Attempt
from .results import lists_outcomes, result_of, result_of_batch

CallResult: TypeAlias = Outcome | BaseException | list[BaseException] | None
"""The outcome or error of a call, or one for each message. None means that they were unclaimed or lost."""


class HandlerRunner:
    """Runs the handler of one subscription for single messages or batches.

    All methods must be called on the worker's loop.

    Args:
        stopping: set when the worker stops. A cancelled handler then ends its task, not just its call.
    """

    def __init__(
        self, subscription: Subscription, source: MessageSource, settler: Settler, stopping: asyncio.Event
    ) -> None:
        self._subscription = subscription
        subscription._complete()
        self.decode: Callable[[Any], Any] = subscription.decoder or source.decode
        self._settler = settler
        self._failures = settler.failures
        self._stopping = stopping
        self._has_listed_outcomes = False

    async def run(self, delivery: Delivery, called: Attempt | None = None) -> Outcome | None:
        """Return the outcome of a message, or None if it was unclaimed or lost.

        Args:
            called: its attempt, if `DirectCalls` has already called the handler.

        Raises:
            CancelledError: the worker stops, and the message was unclaimed.
        """
        outcome, payload = (None, None) if called else self.prepare(delivery)
        if outcome is not None:
            return outcome
        result = await self.call([delivery], payload, called)
        return await self.to_outcome(delivery, result) if isinstance(result, BaseException) else None

    def prepare(self, delivery: Delivery) -> tuple[Outcome | None, Any]:
        """Return the outcome of a message that must not go to the handler, or else None and its payload."""
        if delivery.past is not None and (outcome := self._failures.attempts_exhausted(delivery)):
            return outcome, None
        try:
            return None, self.decode(delivery.message)
        except BaseException as error:
            if not is_failure(error):
                raise
            return self._failures.undecodable(delivery, error), None

    async def call(self, deliveries: list[Delivery], payload: Any, called: Attempt | None = None) -> CallResult:
        """Call the handler.

        Raises:
            CancelledError: the worker stops, and the messages were unclaimed.
        """
        is_batch = self._subscription.batch is not None
        try:
            try:
                for delivery in () if called else deliveries:
                    delivery.start()
                value = await (called or Attempt(deliveries)).run(payload)
            finally:
                for delivery in deliveries:
                    delivery.end()
                # The handler may have been cancelled and returned a result all the same.
                task = deliveries[0].task
                while task.cancelling() and not self._stopping.is_set():
                    task.uncancel()
            if is_batch:
                self._has_listed_outcomes = self._has_listed_outcomes or lists_outcomes(value)
                return result_of_batch(value, sum([one.size for one in deliveries]), self._has_listed_outcomes)
            result = result_of(value)
        except asyncio.CancelledError as error:
            if self._handle_cancellation(deliveries):
                return None
            result = error
        except BaseException as error:
            if not is_failure(error):
                raise
            # This includes SystemExit. Only a signal or worker.stop() ends the worker, never a handler.
            result = error
        return result

    async def to_outcome(self, delivery: Delivery, result: Outcome | BaseException) -> Outcome | None:
        """Convert the handler's result or error to the outcome to save.

        Return None if there is nothing to save, because the message was unclaimed or its lease was lost.
        """
        if not self.is_valid(delivery):
            return None
        outcome = result if isinstance(result, Outcome) else await self._failures.failed(delivery, result)
        return self._failures.finalize(delivery, outcome) if self.is_valid(delivery) else None

    def is_valid(self, delivery: Delivery) -> bool:
        """Return whether a result can still be saved for a message. If not, count it as discarded or lost."""
        if delivery.state is State.FINISHED:
            self._settler.counts.discarded += 1
            return False
        if delivery.lease_lost:
            self._settler.lose(delivery)
        return not delivery.lease_lost

    def _handle_cancellation(self, deliveries: Sequence[Delivery]) -> bool:
        """Unclaim the messages if the worker cancelled the handler, or if its thread runs on. Return whether it did.

        The worker cancels handlers when it stops, or when a lease was lost.

        Raises:
            CancelledError: the worker stops.
        """
        stops = self._stopping.is_set() and is_task_cancelled()
        if not stops and not any(delivery.lease_lost or delivery.is_in_thread for delivery in deliveries):
            return False
        for delivery in deliveries:
            if delivery.lease_lost:
                self._settler.lose(delivery)
        self._settler.unclaim(deliveries)
        if stops:
            raise asyncio.CancelledError
        return True
