"""Metrics for Prometheus: `Metrics` counts what a process does, and `QueueCollector` reads the state of a queue.

>>> from prometheus_client import start_http_server
>>> worker = Worker(url, hooks=[Metrics()])
>>> QueueCollector(url)
>>> start_http_server(9000)

Labels are the names of subscriptions, outcomes, methods and queues. There are too many groups to use them as labels.
"""

from __future__ import annotations

import threading
from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate
from typing import Any
from weakref import WeakKeyDictionary

from ..texts.extras import how_to_install

try:
    from prometheus_client.core import CounterMetricFamily, HistogramMetricFamily, Metric
    from prometheus_client.registry import REGISTRY, Collector, CollectorRegistry
except ModuleNotFoundError as _error:
    if (_error.name or "").partition(".")[0] != "prometheus_client":
        raise
    raise ModuleNotFoundError(
        f"rqfast.observe.prometheus needs prometheus-client; {how_to_install('prometheus')}",
        name=_error.name,
    ) from None

from ..hooks import Event, Hooks, Sending
from ..worker.outcomes import FINAL_OUTCOMES
from .queue_collector import QueueCollector

__all__ = ["Metrics", "QueueCollector"]

# The upper bounds of the buckets of histograms.
SECONDS = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0, 60.0)
LAGS = (*SECONDS[2:], 300.0, 1800.0, 7200.0, 86400.0)
ATTEMPTS = (1.0, 2.0, 3.0, 5.0, 10.0, 20.0, 50.0, 100.0)

# The `Metrics` that each registry reads. Later ones add to its counts, because a registry accepts each name only once.
_registered: WeakKeyDictionary[CollectorRegistry, Metrics] = WeakKeyDictionary()
_registering = threading.Lock()


class Metrics(Hooks, Collector):
    """Counts what the workers and transports of this process do. Pass it to them in `hooks`.

    All `Metrics` with the same registry share their counts. Counting a message takes 1 to 2 µs. The multi-process mode
    of prometheus_client is not supported, so each process must serve its own metrics. `rqfast work --metrics-port`
    serves those of several processes together.

    Args:
        registry: The registry that reads the metrics. None if you read them yourself.

    Example:
        >>> metrics = Metrics()
        >>> worker = Worker(url, hooks=[metrics])
        >>> queue = connect(url, hooks=[metrics])
    """

    def __init__(self, registry: CollectorRegistry | None = REGISTRY) -> None:
        self._subscriptions = _Families(
            "subscription",
            claims=("rqfast_claims", "Messages passed to a handler."),
            errors=("rqfast_handler_errors", "Exceptions raised by handlers."),
            lost=("rqfast_leases_lost", "Leases lost while a handler was running."),
            extended=("rqfast_leases_extended", "Extended leases."),
            waits=("rqfast_claim_wait_seconds", "How long a worker slot was free before it got a message.", SECONDS),
            works=("rqfast_handle_seconds", "How long handlers ran.", SECONDS),
            settles=("rqfast_settle_seconds", "How long it took to save an outcome.", SECONDS),
            lags=("rqfast_lag_seconds", "Time from publishing a message to its final outcome.", LAGS),
            attempts=("rqfast_attempts", "Deliveries of a message until its final outcome.", ATTEMPTS),
        )
        self._calls = _Families(
            "call",
            messages=("rqfast_published", "Published messages."),
            failures=("rqfast_publish_failures", "Failed publishing calls."),
            works=("rqfast_publish_seconds", "How long publishing calls took.", SECONDS),
        )
        self._outcomes: Counter[tuple[str, str]] = Counter()
        self._lock = threading.Lock()
        if registry is not None:
            self._register(registry)

    def _register(self, registry: CollectorRegistry) -> None:
        with _registering:
            try:
                registry.register(self)
                _registered[registry] = self
            except ValueError:
                other = _registered.get(registry)
                if other is None:
                    raise
                vars(self).update(vars(other))

    def collect(self) -> Iterator[Metric]:
        """Yield the metrics. The registry calls this method."""
        labels = ["subscription", "outcome"]
        outcomes = CounterMetricFamily("rqfast_handled", "Handled messages by outcome.", labels=labels)
        with self._lock:
            for names, count in self._outcomes.items():
                outcomes.add_metric(names, count)
            metrics = [outcomes, *self._subscriptions.collect(), *self._calls.collect()]
        yield from metrics

    # -- hooks --------------------------------------------------------------------------------------------

    def publishing(self, sending: Sending) -> Callable[[Sending], object]:
        """See `Hooks.publishing`."""
        return self._publish_ended

    def _publish_ended(self, sending: Sending) -> None:
        with self._lock:
            call = self._calls[sending.call]
            call["messages"] += sending.count
            call["failures"] += sending.error is not None
            call["works"].add(sending.seconds)

    def claimed(self, event: Event) -> None:
        """See `Hooks.claimed`."""
        with self._lock:
            subscription = self._subscriptions[event.subscription]
            subscription["claims"] += 1
            if event.waited is not None:
                subscription["waits"].add(event.waited)

    def settled(self, event: Event) -> None:
        """See `Hooks.settled`."""
        with self._lock:
            self._outcomes[event.subscription, event.outcome] += 1
            subscription = self._subscriptions[event.subscription]
            subscription["errors"] += event.error is not None
            if event.seconds is not None:
                subscription["works"].add(event.seconds)
            if event.settling is not None:
                subscription["settles"].add(event.settling)
            if event.outcome in FINAL_OUTCOMES:
                subscription["attempts"].add(event.attempt)
                if event.age is not None:
                    subscription["lags"].add(event.age)

    def lost(self, event: Event) -> None:
        """See `Hooks.lost`."""
        with self._lock:
            self._subscriptions[event.subscription]["lost"] += 1

    def extended(self, event: Event) -> None:
        """See `Hooks.extended`."""
        with self._lock:
            self._subscriptions[event.subscription]["extended"] += 1


class _Families(dict[str, dict[str, Any]]):
    """Counters and histograms with the same label. The keys are the label's values, and then short names.

    The classes of prometheus_client would take five times as long, because each value has its own lock.

    Args:
        metrics: The name and the description of each metric. For a histogram, also the bounds of its buckets.
    """

    def __init__(self, label: str, **metrics: tuple[Any, ...]) -> None:
        super().__init__()
        self._label = label
        self._metrics = metrics

    def __missing__(self, value: str) -> dict[str, Any]:
        self[value] = {key: _Histogram(*bounds) if bounds else 0 for key, (_, _, *bounds) in self._metrics.items()}
        return self[value]

    def collect(self) -> Iterator[Metric]:
        for key, (name, text, *bounds) in self._metrics.items():
            if bounds:
                histogram = HistogramMetricFamily(name, text, labels=[self._label])
                for value, found in self.items():
                    histogram.add_metric([value], found[key].buckets(), found[key].total)
                yield histogram
            else:
                counter = CounterMetricFamily(name, text, labels=[self._label])
                for value, found in self.items():
                    counter.add_metric([value], found[key])
                yield counter


class _Histogram:
    """Counts values in buckets with these upper bounds, and larger values in one more bucket."""

    __slots__ = ("_bounds", "_counts", "total")

    def __init__(self, bounds: Sequence[float]) -> None:
        self._bounds = bounds
        self._counts = [0] * (len(bounds) + 1)
        self.total: float = 0.0

    def add(self, value: float) -> None:
        self._counts[bisect_left(self._bounds, value)] += 1
        self.total += value

    def buckets(self) -> list[tuple[str, float]]:
        """Return each bound with the number of values up to it."""
        return list(zip([*map(str, self._bounds), "+Inf"], map(float, accumulate(self._counts)), strict=True))
