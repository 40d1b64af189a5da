"""A signal handler, `__del__` or log handler may call the queue while its thread is inside another call."""

from __future__ import annotations

import contextlib
import itertools
import logging
import signal
import sqlite3
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from pathlib import Path
from typing import Any

import pytest

import rqfast
from rqfast import Lease
from tests.contract.at_line import run_at_each_line
from tests.support.views import QueueUnderTest, View

SIGNALS = 100
SIGNALS_SECONDS = 60.0


@pytest.fixture
def queue(tmp_path: Path) -> Iterator[Any]:
    with rqfast.connect(f"sqlite:///{tmp_path.as_posix()}/queue.db", synchronous="OFF") as transport:
        yield transport


class Ledger:
    """Calls the queue and records what the calls return. In the end, the records must match the database."""

    def __init__(self, queue: Any) -> None:
        self._queue = queue
        self._numbers = itertools.count()
        self.published: dict[int, int] = {}  # event -> seq
        self.soon: dict[int, Future[int]] = {}
        self.claimed: list[int] = []
        self.refused = 0

    def publish(self) -> None:
        event = next(self._numbers)
        self.published[event] = self._queue.publish(f"group {event % 7}", event)

    def publish_soon(self) -> None:
        event = next(self._numbers)
        self.soon[event] = self._queue.publish_soon(f"group {event % 7}", event)

    def publish_many(self) -> None:
        events = [next(self._numbers) for _ in range(3)]
        seqs = self._queue.publish_many([(f"group {event % 7}", event) for event in events])
        self.published.update(zip(events, seqs, strict=True))

    def claim(self) -> None:
        """Claim a message, then another one together with the acknowledgement of the first."""
        lease = self._queue.claim()
        if lease is not None:
            self.claimed.append(lease.event)
            lease = self._queue.claim(ack=lease)
        if lease is not None:
            self.claimed.append(lease.event)
            self._queue.ack(lease)

    def read(self) -> None:
        self._queue.stats()

    def use_nested(self) -> None:
        """Use the queue from inside another call. Each call works, or is refused before anything happens."""
        self.publish_soon()
        for call in (self.publish, self.claim, self.read):
            try:
                call()
            except rqfast.RqfastError as error:
                if "inside another call" not in str(error):
                    raise
                self.refused += 1

    def check(self) -> None:
        """Claim what is left. Every confirmed message was stored once and claimed once, and there are no others."""
        self._queue.flush()
        while self._queue.stats().ready:
            self.claim()
        assert self._queue.stats().messages == 0, "a message is leased to nobody"
        self.published.update({event: future.result(10) for event, future in self.soon.items()})
        assert sorted(self.claimed) == sorted(self.published)
        assert len(set(self.published.values())) == len(self.published)


@pytest.mark.slow
@pytest.mark.parametrize("outer", ["publish", "publish_soon", "publish_many", "claim", "read"])
def test_a_nested_call_at_any_line(queue: Any, outer: str) -> None:
    ledger = Ledger(queue)
    for _ in range(100):
        ledger.publish()
    lines = list(run_at_each_line(getattr(ledger, outer), ledger.use_nested))
    assert len(lines) > 10
    ledger.check()


@pytest.mark.skipif(not hasattr(signal, "setitimer"), reason="Windows has no setitimer")
def test_signal_handlers_that_use_the_queue(queue: Any) -> None:
    ledger = Ledger(queue)
    handled = 0

    def handle(*_: object) -> None:
        nonlocal handled
        handled += 1
        ledger.use_nested()

    # Not SIGALRM, which ends tests that hang.
    before = signal.signal(signal.SIGVTALRM, handle)
    signal.setitimer(signal.ITIMER_VIRTUAL, 0.001, 0.001)
    end = time.monotonic() + SIGNALS_SECONDS
    try:
        while handled < SIGNALS and time.monotonic() < end:
            ledger.publish()
            ledger.publish_many()
            ledger.claim()
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, before)
    assert handled >= SIGNALS, f"waited {SIGNALS_SECONDS:g} s for {SIGNALS} signals"
    ledger.check()


def test_a_nested_call_in_the_same_transaction_of_the_caller(queue: Any, tmp_path: Path) -> None:
    confirmed = []
    with contextlib.closing(sqlite3.connect(tmp_path / "queue.db")) as own:

        def publish() -> None:
            confirmed.append(queue.publish("g", 1, connection=own))

        def publish_nested() -> None:
            with contextlib.suppress(rqfast.RqfastError):
                publish()

        lines = list(run_at_each_line(publish, publish_nested))
        own.commit()
    assert len(lines) < len(confirmed) < 2 * len(lines)
    assert [message.seq for message in queue.peek("g", limit=1000)] == sorted(confirmed)


@pytest.mark.slow
def test_closing_at_any_line(tmp_path: Path) -> None:
    url = f"sqlite:///{tmp_path.as_posix()}/queue.db"
    queue = rqfast.connect(url, synchronous="OFF")
    published = refused = closed = 0

    def publish() -> None:
        nonlocal published
        with contextlib.suppress(rqfast.Closed):
            queue.publish("g", 1)
            published += 1

    def close() -> None:
        nonlocal refused, closed
        try:
            queue.close()
            closed += 1
        except rqfast.RqfastError as error:
            if "inside another call" not in str(error):
                raise
            refused += 1

    for _ in run_at_each_line(publish, close):
        queue.close()
        queue = rqfast.connect(url, synchronous="OFF")
    assert refused > 0 and closed > 0
    assert queue.stats().messages == published
    queue.close()


class PublishingHandler(logging.Handler):
    """A log handler that publishes each warning."""

    def __init__(self, publish: Callable[..., object]) -> None:
        super().__init__(logging.WARNING)
        self._publish = publish

    def emit(self, record: logging.LogRecord) -> None:
        self._publish("log", record.getMessage())


@contextlib.contextmanager
def warnings_published(view: Any) -> Iterator[None]:
    """Publish the warnings of rqfast through this view."""
    # An async transport is used on its loop, where its log lines are written.
    handler = PublishingHandler(getattr(view, "transport", view).publish)
    log = logging.getLogger("rqfast")
    log.addHandler(handler)
    try:
        yield
    finally:
        log.removeHandler(handler)


def lost_lease(view: View) -> Lease[Any]:
    view.publish("g", 1)
    lease = view.claim()
    assert lease is not None
    view.ack(lease)
    return lease


def test_a_log_handler_that_publishes_a_lost_lease(q: QueueUnderTest) -> None:
    view = q.open(lost="warn")
    lease = lost_lease(view)
    with warnings_published(view):
        view.ack(lease)
        found = view.claim(wait=30)
    assert found is not None and "lease" in found.event


def test_a_log_handler_that_publishes_the_lost_lease_of_a_claim(embedded_q: QueueUnderTest) -> None:
    view = embedded_q.open(lost="warn")
    lease = lost_lease(view)
    with warnings_published(view):
        found = view.claim(wait=30, ack=lease)
    assert found is not None and "lease" in found.event
