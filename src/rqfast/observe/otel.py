"""Traces and metrics for OpenTelemetry.

>>> tracing = Tracing()
>>> worker = Worker(url, hooks=[tracing, Metering()])
>>> queue = connect(url, hooks=[tracing])

Names and attributes follow the semantic conventions for messaging. Those of rqfast start with `messaging.rqfast.`. This
module only needs the OpenTelemetry API. Without an SDK, it records nothing and adds no headers.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial

from ..texts.extras import how_to_install

try:
    from opentelemetry import context as contexts
    from opentelemetry import metrics, propagate, trace
    from opentelemetry.context import Context
    from opentelemetry.metrics import MeterProvider
    from opentelemetry.propagators.textmap import TextMapPropagator
    from opentelemetry.trace import (
        Link,
        NonRecordingSpan,
        Span,
        SpanContext,
        SpanKind,
        Status,
        StatusCode,
        TracerProvider,
    )
except ModuleNotFoundError as _error:
    if (_error.name or "").partition(".")[0] != "opentelemetry":
        raise
    raise ModuleNotFoundError(
        f"rqfast.observe.otel needs opentelemetry-api; {how_to_install('otel')}", name=_error.name
    ) from None

from ..hooks import Event, Hooks, Sending
from ..messages import Header
from ..worker.outcomes import FINAL_OUTCOMES

__all__ = ["Metering", "Tracing"]

# The buckets of histograms. The first are those of OpenTelemetry's messaging conventions, in seconds.
DURATIONS = (0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1, 2.5, 5, 7.5, 10)
WAITS = (*DURATIONS, 30, 60, 300, 900, 3600, 21600)
ATTEMPTS = (1, 2, 3, 5, 10, 25, 100)

NAME = "rqfast"
DEFAULT = "default"

Attributes = dict[str, str | int | float | bool]

# The span of the handler that is running.
_process: ContextVar[Span | None] = ContextVar("rqfast_process", default=None)

# The span of the last handler, whose messages are being settled.
_settling: ContextVar[SpanContext | None] = ContextVar("rqfast_settling", default=None)


class Tracing(Hooks):
    """Records a span for each publishing call, each handler call, and each refused settlement.

    The headers of a message carry the span of its publisher, as `traceparent` or in the format of the propagator. The
    handler's span starts a new trace and links to it. Messages that a handler publishes belong to the handler's span.

    Args:
        tracer_provider: Defaults to the global one.
        parent: Make the handler's span a child of the publisher's span. Spans of batches are always linked instead.
        propagator: Defaults to the global one.

    Example:
        >>> worker = Worker(url, hooks=[Tracing(parent=True)])
    """

    def __init__(
        self,
        tracer_provider: TracerProvider | None = None,
        *,
        parent: bool = False,
        propagator: TextMapPropagator | None = None,
    ) -> None:
        self._tracer = trace.get_tracer(NAME, tracer_provider=tracer_provider)
        self._parent = parent
        self._propagator = propagator

    # -- producers ----------------------------------------------------------------------------------------

    def publishing(self, sending: Sending) -> Callable[[Sending], object] | None:
        """See `Hooks.publishing`."""
        attributes = _attributes(sending.call, "send", sending.queue)
        if sending.group:
            attributes["messaging.rqfast.message.group"] = sending.group
        if sending.count > 1:
            attributes["messaging.batch.message_count"] = sending.count
        span = self._tracer.start_span(
            f"{sending.call} {sending.queue or DEFAULT}",
            kind=SpanKind.PRODUCER,
            attributes=attributes,
            links=_links([self._extracted(sending.sent)]),
        )
        if not span.get_span_context().is_valid:
            return None
        (self._propagator or propagate).inject(sending.headers, context=trace.set_span_in_context(span))
        return partial(_end_publish_span, span)

    def _extracted(self, headers: Mapping[str, Header] | None) -> Context:
        carrier = {name: value for name, value in (headers or {}).items() if isinstance(value, str)}
        if not carrier:
            return Context()
        return (self._propagator or propagate).extract(carrier, context=Context())

    # -- consumers ----------------------------------------------------------------------------------------

    @contextmanager
    def handling(self, events: Sequence[Event]) -> Iterator[None]:
        """See `Hooks.handling`."""
        producers = [self._extracted(event.headers) for event in events]
        context = producers[0] if self._parent and len(events) == 1 else Context()
        span = self._tracer.start_span(
            f"process {events[0].queue or DEFAULT}",
            # Not the current context, whose span may be that of the program and would never end.
            context=context,
            kind=SpanKind.CONSUMER,
            attributes=_message_attributes(events),
            links=_links(producers),
        )
        token = contexts.attach(trace.set_span_in_context(span, context))
        mine = _process.set(span)
        try:
            yield
        finally:
            _process.reset(mine)
            contexts.detach(token)
            span.end()
            _settling.set(span.get_span_context())

    def handled(self, event: Event) -> None:
        """See `Hooks.handled`."""
        span = _process.get()
        if span is None:
            return
        span.set_attribute("messaging.rqfast.outcome", event.outcome)
        if event.error is not None:
            span.record_exception(event.error)
            _fail(span, event.error)

    def lost(self, event: Event) -> None:
        """See `Hooks.lost`."""
        span = _process.get()
        if span is not None:
            _mark_lost(span)
            return
        handled = _settling.get()
        if handled is not None and handled.is_valid:
            # The span of the handler has already ended, and may belong to a whole batch.
            span = self._tracer.start_span(
                f"settle {event.queue or DEFAULT}",
                context=trace.set_span_in_context(NonRecordingSpan(handled), Context()),
                kind=SpanKind.CLIENT,
                attributes=_message_attributes([event], "settle"),
            )
            _mark_lost(span)
            span.end()


class Metering(Hooks):
    """Records metrics of publishing calls and handlers.

    Args:
        meter_provider: Defaults to the global one.
    """

    def __init__(self, meter_provider: MeterProvider | None = None) -> None:
        meter = metrics.get_meter(NAME, meter_provider=meter_provider)
        count = meter.create_counter

        def measure(name: str, unit: str, about: str, buckets: tuple[float, ...] = DURATIONS) -> metrics.Histogram:
            try:
                return meter.create_histogram(name, unit, about, explicit_bucket_boundaries_advisory=buckets)
            except TypeError:  # OpenTelemetry before 1.30 takes buckets only from a view.
                return meter.create_histogram(name, unit, about)

        self._sent = count("messaging.client.sent.messages", "{message}", "Number of messages sent to the queue.")
        self._consumed = count(
            "messaging.client.consumed.messages", "{message}", "Number of messages passed to a handler."
        )
        self._lost = count("messaging.rqfast.leases.lost", "{lease}", "Leases lost while a handler ran.")
        self._operation = measure("messaging.client.operation.duration", "s", "Duration of calls that publish.")
        self._processing = measure("messaging.process.duration", "s", "Duration of handlers.")
        self._lag = measure("messaging.rqfast.lag", "s", "Time from publishing a message to its final outcome.", WAITS)
        self._waited = measure(
            "messaging.rqfast.claim.wait", "s", "How long a worker slot was free before it got a message.", WAITS
        )
        self._attempts = measure(
            "messaging.rqfast.attempts", "{delivery}", "Deliveries of a message until its final outcome.", ATTEMPTS
        )

    def publishing(self, sending: Sending) -> Callable[[Sending], object]:
        """See `Hooks.publishing`."""
        return self._publish_ended

    def _publish_ended(self, sending: Sending) -> None:
        attributes = _attributes(sending.call, "send", sending.queue)
        if sending.error is not None:
            attributes["error.type"] = _error_type(sending.error)
        self._operation.record(sending.seconds, attributes)
        if sending.count:
            self._sent.add(sending.count, attributes)

    def claimed(self, event: Event) -> None:
        """See `Hooks.claimed`."""
        attributes = _subscription_attributes(event)
        self._consumed.add(1, attributes)
        if event.waited is not None:
            self._waited.record(event.waited, attributes)

    def settled(self, event: Event) -> None:
        """See `Hooks.settled`."""
        attributes = _subscription_attributes(event)
        if event.outcome in FINAL_OUTCOMES:
            self._attempts.record(event.attempt, attributes)
            if event.age is not None:
                self._lag.record(event.age, attributes)
        attributes["messaging.rqfast.outcome"] = event.outcome
        if event.error is not None:
            attributes["error.type"] = _error_type(event.error)
        if event.seconds is not None:
            self._processing.record(event.seconds, attributes)

    def lost(self, event: Event) -> None:
        """See `Hooks.lost`."""
        self._lost.add(1, _subscription_attributes(event))


def _end_publish_span(span: Span, sending: Sending) -> None:
    if sending.seq is not None:
        span.set_attribute("messaging.message.id", str(sending.seq))
    elif sending.count > 1:
        span.set_attribute("messaging.batch.message_count", sending.count)
    if sending.error is not None:
        _fail(span, sending.error)
    span.end()


def _mark_lost(span: Span) -> None:
    span.set_attributes({"messaging.rqfast.outcome": "lost", "error.type": "LeaseLost"})
    span.set_status(Status(StatusCode.ERROR, "the lease was lost"))


def _fail(span: Span, error: BaseException) -> None:
    span.set_attribute("error.type", _error_type(error))
    span.set_status(Status(StatusCode.ERROR, str(error)))


def _error_type(error: BaseException) -> str:
    kind = type(error)
    return kind.__qualname__ if kind.__module__ == "builtins" else f"{kind.__module__}.{kind.__qualname__}"


def _attributes(name: str, kind: str, queue: str) -> Attributes:
    return {
        "messaging.system": NAME,
        "messaging.operation.name": name,
        "messaging.operation.type": kind,
        "messaging.destination.name": queue or DEFAULT,
    }


def _subscription_attributes(event: Event, operation: str = "process") -> Attributes:
    attributes = _attributes(operation, operation, event.queue)
    if event.subscription:
        attributes["messaging.consumer.group.name"] = event.subscription
    return attributes


def _message_attributes(events: Sequence[Event], operation: str = "process") -> Attributes:
    attributes = _subscription_attributes(events[0], operation)
    if len(events) > 1:
        attributes["messaging.batch.message_count"] = len(events)
        return attributes
    return attributes | {
        "messaging.message.id": str(events[0].seq),
        "messaging.rqfast.message.group": events[0].group,
        "messaging.rqfast.message.delivery_count": events[0].attempt,
    }


def _links(producers: Sequence[Context]) -> list[Link]:
    spans = [trace.get_current_span(context).get_span_context() for context in producers]
    unique = {(span.trace_id, span.span_id): span for span in spans if span.is_valid}
    return [Link(span) for span in unique.values()]
