"""Calls handlers: decodes payloads, runs the handler, and turns its result into outcomes."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator, Sequence
from typing import Any, TypeAlias

from .attempt import Attempt
from .delivery import Delivery, State
from .failures import is_failure, is_task_cancelled
from .outcomes import Ack, BatchAck, Outcome, as_outcome
from .settlement import Settler
from .sources import MessageSource
from .subscription import Subscription

log: logging.Logger = logging.getLogger("rqfast.worker")

CallResult: TypeAlias = Outcome | BaseException | list[Outcome] | None
"""The outcome or error of a call, or an outcome for each message. None means that they were unclaimed or lost."""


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
        self.decode: Callable[[Any], Any] = subscription.decoder or source.decode
        self._settler = settler
        self._failures = settler.failures
        self._stopping = stopping

    async def run(self, deliveries: list[Delivery], called: Attempt | None = None) -> list[tuple[Delivery, Outcome]]:
        """Return the outcome of each message, except for those that were unclaimed or lost.

        Args:
            called: the attempt of the only message, if `DirectCalls` has already called the handler.

        Raises:
            CancelledError: the worker stops, and the messages were unclaimed.
        """
        outcomes: list[tuple[Delivery, Outcome]] = []
        payloads: dict[Delivery, Any] = {}
        for delivery in deliveries:
            if delivery.needs_slot and (outcome := self._failures.attempts_exhausted(delivery)):
                outcomes.append((delivery, outcome))
                continue
            try:
                payloads[delivery] = None if called else self.decode(delivery.message)
            except BaseException as error:
                if not is_failure(error):
                    raise
                outcomes.append((delivery, self._failures.undecodable(delivery, error)))
        if self._subscription.batch is not None:
            return outcomes + await self._run_batch(payloads)
        result = await self.call(deliveries, payloads[delivery], called) if payloads else None
        if isinstance(result, BaseException) and (outcome := await self.to_outcome(delivery, result)):
            outcomes.append((delivery, outcome))
        return outcomes

    async def _run_batch(self, payloads: dict[Delivery, Any]) -> list[tuple[Delivery, Outcome]]:
        outcomes = []
        for call in self._calls(list(payloads)):
            result = await self.call(call, [payloads[delivery] for delivery in call])
            for delivery, own in zip(call, for_each(result, len(call)), strict=False):
                if outcome := await self.to_outcome(delivery, own):
                    outcomes.append((delivery, outcome))
        return outcomes

    def _calls(self, deliveries: list[Delivery]) -> Iterator[list[Delivery]]:
        """Split a batch. A message that keeps coming back gets its own call, or it would fail the others forever."""
        alone = [one for one in deliveries if self._failures.may_fail_its_batch(one)]
        if len(alone) < len(deliveries):
            yield [one for one in deliveries if one not in alone]
        for delivery in alone:
            if not self._discard_if_lost(delivery):
                yield [delivery]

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
                for delivery in deliveries:
                    delivery.has_returned = True
            finally:
                for delivery in deliveries:
                    delivery.end()
                # The handler may have been cancelled and returned a result all the same.
                task = deliveries[0].task
                while task.cancelling() and not self._stopping.is_set():
                    task.uncancel()
            if is_batch and isinstance(value, list | tuple):
                return _per_message(value, sum([one.size for one in deliveries]))
            result: BaseException = as_outcome(value)
        except asyncio.CancelledError as error:
            if self._handle_cancellation(deliveries):
                return None
            result = error
        except BaseException as error:
            if not is_failure(error):
                raise
            # This includes SystemExit. Only a signal or worker.stop() ends the worker, never a handler.
            result = error
        return self._for_batch(result, deliveries) if is_batch else result

    def _for_batch(self, result: BaseException, deliveries: list[Delivery]) -> CallResult:
        """Return what one outcome or error means for a whole batch."""
        if not isinstance(result, Outcome) or result.is_empty:
            return result
        if not isinstance(result, Ack) or self._subscription.inbox is not None:
            # It would be committed once for each message.
            return TypeError(
                "only an Ack of the queue's messages can commit publish= or with_statements= once for a whole batch; "
                "return a list with one outcome for each message"
            )
        if any(one.lease_lost or one.state is State.FINISHED for one in deliveries):
            self._settler.unclaim([one for one in deliveries if not self._discard_if_lost(one)])
            return None
        return BatchAck(result, deliveries) if deliveries[1:] or deliveries[0].rest else result

    async def to_outcome(self, delivery: Delivery, result: Outcome | BaseException) -> Outcome | None:
        """Convert the handler's result or error to the outcome to save.

        Return None if there is nothing to save, because the message was unclaimed or its lease was lost.
        """
        if self._discard_if_lost(delivery):
            return None
        outcome = result if isinstance(result, Outcome) else await self._failures.failed(delivery, result)
        return None if self._discard_if_lost(delivery) else self._failures.finalize(delivery, outcome)

    def _discard_if_lost(self, delivery: Delivery) -> bool:
        if delivery.state is State.FINISHED:
            self._settler.counts.discarded += 1
            return True
        if delivery.lease_lost:
            self._settler.lose(delivery)
        return delivery.lease_lost

    def _handle_cancellation(self, deliveries: Sequence[Delivery]) -> bool:
        """Unclaim the messages if the worker cancelled the handler. Return whether it did.

        The worker does so when it stops, or when a lease was lost.

        Raises:
            CancelledError: the worker stops.
        """
        stops = self._stopping.is_set() and is_task_cancelled()
        if not stops and not any(delivery.lease_lost for delivery in deliveries):
            return False
        for delivery in deliveries:
            if delivery.lease_lost:
                self._settler.lose(delivery)
            if stops and not self._subscription.signature.is_async:
                log.warning(
                    "%s: the handler of %s did not end in time; the message is returned to its group, and the result "
                    "of the handler will be discarded", self._subscription.name, delivery,
                )  # fmt: skip
        self._settler.unclaim(deliveries)
        if stops:
            raise asyncio.CancelledError
        return True


def _per_message(values: Sequence[Any], count: int) -> list[Outcome]:
    """Convert the list that a batch handler has returned to one outcome for each message."""
    if len(values) != count:
        raise TypeError(
            f"a batch handler must return one outcome, or one for each of its {count} messages, got {len(values)}"
        )
    return [as_outcome(one) for one in values]


def for_each(result: CallResult, count: int) -> Sequence[BaseException]:
    """Return the outcome or error of each message of a call."""
    return [] if result is None else result if isinstance(result, list) else [result] * count
