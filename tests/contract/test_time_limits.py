"""An exception from a signal handler reaches the caller. Celery and RQ end a job by raising from one."""

from __future__ import annotations

import asyncio
import gc
import itertools
import json
import pickle
import signal
import sqlite3
import sys
import threading
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from decimal import Decimal
from enum import Enum, StrEnum
from functools import partial
from pathlib import Path
from typing import Any

import pytest

import rqfast
from rqfast.dispatch.producers.publish_many import GRACE
from rqfast.observe import handling
from tests.contract.at_line import run_at_line

pytestmark = pytest.mark.skipif(not hasattr(signal, "SIGUSR1"), reason="Windows has no signals for programs")


class SoftTimeLimitExceeded(Exception):
    pass


class TimeLimit:
    """A signal handler that raises once, so that a second attempt would succeed."""

    def __init__(self, kind: type[Exception]) -> None:
        self.kind = kind
        self.error: Exception | None = None
        self.is_armed = False

    def on_signal(self, *_: object) -> None:
        self.error = self.kind("the job took too long")
        raise self.error

    def expire(self, result: Any = None) -> Any:
        if self.is_armed:
            self.is_armed = False
            signal.raise_signal(signal.SIGUSR1)
        return result

    @contextmanager
    def reaches_caller(self) -> Iterator[None]:
        self.is_armed = True
        with pytest.raises(self.kind) as caught:
            yield
        assert caught.value is self.error


@pytest.fixture(params=[SoftTimeLimitExceeded, TimeoutError, RuntimeError, TypeError, ValueError])
def limit(request: pytest.FixtureRequest) -> Iterator[TimeLimit]:
    limit = TimeLimit(request.param)
    before = signal.signal(signal.SIGUSR1, limit.on_signal)
    yield limit
    signal.signal(signal.SIGUSR1, before)


@pytest.fixture
def queue() -> Iterator[rqfast.Transport]:
    with rqfast.connect(":memory:") as queue:
        yield queue


def price(limit: TimeLimit) -> Decimal:
    class Price(Decimal):
        def __str__(self) -> str:
            return limit.expire("19.90")

    return Price()


def order(limit: TimeLimit) -> object:
    @dataclass(slots=True)
    class Order:
        total: int

    class LazyOrder(Order):
        __slots__ = ()
        total = property(lambda _: limit.expire(7), lambda *_: None)

    return LazyOrder(7)


def state(limit: TimeLimit, base: Any = Enum) -> Enum:
    class State(base):
        OPEN = "open"

        @property
        def value(self) -> str:
            return limit.expire("open")

    return State.OPEN


@dataclass
class Box:
    content: object


EVENTS: dict[str, Callable[[TimeLimit], object]] = {
    "decimal": price,
    "after a big integer": lambda limit: [2**70, price(limit)],
    "field": order,
    "enum": lambda limit: (1, {"state": state(limit)}),
    "enum in a dataclass": lambda limit: Box([state(limit)]),
}
PUBLISHES: dict[str, Callable[[rqfast.Transport, dict[str, object]], object]] = {
    "publish": lambda queue, event: queue.publish("g", event),
    "tuples": lambda queue, event: queue.publish_many([("g", event)]),
    "messages": lambda queue, event: queue.publish_many([rqfast.Message("g", event)]),
    "atomic": lambda queue, event: queue.publish_many([("g", event)], atomic=True),
    "rows": lambda queue, event: queue.publish_many([event], group="shop"),
}


@pytest.mark.parametrize("event", EVENTS)
def test_while_an_event_is_converted(queue: rqfast.Transport, limit: TimeLimit, event: str) -> None:
    for publish in PUBLISHES.values():
        with limit.reaches_caller():
            publish(queue, {"shop": "g", "order": EVENTS[event](limit)})
    assert queue.claim() is None


def test_while_a_header_is_converted(queue: rqfast.Transport, limit: TimeLimit) -> None:
    with limit.reaches_caller():
        queue.publish("g", 1, headers={"state": state(limit, StrEnum)})


def test_enums_are_replaced_only_in_a_copy(queue: rqfast.Transport) -> None:
    member = state(TimeLimit(Exception))
    event = {"states": [member], "box": Box(member)}
    queue.publish("g", event)
    assert queue.claim().event == {"states": ["open"], "box": {"content": "open"}}
    assert event == {"states": [member], "box": Box(member)}
    event["left"] = event["right"] = event
    with pytest.raises(TypeError, match="Recursion limit"):
        queue.publish("g", event)


def test_while_a_frame_is_converted(queue: rqfast.Transport, limit: TimeLimit) -> None:
    frame = pytest.importorskip("pandas").DataFrame({"shop": ["g"], "order": [Box(price(limit))]})
    with limit.reaches_caller():
        queue.publish_many(frame, group="shop")


def test_pydantic_loses_the_exception_but_the_import_stops(queue: rqfast.Transport, limit: TimeLimit) -> None:
    pydantic = pytest.importorskip("pydantic")

    class Order(pydantic.BaseModel):
        total: int

        @pydantic.field_serializer("total")
        def _total(self, total: int) -> int:
            return limit.expire(total)

    limit.is_armed = True
    with pytest.raises(rqfast.PublishIncomplete, match="the job took too long"):
        queue.publish_many([("g", {"order": Order(total=7)})])


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
@pytest.mark.parametrize("call", PUBLISHES)
def test_pydantic_stores_no_damaged_price(queue: rqfast.Transport, limit: TimeLimit, call: str) -> None:
    order = pytest.importorskip("pydantic").create_model("Order", price=(Decimal, ...), note=(str, ...))
    event = {"shop": "g", "order": order.model_construct(price=price(limit), note="<unprintable Decimal object>")}
    limit.is_armed = True
    with pytest.raises(Exception, match=r"signal handler|took too long"):
        PUBLISHES[call](queue, event)
    PUBLISHES[call](queue, event)
    assert queue.claim().event["order"] == {"price": "19.90", "note": "<unprintable Decimal object>"}


def test_in_the_functions_of_an_import(queue: rqfast.Transport, limit: TimeLimit) -> None:
    with limit.reaches_caller():
        queue.publish_many(("g", limit.expire(n) if n == 2 else n) for n in range(3))
    assert limit.error.__notes__ == ["publish_many was interrupted: the first 2 messages were published"]
    with limit.reaches_caller():
        queue.publish_many([{}], group=lambda _: limit.expire("g"))
    with limit.reaches_caller():
        queue.publish_many([("g", 1)], progress=limit.expire)


@pytest.mark.slow
@pytest.mark.parametrize("limit", [TimeoutError], indirect=True)
def test_the_rows_that_were_taken_are_stored_first(tmp_path: Path, limit: TimeLimit) -> None:
    """The file stays locked for longer than an import waits after Ctrl-C."""
    with rqfast.connect(tmp_path / "queue.db", timeout=60) as queue:
        with closing(sqlite3.connect(tmp_path / "queue.db", check_same_thread=False)) as other:
            other.execute("BEGIN IMMEDIATE")
            unlock = threading.Timer(3 * GRACE, other.rollback)
            unlock.start()
            with limit.reaches_caller():
                queue.publish_many(("g", limit.expire(n) if n == 5 else n) for n in range(9))
            unlock.join()
        assert queue.stats().messages == 5


def test_in_an_async_source(limit: TimeLimit) -> None:
    async def rows() -> AsyncIterator[tuple[str, int]]:
        yield "g", limit.expire(1)

    async def job() -> None:
        async with rqfast.connect_async(":memory:") as queue:
            await queue.publish_many(rows())

    with limit.reaches_caller():
        asyncio.run(job())


def test_in_an_encoder_or_a_decoder(limit: TimeLimit) -> None:
    options = {"encode": lambda event: limit.expire(json.dumps(event)), "decode": limit.expire}
    with rqfast.connect(":memory:", **options) as queue:
        with limit.reaches_caller():
            queue.publish_many([("g", 1)])
        queue.publish("g", 1)
        for message in (*queue.peek("g"), queue.claim()):
            with limit.reaches_caller():
                pickle.dumps(message)


@pytest.mark.parametrize("place", ["publishing", "end", "published"])
def test_in_a_hook_of_a_publish(limit: TimeLimit, place: str) -> None:
    """The hook before it still gets the end of the call, and only once."""
    ends: list[object] = []

    class First(rqfast.Hooks):
        def publishing(self, sending: Any) -> Any:
            return ends.append

    class Second(rqfast.Hooks):
        def publishing(self, sending: Any) -> Any:
            return limit.expire() if place == "publishing" else limit.expire if place == "end" else None

        def published(self, event: rqfast.Event) -> None:
            limit.expire()

    with rqfast.connect(":memory:", hooks=[First(), Second()]) as queue, limit.reaches_caller():
        queue.publish("g", 1)
    assert len(ends) == 1


@pytest.mark.parametrize("place", ["enter", "exit"])
def test_in_a_hook_of_handling(queue: rqfast.Transport, limit: TimeLimit, place: str) -> None:
    class Tracing(rqfast.Hooks):
        @contextmanager
        def handling(self, events: Any) -> Iterator[None]:
            yield limit.expire() if place == "enter" else None
            limit.expire()

    queue.publish("g", 1)
    lease = queue.claim()
    with limit.reaches_caller(), handling([Tracing()], lease):
        pass


def test_an_error_of_c_code_is_no_interrupt(caplog: pytest.LogCaptureFixture) -> None:
    """It has no arguments and no `raise`, like an exception that another thread raises in this one."""

    class Broken(rqfast.Hooks):
        def published(self, event: rqfast.Event) -> None:
            next(iter(()))

    with rqfast.connect(":memory:", hooks=[Broken()]) as queue:
        queue.publish("g", 1)
    assert "hook Broken.published failed" in caplog.text


def test_an_error_under_the_decorator_of_a_signal_handler_is_no_interrupt(queue: rqfast.Transport) -> None:
    def logged(function):
        return lambda *arguments: function(*arguments)

    before = signal.signal(signal.SIGTERM, logged(print))
    try:
        with pytest.raises(rqfast.PublishIncomplete, match="invalid literal"):
            queue.publish_many(("g", logged(int)(text)) for text in "12x")
    finally:
        signal.signal(signal.SIGTERM, before)


def tenant_of(frame: Any) -> str:
    return frame.f_globals["TENANT"]


def reload_settings(number: int | None = None, frame: Any = None) -> None:
    raise KeyError("TENANT")


@pytest.mark.parametrize(
    "fail",
    [lambda: tenant_of(sys._getframe()), reload_settings, partial(reload_settings, signal.SIGTERM, None)],
    ids=["takes a frame", "is a handler", "is a handler with arguments"],
)
def test_without_a_signal_an_error_is_no_interrupt(
    fail: Callable[[], object], caplog: pytest.LogCaptureFixture
) -> None:
    class Audit(rqfast.Hooks):
        def published(self, event: rqfast.Event) -> None:
            fail()

    before = signal.signal(signal.SIGTERM, reload_settings)
    try:
        with rqfast.connect(":memory:", hooks=[Audit()]) as queue:
            assert queue.publish("g", 1) == 1
            with pytest.raises(rqfast.PublishIncomplete, match="TENANT"):
                queue.publish_many(("g", fail()) for _ in range(3))
    finally:
        signal.signal(signal.SIGTERM, before)
    assert "hook Audit.published failed" in caplog.text


def test_a_decorated_handler_is_recognized(queue: rqfast.Transport, limit: TimeLimit) -> None:
    signal.signal(signal.SIGUSR1, lambda *arguments: limit.on_signal(*arguments))
    with limit.reaches_caller():
        queue.publish_many(("g", limit.expire(n)) for n in range(3))


def handle_one(queue: rqfast.Transport) -> None:
    queue.publish("g", 1)
    if lease := queue.claim():
        queue.ack(lease)


@pytest.mark.slow
@pytest.mark.parametrize("limit", [TimeoutError, RuntimeError], indirect=True)
def test_at_any_line_of_calls_to_a_file(tmp_path: Path, limit: TimeLimit) -> None:
    gc.disable()  # Python ignores an exception in a finalizer.
    try:
        with rqfast.connect(tmp_path / "queue.db") as queue:
            for number in itertools.count():
                queue.purge(everything=True)
                limit.is_armed = True
                with suppress(limit.kind):
                    was_reached = run_at_line(number, lambda: handle_one(queue), limit.expire)
                    assert not was_reached, f"line {number} swallowed it"
                    break
    finally:
        gc.enable()
