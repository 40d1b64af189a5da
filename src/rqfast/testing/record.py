"""Records what handlers get and return."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from copy import copy, deepcopy
from dataclasses import dataclass, field
from typing import Any

from ..errors import ConfigError
from ..hooks import Event, Hooks
from ..worker.call.results import result_of, result_of_batch
from ..worker.lifecycle.running_worker import RunningWorker
from ..worker.outcomes import FINAL_OUTCOMES, Counts
from ..worker.subscription import Subscription

# How many deliveries an error shows.
MAX_SHOWN = 20

# A message that is delivered this often while the clock does not move is retried forever.
MAX_DELIVERIES_PER_TICK = 100


@dataclass(slots=True)
class Handled:
    """One delivery of a message to a handler.

    Attributes:
        subscription: the subscription's name.
        payload: a copy of what the handler got. For a batch, one item of the list.
        group: the message's group.
        attempt: which delivery of the message this was, starting at 1.
        seq: the message's seq, or the id of the row.
        outcome: the handler's `Outcome`, or the exception that it raised. None while it is running.
        steps: the results of the handler's steps, by name. None for a sleep, and until the step has ended.
    """

    subscription: str
    payload: Any
    group: str
    attempt: int
    seq: Any
    outcome: Any = None
    steps: Mapping[str, Any] = field(default_factory=dict)


class DeliveryLog(Hooks):
    """The deliveries of a test, and how they ended, in the order in which they started.

    Args:
        subscriptions: the names of the worker's subscriptions.
        on_change: called from any thread after each change.

    Attributes:
        version: grows with each change.
    """

    def __init__(self, subscriptions: Sequence[str], on_change: Callable[[], None]) -> None:
        self.subscriptions = subscriptions
        self.deliveries: list[Handled] = []
        self.ends: list[Event] = []
        self.version: int = 0
        self._tries: Counter[Any] = Counter()
        self._running: dict[tuple[str, Any], tuple[Handled, Any]] = {}
        self._on_change = on_change

    def _changed(self) -> None:
        self.version += 1
        self._on_change()

    # -- recording ----------------------------------------------------------------------------------------

    def claimed(self, event: Event) -> None:
        """See `Hooks.claimed`."""
        self._changed()

    def handled(self, event: Event) -> None:
        """Correct the outcome if a sleep, a timeout or a step has decided it, and not the handler."""
        found = self._running.pop((event.subscription, event.seq), None)
        if found is not None:
            handled, context = found
            handled.outcome = context._call.steps.asleep or event.error or handled.outcome

    def settled(self, event: Event) -> None:
        """See `Hooks.settled`."""
        self.ends.append(event)
        self._changed()

    lost = settled

    def wrap(self, subscription: Subscription) -> Subscription:
        """Return a copy of a subscription whose handler is recorded."""
        handler, signature = subscription.handler, subscription.signature

        def call(payload: Any, context: Any) -> Any:
            deliveries = self._start(subscription, payload, context)
            try:
                result: Any = handler(payload, context) if signature.takes_context else handler(payload)
            except BaseException as error:
                self._record_error(deliveries, error)
                raise
            if signature.is_async or asyncio.iscoroutine(result):
                return self._record_async(deliveries, result, signature.takes_list)
            return self._record_result(deliveries, result, signature.takes_list)

        wrapped = copy(subscription)
        wrapped.handler = call
        # What a test sees must not depend on how long its handlers take.
        wrapped._adapts = False
        wrapped.signature = signature._replace(takes_context=True)
        return wrapped

    def _start(self, subscription: Subscription, payload: Any, context: Any) -> list[Handled]:
        is_batch = subscription.signature.takes_list
        payloads, contexts = (payload, context) if is_batch else ([payload], [context])
        deliveries = [
            Handled(
                subscription.name, snapshot(item), one.group, one.attempt, one.id, steps=one._delivery.progress.steps
            )
            for item, one in zip(payloads, contexts, strict=True)
        ]
        self.deliveries += deliveries
        for handled, one in zip(deliveries, contexts, strict=True):
            self._running[subscription.name, one.id] = handled, one
        self._tries.update((subscription.name, one.id) for one in contexts)
        self._changed()
        return deliveries

    async def _record_async(self, deliveries: list[Handled], running: Awaitable[Any], is_batch: bool) -> Any:
        try:
            return self._record_result(deliveries, await running, is_batch)
        except BaseException as error:
            self._record_error(deliveries, error)
            raise

    def _record_result(self, deliveries: list[Handled], value: Any, is_batch: bool) -> Any:
        result = result_of_batch(value, len(deliveries), False) if is_batch else result_of(value)
        results = result if isinstance(result, list) else [result] * len(deliveries)
        for delivery, one in zip(deliveries, results, strict=True):
            delivery.outcome = one
        self._changed()
        return value

    def _record_error(self, deliveries: list[Handled], error: BaseException) -> None:
        for delivery in deliveries:
            delivery.outcome = error
        self._changed()

    # -- reading ------------------------------------------------------------------------------------------

    def is_finished(self, seq: Any, since: int) -> bool:
        """Return whether a message was settled and is not retried before the clock moves.

        Args:
            since: ignore this many settlements at the start.
        """
        return any(one.seq == seq and (one.outcome in FINAL_OUTCOMES or one.delay > 0) for one in self.ends[since:])

    def describe(self, seq: Any) -> str:
        """Describe for an error what happened to a message."""
        tries = [one for one in self.deliveries if one.seq == seq]
        if not tries:
            return "it was not delivered"
        last = tries[-1]
        if last.outcome is None:
            before = f", and the outcome before was {tries[-2].outcome!r}" if tries[1:] else ""
            return f"{last.subscription!r} is still handling it (attempt {last.attempt}){before}"
        return f"{last.subscription!r} got it {len(tries)} times, and the last outcome was {last.outcome!r}"

    def clock_moved(self) -> None:
        """Reset the delivery counts, because the clock moved."""
        self._tries.clear()

    def check_tries(self) -> None:
        """Fail if a message is retried again and again while the clock does not move.

        Raises:
            AssertionError: there is such a message.
        """
        # The threads of plain handlers add to it. `dict.copy` is atomic.
        for (name, seq), count in dict.copy(self._tries).items():
            if count >= MAX_DELIVERIES_PER_TICK:
                raise AssertionError(
                    f"message {seq} was delivered {count} times without a delay: {self.describe(seq)}; set backoff= of "
                    f"{name!r} to add a delay, or max_attempts= to give up"
                )


class Deliveries:
    """What a test can ask about deliveries."""

    _log: DeliveryLog
    _run: RunningWorker

    @property
    def handled(self) -> list[Handled]:
        """The deliveries in the order in which they started."""
        return self._log.deliveries

    @property
    def settled(self) -> list[Event]:
        """How messages ended."""
        return self._log.ends

    @property
    def counts(self) -> Counts:
        """What the worker has done so far."""
        return self._run.counts

    def assert_handled(
        self,
        subscription: str | None = None,
        *payloads: Any,
        attempts: Sequence[int] | None = None,
        outcomes: Sequence[Any] | None = None,
        count: int | None = None,
    ) -> None:
        """Fail unless the handlers got exactly these payloads in this order.

        Args:
            subscription: check only the subscription of this name.
            *payloads: the payload of each delivery. A retried message has several deliveries.
            attempts: the attempt of each delivery.
            outcomes: the outcome of each delivery.
            count: the number of deliveries.

        Raises:
            AssertionError: the handlers got something else.
            ConfigError: there is no subscription of this name.
        """
        names = self._log.subscriptions
        if subscription is not None and subscription not in names:
            known = ", ".join(map(repr, names))
            raise ConfigError(f"there is no subscription {subscription!r}; the worker has {known}")
        who = subscription or "the worker"
        found = [one for one in self.handled if subscription in (None, one.subscription)]
        checks: list[tuple[str, Any, Any]] = [
            ("payloads", list(payloads) or None, [one.payload for one in found]),
            ("attempts", attempts and list(attempts), [one.attempt for one in found]),
            ("outcomes", outcomes and list(outcomes), [one.outcome for one in found]),
            ("number of messages", count, len(found)),
        ]
        for what, expected, actual in checks:
            if expected is not None and expected != actual:
                lines = [f"  {one}" for one in found[:MAX_SHOWN]] or ["  none"]
                if len(found) > MAX_SHOWN:
                    lines.append(f"  .. and {len(found) - MAX_SHOWN} more")
                deliveries = "\n".join(lines)
                raise AssertionError(
                    f"wrong {what} of {who}: expected {expected}, got {actual}; the deliveries were\n{deliveries}"
                )
        if not found and all(expected is None for _, expected, _ in checks):
            raise AssertionError(f"{who} got no messages")


def snapshot(payload: Any) -> Any:
    """Copy a payload, because the handler may change it. Return the payload itself if it cannot be copied."""
    try:
        return deepcopy(payload)
    except Exception:
        return payload
