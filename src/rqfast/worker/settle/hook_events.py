"""Sends the events of a subscription to its hooks."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import copy_context

from ...hooks import Event, HookSet, call_hooks, hook_context
from ..delivery import Delivery
from ..outcomes import Outcome

NO_CONTEXT: AbstractContextManager[None] = nullcontext()


class EventEmitter:
    """Creates events for the hooks that want them. `queue` is the name of the queue or table."""

    def __init__(self, name: str, queue: str, hooks: HookSet, now: Callable[[], float]) -> None:
        self._name = name
        self._queue = queue
        self.hooks = hooks
        self.has_hooks: bool = any(vars(hooks).values())
        self._now = now

    def claimed(self, deliveries: Sequence[Delivery], waited: float) -> AbstractContextManager[None]:
        """Report messages that go to a handler. Call the handler and start to settle within the returned context."""
        hooks = self.hooks
        if not hooks.claimed and not hooks.handling:
            return NO_CONTEXT
        return self._around(deliveries, waited)

    @contextmanager
    def _around(self, deliveries: Sequence[Delivery], waited: float) -> Iterator[None]:
        hooks, events = self.hooks, []
        for delivery in deliveries:
            event = self._event(delivery)
            event.seconds, event.waited = event.age, waited
            events.append(event)
            call_hooks(hooks.claimed, "claimed", event)
        with hook_context(hooks.handling, events):
            yield
        for delivery in deliveries:
            delivery.context = copy_context()

    def emit(self, method: str, delivery: Delivery, outcome: Outcome | None = None) -> None:
        """Call `handled`, `settled` or `lost` of the hooks that want it."""
        if hooks := getattr(self.hooks, method):
            event = self._event(delivery, outcome)
            if method == "settled":
                event.settling = delivery.settling_seconds
            if delivery.context is None:
                call_hooks(hooks, method, event)
            else:
                delivery.context.run(call_hooks, hooks, method, event)

    def extended(self, delivery: Delivery, seconds: float) -> None:
        """Report that the lease was extended, and how long the call took."""
        if self.hooks.extended:
            message = delivery.message
            event = Event(self._name, message.group_id, message.seq, message.attempts, seconds, queue=self._queue)
            call_hooks(self.hooks.extended, "extended", event)

    def _event(self, delivery: Delivery, outcome: Outcome | None = None) -> Event:
        message, seconds = delivery.message, delivery.duration
        event = Event(self._name, message.group_id, message.seq, message.attempts, seconds, queue=self._queue)
        event.headers, event.error = message.headers, delivery.error
        if outcome is not None:
            event.outcome, event.delay = outcome.name, outcome.delay
        published_at: float | None = getattr(message, "published_at", None)
        if published_at is not None:
            event.age = max(0.0, self._now() - published_at)
        return event
