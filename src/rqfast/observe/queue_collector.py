"""Metrics of the state of a queue, read at each scrape of Prometheus."""

import logging
import os
import threading
import time
from collections.abc import Iterable, Iterator, Sequence
from concurrent import futures
from functools import partial
from typing import Any, NamedTuple

from prometheus_client.core import GaugeMetricFamily, Metric
from prometheus_client.registry import REGISTRY, Collector, CollectorRegistry

from ..arguments import validation
from ..arguments.database_url import parse_database_url
from ..errors import ConfigError, RqfastError
from ..interrupts import raise_interrupt
from ..maintenance.schema_admin import refuse_old_file
from ..messages import Stats
from ..sql.names import queue_of
from ..texts.redaction import redact_options, redact_url
from ..transport.connect import connect
from ..transport.operating.backlogs import SubscriptionStats, count_backlogs
from ..transport.sync import Transport
from .metrics import count_by_state

log: logging.Logger = logging.getLogger("rqfast.observe")

# The label of the default queue. Prometheus ignores empty labels.
DEFAULT = "default"


class TimedStats(NamedTuple):
    """The stats of a queue, and how long it took to read them."""

    stats: Stats
    seconds: float
    subscriptions: Sequence[SubscriptionStats] = ()


class QueueCollector(Collector):
    """Reads `Transport.stats` and the subscriptions at each scrape. One process per queue is enough.

    If the queue does not answer in time, `rqfast_up` is 0 and its other metrics are missing. The scrape does not fail.
    If it answers late, the next scrape shows that answer unless a newer one comes in time.

    Args:
        source: A URL or path for `connect`, or None to use RQFAST_URL. The queue must exist. It is opened at the first
            scrape. You can also pass an open blocking transport, which you must close yourself.
        queues: The names of the queues, if `source` is a URL. None is the default queue, and its label is "default".
        registry: The registry that reads the metrics. None if you read them yourself.
        timeout: How long a scrape waits, in seconds.
        **options: Options of `connect`.

    Raises:
        ConfigError: An argument is invalid.

    Example:
        >>> QueueCollector("http://node1:4001,node2:4001", queues=["orders", "mails"])
    """

    def __init__(
        self,
        source: str | os.PathLike[str] | Transport[Any] | None = None,
        queues: Iterable[str | None] = (None,),
        *,
        registry: CollectorRegistry | None = REGISTRY,
        timeout: float = 2.0,
        **options: Any,
    ) -> None:
        source, options = redact_url(source), redact_options(options)
        self._timeout = validation.option_seconds(timeout, "timeout")
        self._registry = registry
        if isinstance(source, Transport) and hasattr(source, "_options"):
            if options or tuple(queues) != (None,):
                raise ConfigError("an open transport already has its options; pass neither queues= nor other options")
            self._readers: list[_StatsReader] = [_StatsReader(source._options.queue, source)]
        elif "queue" in options:
            raise ConfigError(f"use queues=[{options['queue']!r}] instead of queue=")
        elif source is None or isinstance(source, str | os.PathLike):
            self._readers = [_StatsReader(name, None, source, options) for name in _names(queues)]
        else:
            raise ConfigError(f"source must be a URL, a path or a blocking transport, got {type(source).__name__}")
        if registry is not None:
            registry.register(self)

    def describe(self) -> Iterable[Metric]:
        """Return the metrics without values. The registry calls this method, and it does not read the queue."""
        return _families([])

    def collect(self) -> Iterator[Metric]:
        """Read the queues and yield the metrics. The registry calls this method."""
        deadline = time.monotonic() + self._timeout
        started = [(reader, reader.start()) for reader in self._readers]
        yield from _families([(reader.queue, reader.wait(reading, deadline)) for reader, reading in started])

    def close(self) -> None:
        """Unregister the collector and close its connections."""
        if self._registry is not None:
            self._registry.unregister(self)
            self._registry = None
        for reader in self._readers:
            reader.close()


class _StatsReader:
    """Reads the stats of one queue."""

    def __init__(
        self, queue: str | None, transport: Any, url: Any = None, options: dict[str, Any] | None = None
    ) -> None:
        self.queue = queue or DEFAULT
        self._open: tuple[Any, dict[str, Any]] = (url, {"queue": queue, "create": False} | (options or {}))
        self._transport: Transport[Any] | None = transport
        self._owns = transport is None
        self._pid = os.getpid()
        self._lock = threading.Lock()
        self._reading: futures.Future[TimedStats] | None = None
        # The last read that has ended, if it succeeded after its scrape had given up.
        self._late: futures.Future[TimedStats] | None = None
        self._was_missed = False
        self._closed = False
        self._is_up = True

    def start(self) -> futures.Future[TimedStats]:
        """Start to read in a thread, unless the read of an earlier scrape is still running."""
        if self._pid != os.getpid():
            # A read that was running at a fork never ends in the child.
            self._pid, self._lock, self._reading = os.getpid(), threading.Lock(), None
        with self._lock:
            if self._reading is None or self._reading.done():
                is_late = self._reading is not None and self._was_missed and self._reading.exception() is None
                self._late, self._was_missed = self._reading if is_late else None, False
                self._reading = futures.Future()
                name = f"rqfast-stats-{self.queue}"
                threading.Thread(target=self._read, args=(self._reading,), name=name, daemon=True).start()
            return self._reading

    def _read(self, reading: futures.Future[TimedStats]) -> None:
        try:
            start = time.monotonic()
            if self._transport is None and not self._closed:
                url, options = self._open
                refuse_old_file(parse_database_url(url), queue_of(options.get("queue"), options.get("prefix")) or "")
                self._transport = connect(url, **options)
            if self._closed or self._transport is None:
                # The collector was closed while the transport was opened.
                self.close()
                raise RqfastError("the collector is closed")
            stats, subscriptions = self._transport.stats(), count_backlogs(self._transport)
            reading.set_result(TimedStats(stats, time.monotonic() - start, subscriptions))
        except Exception as error:
            reading.set_exception(error)

    def wait(self, reading: futures.Future[TimedStats], deadline: float) -> TimedStats | None:
        """Return the stats, those of the last read if that was slow too, or None."""
        if not futures.wait([reading], max(0.0, deadline - time.monotonic())).done:
            self._was_missed = True
            reading = self._late or reading
        try:
            stats = reading.result(0.0)
        except Exception as error:
            raise_interrupt(error)
            if self._is_up:
                reason = str(error) if reading.done() else "no answer in time"
                log.warning("cannot read the stats of queue %r for Prometheus: %s", self.queue, reason)
            self._is_up = False
            return None
        if not self._is_up:
            log.info("can read the stats of queue %r for Prometheus again", self.queue)
        self._is_up = True
        return stats

    def close(self) -> None:
        self._closed = True
        if self._transport is not None and self._owns:
            self._transport.close()


def _names(queues: Any) -> list[str | None]:
    if isinstance(queues, str) or not isinstance(queues, Iterable):
        raise ConfigError(f"queues must be a list of names, got {type(queues).__name__}")
    names = list(dict.fromkeys(queues))
    if not names:
        raise ConfigError("queues must not be empty; use None for the default queue")
    return names


def _families(readings: Sequence[tuple[str, TimedStats | None]]) -> list[Metric]:
    gauge = partial(GaugeMetricFamily, labels=["queue"])
    up = gauge("rqfast_up", "Whether the queue could be read.")
    seconds = gauge("rqfast_stats_seconds", "How long it took to read the queue.")
    messages = GaugeMetricFamily("rqfast_messages", "Messages in the queue by state.", labels=["queue", "state"])
    gauges = {
        "groups": gauge("rqfast_groups", "Groups that have messages or are paused."),
        "paused": gauge("rqfast_paused_groups", "Paused groups."),
        "queue_paused": gauge("rqfast_queue_paused", "Whether the whole queue is paused."),
        "dead": gauge("rqfast_dead_letters", "Dead letters."),
        "workers": gauge("rqfast_workers", "Processes that run a Worker, without those that call claim themselves."),
        "oldest_ready_age": gauge(
            "rqfast_oldest_ready_age_seconds", "How long the oldest ready message has waited. 0 if none is ready."
        ),
        "oldest_running_age": gauge(
            "rqfast_oldest_running_age_seconds", "How long the oldest running message has been running. 0 if none is."
        ),
    }
    for queue, reading in readings:
        up.add_metric([queue], 0.0 if reading is None else 1.0)
        if reading is None:
            continue
        seconds.add_metric([queue], reading.seconds)
        for state, count in count_by_state(reading.stats).items():
            messages.add_metric([queue, state], count)
        for name, family in gauges.items():
            family.add_metric([queue], float(getattr(reading.stats, name) or 0))
    return [up, seconds, messages, *gauges.values(), *_subscription_families(readings)]


def _subscription_families(readings: Sequence[tuple[str, TimedStats | None]]) -> list[Metric]:
    gauge = partial(GaugeMetricFamily, labels=["queue", "subscription"])
    always = {
        "workers": gauge("rqfast_subscription_workers", "Live workers that have the subscription."),
        "paused": gauge("rqfast_subscription_paused", "Whether the subscription is paused."),
    }
    gauges = always | {
        "groups": gauge("rqfast_subscription_groups", "Groups of the subscription that have messages or are paused."),
        "backlog": gauge("rqfast_subscription_backlog", "Messages in the groups of the subscription."),
        "oldest_age": gauge("rqfast_subscription_oldest_age_seconds", "The age of its oldest message. 0 without one."),
        "dead": gauge("rqfast_subscription_dead_letters", "Dead letters of the groups of the subscription."),
    }
    for queue, reading in readings:
        for one in reading.subscriptions if reading else ():
            for name, family in (always if one.backlog is None else gauges).items():
                family.add_metric([queue, one.name], float(getattr(one, name) or 0))
    return list(gauges.values())
