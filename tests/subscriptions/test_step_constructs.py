"""A step that succeeds runs once, and a sleep lasts its time, whichever construct they are in."""

from __future__ import annotations

import asyncio
import sys
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from fractions import Fraction

import pytest

from rqfast import Dead, InvalidMessage, Retry, Worker
from tests.subscriptions.workers import kit
from tests.support.place import SECONDS, run, serving, until


async def gather(*calls):
    await asyncio.gather(*calls)


async def gather_errors(*calls):
    for result in await asyncio.gather(*calls, return_exceptions=True):
        if isinstance(result, Exception):
            raise result


async def task_group(*calls):
    async with asyncio.TaskGroup() as group:
        for call in calls:
            group.create_task(call)


async def wait(*calls):
    done, _ = await asyncio.wait([asyncio.create_task(call) for call in calls])
    for task in done:
        task.result()


async def wait_for(*calls):
    await asyncio.gather(*(asyncio.wait_for(call, SECONDS) for call in calls))


async def as_completed(*calls):
    for call in asyncio.as_completed(calls):
        await call


constructs = pytest.mark.parametrize("together", [gather, gather_errors, task_group, wait, wait_for, as_completed])


class Charge:
    """A plain function that runs until it may end."""

    def __init__(self):
        self.calls, self.may_end = 0, threading.Event()

    def __call__(self):
        self.calls += 1
        assert self.may_end.wait(SECONDS)
        return self.calls

    def end_soon(self):
        threading.Timer(0.05, self.may_end.set).start()


@constructs
@pytest.mark.parametrize("own_loop", [False, True])
def test_a_step_runs_once_if_its_neighbour_fails(together, own_loop):
    charge = Charge()

    async def reserve(attempt):
        await until(lambda: charge.calls, "the charge")
        if attempt == 1:
            charge.end_soon()
        assert attempt == 3

    async def handle(order, ctx):
        await together(ctx.step("charge", charge), ctx.step("reserve", reserve, ctx.attempt))

    with kit((lambda order, ctx: asyncio.run(handle(order, ctx))) if own_loop else handle, backoff=0) as test:
        test.publish("a", 1)
        assert (charge.calls, test.counts.failed, test.counts.acked) == (1, 2, 1)


@constructs
def test_branches_sleep_side_by_side(together):
    done = []

    async def handle(order, ctx):
        async def branch(seconds):
            for part in "ab":
                await ctx.step(f"{part} {seconds}", done.append, part)
            await ctx.sleep(seconds, name=f"sleep {seconds}")
            await ctx.step(f"after {seconds}", done.append, seconds)

        try:
            await together(branch(300), branch(100), ctx.step("outer", branch, 200))
            done.append("end")
        except Exception:
            done.append("error")
        finally:
            await ctx.step("unlock", done.append, "unlock")

    with kit(handle, max_attempts=1, dead_letter=True) as test:
        test.publish("a", 1)
        assert sorted(done) == list("aaabbb") and test.handled[0].outcome.name == "Sleep"
        for seconds, new in [(99, []), (2, [100]), (100, [200]), (98, []), (2, [300, "end", "unlock"])]:
            done.clear()
            test.advance(seconds)
            assert done == new
        assert (test.counts.slept, test.counts.acked) == (3, 1)


@pytest.mark.parametrize("together", [gather, task_group])
def test_a_failure_does_not_wait_for_a_sleep(together):
    async def refuse():
        raise Dead("no")

    async def handle(order, ctx):
        await together(ctx.sleep(100), ctx.step("check", refuse))

    with kit(handle) as test:
        test.publish("a", 1)
        assert (test.counts.slept, test.counts.dead) == (0, 1)


@pytest.mark.steady_clock
def test_a_step_that_timed_out_is_joined_and_not_started_again():
    charge = Charge()

    async def handle(order, ctx):
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(ctx.step("hangs", asyncio.Event().wait), 0.01)
        timeouts = 0
        while timeouts < 3:
            with suppress(TimeoutError):
                async with asyncio.timeout(0.02):
                    await ctx.step("charge", charge)
            timeouts += charge.calls
        charge.end_soon()
        assert await ctx.step("charge", charge) == 1

    with kit(handle) as test:
        test.publish("a", 1)
        assert (charge.calls, test.counts.failed, test.counts.acked) == (1, 0, 1)


def test_a_loop_retries_several_steps():
    calls, begun = Counter(), threading.Semaphore(0)

    def do(what):
        calls[what] += 1
        if what == "ship":
            # In each round, the other step begins before the error. The next test has the other order.
            assert begun.acquire(timeout=SECONDS)
            if calls[what] < 3:
                raise ConnectionError

    def step(ctx, what):
        ctx.step(what, do, what)
        if what == "charge":
            begun.release()

    def handle(order, ctx):
        with ThreadPoolExecutor() as pool:
            while calls["ship"] < 3:
                with suppress(ConnectionError):
                    list(pool.map(lambda what: step(ctx, what), ["charge", "ship"]))
        with suppress(BaseException):
            ctx.sleep(10)
        ctx.step("mail", do, "mail")

    with kit(handle) as test:
        test.publish("a", 1)
        assert calls == {"charge": 1, "ship": 3}
        test.advance(10)
        assert (calls["mail"], test.counts.failed, test.counts.acked) == (1, 0, 1)


def test_a_step_that_a_pool_began_after_the_error_is_continued_by_the_next_attempt():
    calls = Counter()

    def do(what):
        calls[what] += 1
        if what == "ship" and calls[what] == 1:
            raise ConnectionError

    def handle(order, ctx):
        for _ in range(2):
            with suppress(ConnectionError), ThreadPoolExecutor(1) as pool:
                for future in [pool.submit(ctx.step, what, do, what) for what in ("ship", "charge")]:
                    future.result()
                return

    with kit(handle, backoff=0) as test:
        test.publish("a", 1)
        assert (calls, test.counts.failed, test.counts.acked) == ({"charge": 1, "ship": 2}, 1, 1)


def test_a_pool_cannot_use_a_name_twice_after_a_caught_error(caplog):
    def handle(order, ctx):
        with suppress(ZeroDivisionError):
            ctx.step("coupon", divmod, 1, 0)
        with ThreadPoolExecutor(1) as pool:
            list(pool.map(lambda item: ctx.step(f"reserve {item}", len, item), ["apple", "pear", "apple"]))

    with kit(handle, max_attempts=1, dead_letter=True) as test:
        test.publish("a", 1)
        assert (test.counts.dead, test.counts.acked) == (1, 0) and "'reserve apple' twice" in caplog.text


def test_steps_in_a_task_that_nobody_awaits():
    done, tasks = [], []

    async def handle(order, ctx):
        async def later():
            await ctx.step("first", done.append, 1)
            await ctx.sleep(10)
            await ctx.step("second", done.append, 2)

        tasks.append(asyncio.create_task(later()))

    with kit(handle) as test:
        test.publish("a", 1)
        assert (done, test.counts.acked) == ([1], 0)
        test.advance(10)
        assert (done, test.counts.acked) == ([1, 2], 1)


def test_a_step_cannot_end_the_worker():
    async def handle(order, ctx):
        await ctx.step("leave", sys.exit)

    with kit(handle, max_attempts=1, dead_letter=True) as test:
        test.publish("a", 1)
        assert test.transport.dead_letters()[0].error == "SystemExit"


@pytest.mark.parametrize("as_date", [False, True])
def test_a_sleep_until_a_date(as_date):
    async def handle(at, ctx):
        with pytest.raises(InvalidMessage, match="time zone"):
            await ctx.sleep(datetime.fromisoformat("2030-01-01"))
        await ctx.sleep(datetime.fromtimestamp(at, UTC) if as_date else timedelta(seconds=at - test.clock.now))

    with kit(handle) as test:
        test.advance(1000)
        test.publish("past", test.clock.now - 5)
        test.publish("future", test.clock.now + 100)
        test.advance(99)
        assert test.counts.acked == 1
        test.advance(2)
        assert (test.counts.acked, test.counts.slept, test.counts.failed) == (2, 1, 0)


def test_a_step_takes_what_publish_takes():
    model = pytest.importorskip("pydantic").create_model("Receipt", id=(int, ...))

    async def handle(order, ctx):
        await ctx.step("model", model, id=7)
        await ctx.step("text", lambda: b"[1]")
        await ctx.step("own", Fraction, 1, 3)

    with kit(handle, Worker(encode=lambda event: f'"{event}"')) as test:
        test.publish("a", 1)
        assert test.handled[0].steps == {"model": {"id": 7}, "text": [1], "own": "1/3"}


@pytest.mark.parametrize("result", [object(), "x" * 300_000], ids=["no JSON", "too long"])
@pytest.mark.parametrize("caught", [False, True])
def test_a_result_that_cannot_be_saved_is_not_retried(result, caught):
    async def handle(order, ctx):
        with suppress(Exception if caught else ()):
            await ctx.step("charge", lambda: result)
        return Retry()

    with kit(handle) as test:
        test.publish("a", 1)
        [dead] = test.transport.dead_letters()
        assert (dead.attempts, dead.reason) == (1, "step 'charge' has run, but its result cannot be saved")


def test_a_stopping_worker_waits_for_open_steps(place):
    charge, worker = Charge(), place.worker(grace=SECONDS)

    async def fail():
        worker.stop()
        charge.end_soon()
        raise ConnectionError

    @worker.subscriber()
    async def handle(order, ctx):
        await asyncio.gather(ctx.step("charge", charge), ctx.step("reserve", fail))

    async def scenario():
        async with place.connect() as queue:
            await queue.publish("a", 1)
            await worker.serve()
            assert list((await queue.peek("a"))[0].steps) == ["charge"]

    run(scenario())


@pytest.mark.virtual_time
@pytest.mark.parametrize("where", ["handler", "step", "task group"])
@pytest.mark.parametrize("why", ["stop", "lost lease"])
def test_a_step_in_finally_waits_for_the_attempt_that_continues(embedded_place, where, why):
    done, works = [], asyncio.Event()
    first, second = embedded_place.worker(grace=0, visibility=1), embedded_place.worker()

    async def work(ctx):
        if not works.is_set():
            works.set()
            await asyncio.Event().wait()
        done.append("work")

    async def locked(ctx):
        await ctx.step("lock", done.append, "lock")
        try:
            await ctx.step("work", work, ctx)
        finally:
            await ctx.step("unlock", done.append, "unlock")

    async def handle(order, ctx):
        if where == "task group":
            async with asyncio.TaskGroup() as group:
                group.create_task(locked(ctx))
        else:
            await (locked(ctx) if where == "handler" else ctx.step("all", locked, ctx))

    async def scenario():
        async with embedded_place.connect() as queue:
            await queue.publish("a", 1)
            async with serving(first):
                await asyncio.wait_for(works.wait(), SECONDS)
                if why == "lost lease":
                    await queue.pause("a")
                    await queue.release("a")
                    await until(lambda: first.counts.lost, "the end of the handler")
            await queue.resume("a")
            async with serving(second):
                await until(lambda: second.counts.acked, "the second attempt")

    for worker in (first, second):
        worker.subscriber()(handle)
    run(scenario())
    assert done == ["lock", "work", "unlock"]


def test_a_sleep_can_end_while_a_step_runs(place):
    worker = place.worker()

    @worker.subscriber(run=5)
    async def handle(order, ctx):
        is_over = asyncio.Event()
        async with asyncio.TaskGroup() as group:
            group.create_task(ctx.step("long", is_over.wait))
            await ctx.sleep(0.02)
            is_over.set()

    async def scenario():
        async with serving(worker):
            await worker.publish("a", 1)
            await until(lambda: worker.counts.acked, "the ack")
            assert worker.counts.claimed == 1

    run(scenario())
