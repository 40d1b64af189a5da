"""What a finished step has collected takes effect exactly once."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any
from urllib.parse import urlsplit

import pytest

from rqfast import Context, Dead, Retry, RqfastError, StatementError, Worker
from rqfast.testing import TestWorker
from tests.support.place import Place, run, serving, until
from tests.support.proxy import Proxy, contains


def write(ctx: Context, what: str, table: str = "effects") -> str:
    ctx.execute(f"INSERT INTO {table} VALUES(?)", what)
    ctx.publish(("receipts", what))
    return what


def effects_of(handler: Callable[..., Any]) -> list[str]:
    """Handle one message to its end. Return the rows, after a check that the same messages were published."""
    worker = Worker()
    worker.subscriber(prefix="order", transactional=True, backoff=1)(handler)

    @worker.on_startup
    async def create(db: Any) -> None:
        await db.execute("CREATE TABLE effects(what TEXT CHECK(what<>'refused'))")

    with TestWorker(worker, timeout=60) as test:
        test.publish("order", 1)
        test.advance(20)
        assert test.transport.peek("order") == [], test.handled[-1]
        rows = [row[0] for row in test.database.query("SELECT what FROM effects")]
        assert [message.event for message in test.transport.peek("receipts")] == rows
        return rows


def test_a_plain_handler_sleeps_and_fails_after_its_steps() -> None:
    def handle(order: int, ctx: Context) -> None:
        async def ship() -> None:
            write(ctx, "async")

        write(ctx, "ack")
        ctx.step("charge", write, ctx, "plain")
        ctx.sleep(5)
        ctx.step("ship", ship)
        assert ctx.attempt > 1

    assert effects_of(handle) == ["plain", "async", "ack"]


def test_a_dead_letter_keeps_the_effects_of_its_steps() -> None:
    async def handle(order: int, ctx: Context) -> Dead:
        await ctx.step("charge", write, ctx, "step")
        write(ctx, "ack")
        return Dead("no")

    assert effects_of(handle) == ["step"]


@pytest.mark.parametrize("same_attempt", [False, True])
def test_an_inner_step_stays_when_the_outer_one_fails(same_attempt: bool) -> None:
    calls = []

    async def handle(order: int, ctx: Context) -> None:
        async def outer() -> None:
            calls.append(ctx.attempt)
            write(ctx, "before")
            write(ctx, "after " + await ctx.step("inner", write, ctx, f"inner {len(calls)}"))
            assert len(calls) > 1

        if same_attempt:
            with suppress(AssertionError):
                await ctx.step("outer", outer)
        await ctx.step("outer", outer)

    assert effects_of(handle) == ["inner 1", "before", "after inner 1"]
    assert calls == [1, 1 if same_attempt else 2]


def test_parallel_steps_commit_only_their_own_effects() -> None:
    async def handle(order: int, ctx: Context) -> None:
        everyone = asyncio.Barrier(4)

        async def work(name: str) -> None:
            await everyone.wait()
            write(ctx, name)
            await everyone.wait()
            assert name != "fails"

        steps = [ctx.step(name, work, name) for name in ("good", "fails", "refused")]
        results = await asyncio.gather(*steps, work("ack"), return_exceptions=True)
        assert isinstance(results[2], StatementError)

    assert effects_of(handle) == ["good", "ack"]


def test_threads_and_tasks_of_a_step() -> None:
    async def handle(order: int, ctx: Context) -> None:
        ended, tasks = asyncio.Event(), []

        async def late() -> None:
            await ended.wait()
            write(ctx, "late")

        async def work() -> None:
            await asyncio.get_running_loop().run_in_executor(None, write, ctx, "thread")
            tasks.append(asyncio.create_task(late()))

        await ctx.step("work", work)
        ended.set()
        for task in tasks:
            with pytest.raises(RqfastError, match="step 'work' has ended"):
                await task
            await ctx.step("checked", write, ctx, "checked")
        await ctx.sleep(1)

    assert effects_of(handle) == ["thread", "checked"]


def served_effects(place: Place, worker: Worker, orders: int = 1) -> list[str]:
    async def scenario() -> list[str]:
        async with place.connect() as queue:
            await queue.publish_many([("order", number) for number in range(orders)])
            async with serving(worker):
                await until(lambda: worker.counts.acked == orders, "the acks")
            return [message.event for message in await queue.peek("receipts", 100)]

    place.execute(f"CREATE TABLE t{place.queue}(what TEXT)")
    try:
        receipts: list[str] = run(scenario())
        assert [row[0] for row in place.sql(f"SELECT what FROM t{place.queue}")] == receipts
        return receipts
    finally:
        place.execute(f"DROP TABLE t{place.queue}")


def test_steps_in_a_run(place: Place) -> None:
    worker = place.worker()

    @worker.subscriber(prefix="order", transactional=True, run=4)
    async def handle(order: int, ctx: Context) -> Retry | None:
        await ctx.step("charge", write, ctx, str(order), f"t{place.queue}")
        if order == 4:
            await ctx.sleep(0.01)
        return Retry(0) if (order, ctx.attempt) == (2, 1) else None

    assert served_effects(place, worker, 6) == list("012345")


def test_a_step_commits_nothing_after_its_lease_was_lost(place: Place) -> None:
    worker, calls = place.worker(), list[int]()

    @worker.subscriber(prefix="order", transactional=True)
    async def handle(order: int, ctx: Context) -> None:
        async def charge() -> None:
            calls.append(order)
            write(ctx, f"call {len(calls)}", f"t{place.queue}")
            if len(calls) == 1:
                async with place.connect() as operator:
                    await operator.release("order")

        await ctx.step("charge", charge)

    assert served_effects(place, worker) == ["call 2"]


@pytest.mark.steady_clock
@pytest.mark.parametrize(
    "place", ["dev server", pytest.param("one node", marks=pytest.mark.cluster("one node"))], indirect=True
)
def test_a_save_with_an_unknown_outcome_is_applied_once(place: Place, caplog: pytest.LogCaptureFixture) -> None:
    address = urlsplit(place.url)
    with Proxy("127.0.0.1", address.port or 0) as proxy:
        proxy.addresses[address.netloc] = urlsplit(proxy.url).netloc
        worker = Worker(proxy.url, queue=place.queue, timeout=2)
        is_save = contains("receipts")
        proxy.cut_after(lambda exchange: is_save(exchange) and "could not save step" not in caplog.text, count=None)

        @worker.subscriber(prefix="order", transactional=True)
        async def handle(order: int, ctx: Context) -> None:
            assert await ctx.step("charge", write, ctx, "once", f"t{place.queue}") == "once"

        assert served_effects(place, worker) == ["once"]
    assert "could not save step" in caplog.text and worker.counts.failed == 0


def test_async_save_step_returns_none(embedded_place: Place) -> None:
    async def scenario() -> None:
        async with embedded_place.connect(lost="warn") as queue:
            await queue.publish("order", 1)
            lease = await queue.claim()
            assert await queue.save_step(lease, "charge", 1) is None
            await queue.ack(lease)
            assert await queue.save_step(lease, "lost", 1) is None

    run(scenario())
