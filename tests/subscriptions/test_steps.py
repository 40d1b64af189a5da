"""Handlers save their steps, sleep, and continue after a crash."""

from __future__ import annotations

import asyncio
import threading
import time
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from datetime import timedelta
from functools import wraps
from typing import Annotated, Any

import pytest

from rqfast import (
    Context,
    Group,
    Id,
    Inbox,
    LeaseLost,
    LockedUntil,
    OutcomeUnknown,
    Payload,
    RqfastError,
    Unavailable,
    Worker,
)
from rqfast.testing import TestWorker
from rqfast.transport.aio import AsyncTransport
from tests.support.place import Place, run, serving, until

DAY = 86400.0


def on_loop(test: Callable[..., Coroutine[Any, Any, None]]) -> Callable[..., None]:
    """Run an async test."""

    @wraps(test)
    def run_test(*arguments: Any, **fixtures: Any) -> None:
        run(test(*arguments, **fixtures))

    return run_test


class Shop:
    """Counts how often each effect happened. `fails` are effects that fail once."""

    def __init__(self, *fails: str) -> None:
        self.done: list[str] = []
        self._fails = set(fails)

    def do(self, effect: str) -> tuple[str, int]:
        if effect in self._fails:
            self._fails.remove(effect)
            raise ValueError(f"no {effect} today")
        self.done.append(effect)
        return effect, len(self.done)

    async def do_async(self, effect: str) -> tuple[str, int]:
        return self.do(effect)


def served() -> Worker:
    return Worker("sqlite:///nowhere.db", name="shop")


@on_loop
async def test_a_finished_step_is_not_repeated() -> None:
    worker, shop = served(), Shop("ship")

    @worker.subscriber(prefix="order", backoff=10)
    async def handle(order: int, ctx: Context) -> None:
        charge = await ctx.step("charge", shop.do, "charge")
        assert charge == ["charge", 1], "each attempt gets the same JSON"
        await ctx.step("ship", shop.do_async, "ship")
        await ctx.step("invoice", lambda: shop.do_async("invoice"))

    async with TestWorker(worker, timeout=60) as test:
        await test.publish("order", 7)
        assert shop.done == ["charge"]
        await test.advance(10)
        assert shop.done == ["charge", "ship", "invoice"]
        first, second = test.handled
        assert dict(first.steps) == {"charge": ["charge", 1]}
        assert dict(second.steps) == {"charge": ["charge", 1], "ship": ["ship", 2], "invoice": ["invoice", 3]}
        assert await test.database.query("SELECT count(*) FROM rqfast_5_steps") == [[0]]


def test_a_plain_handler_runs_its_steps_in_its_own_thread() -> None:
    worker, shop, threads = served(), Shop("ship"), []

    def do(effect: str) -> Any:
        threads.append(threading.get_ident())
        return shop.do(effect)

    @worker.subscriber(prefix="order", backoff=10)
    def handle(order: int, ctx: Context) -> None:
        threads.append(threading.get_ident())
        assert ctx.step("charge", do, "charge") == ["charge", 1]
        assert ctx.sleep(3600) is None
        ctx.step("ship", do, effect="ship")
        ctx.step("invoice", shop.do_async, "invoice")

    with TestWorker(worker, timeout=60) as test:
        test.publish("order", 7)
        assert threads[0] == threads[1]
        test.advance(3600)
        test.advance(10)
        assert shop.done == ["charge", "ship", "invoice"]
        assert [one.attempt for one in test.handled] == [1, 1, 2], "a sleep is no attempt"


@on_loop
async def test_a_sleep_frees_the_worker_and_keeps_the_place() -> None:
    worker, shop = served(), Shop()

    @worker.subscriber(prefix="user", concurrency=1, max_attempts=1, dead_letter=True)
    async def greet(user: str, ctx: Context) -> None:
        await ctx.step("welcome", shop.do, f"welcome {user}")
        try:
            await ctx.sleep(timedelta(days=1))
        except Exception:
            pytest.fail("a handler does not catch its sleep by accident")
        await ctx.sleep(DAY, name="second")
        shop.do(f"tips {user}")

    async with TestWorker(worker, timeout=60) as test:
        await test.publish("user/1", "Ann")
        await test.publish("user/1", "Eve")
        await test.publish("user/2", "Bob")
        assert shop.done == ["welcome Ann", "welcome Bob"]
        assert [one.outcome.name for one in test.handled] == ["Sleep", "Sleep"]
        [found] = await test.transport.find(seq=1)
        assert (found.state, found.attempts) == ("retrying", 0)
        assert found.steps["sleep"].done_at == pytest.approx(test.clock.now + DAY, abs=0.1)
        await test.advance(2 * DAY - 1)
        assert shop.done == ["welcome Ann", "welcome Bob"]
        await test.advance(1)
        assert [one for one in shop.done[2:] if "Bob" not in one] == ["tips Ann", "welcome Eve"]
        assert shop.done.count("tips Bob") == 1
        assert test.counts.slept == 5


@on_loop
async def test_an_operator_ends_a_sleep() -> None:
    worker, shop = served(), Shop()

    @worker.subscriber(prefix="user")
    async def greet(user: str, ctx: Context) -> None:
        await ctx.sleep(DAY)
        shop.do(f"tips {user}")

    async with TestWorker(worker, timeout=60) as test:
        await test.publish("user/1", "Ann")
        assert await test.transport.release("user/1")
        await test.idle()
        assert shop.done == ["tips Ann"]


@on_loop
async def test_each_name_is_used_once() -> None:
    worker, shop = served(), Shop("charge")
    errors = []

    @worker.subscriber(prefix="order")
    async def handle(order: int, ctx: Context) -> None:
        with pytest.raises(TypeError, match="takes a function and its arguments"):
            await ctx.step("charge", shop.done)
        with pytest.raises(TypeError, match="the result of step 'charge' must be JSON"):
            await ctx.step("charge", set)
        with pytest.raises(ValueError, match="no charge today"):
            await ctx.step("charge", shop.do, "charge")
        await ctx.step("charge", shop.do, "charge")
        with pytest.raises(RqfastError) as raised:
            await ctx.step("charge", shop.do, "charge")
        errors.append(str(raised.value))
        await asyncio.gather(*(ctx.step(f"item {n}", shop.do_async, str(n)) for n in range(3)))

    async with TestWorker(worker, timeout=60) as test:
        await test.publish("order", 7)
        assert shop.done == ["charge", "0", "1", "2"]
        assert errors == [
            "the handler uses the name 'charge' twice in one attempt; give each step and each sleep its own name, "
            "because the next attempt finds it by that"
        ]


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited:RuntimeWarning")
@on_loop
async def test_a_forgotten_await_is_a_failure() -> None:
    """Else the message would be acknowledged, and its step would never run."""
    worker, shop = served(), Shop()

    @worker.subscriber(prefix="step", max_attempts=1, dead_letter=True)
    async def step(order: int, ctx: Context) -> None:
        ctx.step("charge", shop.do, "charge")

    @worker.subscriber(prefix="sleep", max_attempts=1, dead_letter=True)
    async def sleep(order: int, ctx: Context) -> None:
        ctx.sleep(DAY)

    async with TestWorker(worker, timeout=60) as test:
        for group in ("step", "sleep"):
            await test.publish(group, 7)
            assert "write `await` before" in str(test.settled[-1].error)


@on_loop
async def test_a_batch_has_steps_but_cannot_sleep() -> None:
    worker, shop = served(), Shop()

    @worker.subscriber(prefix="order", batch=5)
    async def handle(orders: list[int], contexts: list[Context]) -> None:
        for ctx in contexts:
            await ctx.step("charge", shop.do, ctx.group)
        with pytest.raises(RqfastError, match="cannot be used with batch="):
            await contexts[0].sleep(1)

    async with TestWorker(worker, timeout=60) as test:
        await test.publish("order", 7)
        assert shop.done == ["order"]


@dataclass
class Job:
    id: Annotated[int, Id(generated=True)]
    target: Annotated[str, Group()]
    locked_until: Annotated[float | None, LockedUntil]
    payload: Annotated[str, Payload]


@on_loop
async def test_a_row_of_a_table_has_no_steps() -> None:
    worker, errors = served(), []
    jobs = Inbox(Job, table="jobs")

    @worker.on_startup
    async def create(db: Any) -> None:
        columns = "id INTEGER PRIMARY KEY, target TEXT NOT NULL, locked_until REAL, payload TEXT"
        await db.execute(f"CREATE TABLE jobs({columns})")

    @worker.subscriber(jobs)
    async def handle(job: int, ctx: Context) -> None:
        for call in (ctx.step("charge", print), ctx.sleep(1)):
            with pytest.raises(RqfastError) as raised:
                await call
            errors.append(str(raised.value))

    async with TestWorker(worker, timeout=60) as test:
        await test.publish(jobs.group("a"), 7)
        assert len(errors) == 2 and "a row of a table has no place for its steps" in errors[0]


@on_loop
async def test_a_result_is_saved_when_the_database_is_back(monkeypatch: pytest.MonkeyPatch) -> None:
    worker, shop = served(), Shop()
    errors = [OutcomeUnknown("lost"), Unavailable("gone")]
    save = AsyncTransport.save_step

    def fail(transport: Any, *arguments: Any) -> Any:
        saving = save(transport, *arguments)
        if errors:
            raise errors.pop(0)
        return saving

    monkeypatch.setattr(AsyncTransport, "save_step", fail)

    @worker.subscriber(prefix="order")
    async def handle(order: int, ctx: Context) -> None:
        assert await ctx.step("charge", shop.do, "charge") == ["charge", 1]

    async with TestWorker(worker, timeout=60) as test:
        await test.publish("order", 7)
        assert shop.done == ["charge"] and errors == [] and test.counts.acked == 1


def test_the_next_worker_continues(place: Place) -> None:
    """On every backend: the first attempt loses its lease, and the second one finds the saved step and the sleep."""

    async def scenario() -> None:
        async with place.connect() as queue:
            worker = place.worker()
            found: list[Any] = []

            @worker.subscriber(group="a")
            async def handle(number: int, ctx: Context) -> None:
                found.append(await ctx.step("first", time.time))
                if len(found) == 1:
                    assert await queue.release("a")
                    with pytest.raises(LeaseLost):
                        await ctx.step("second", time.time)
                    return
                await ctx.sleep(0.05)
                found.append(await ctx.step("second", int))

            async with serving(worker):
                await queue.publish("a", 1)
                await until(lambda: found[-1:] == [0], "the second step")
                assert found == [found[0], found[0], found[0], 0]
                await until(lambda: worker.counts.acked, "the ack")
            assert place.sql(f"SELECT * FROM {place.table('steps')}") == []

    run(scenario())
