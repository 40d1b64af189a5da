"""One bad message harms only itself, and nothing spins."""

from __future__ import annotations

import asyncio
import threading
from contextlib import suppress

import pytest

from rqfast import ConfigError, Inbox, Retry, Worker
from rqfast.worker.call import attempt
from rqfast.worker.lifecycle import heartbeat
from tests.subscriptions.table import DDL, ROLES
from tests.subscriptions.workers import kit
from tests.support.place import SECONDS, run, serving, until


@pytest.mark.parametrize(
    "roles",
    [None, {}, {"attempt": None}, {"fifo_group": None, "exclusive_group": "target", "retry_at": None}],
    ids=["queue", "table", "no attempts", "exclusive"],
)
def test_failures_slow_down_by_default(roles):
    worker, source = Worker(), None
    if roles is not None:
        source = Inbox.describe("jobs", **{name: one for name, one in (ROLES | roles).items() if one}).group("a")
        worker.on_startup(lambda db: db.execute(DDL.format(table="jobs")))

    with kit(lambda event: 1 / 0, worker, source=source) as test:
        test.publish(source or "a", 1)
        assert len(test.handled) == 1
        while len(test.handled) < 12:
            test.advance(60)
        for failures, one in enumerate(test.settled):
            assert 0.75 <= one.delay / min(2**failures, 300) <= 1
        assert test.counts.handled == 0


@pytest.mark.parametrize(
    "options", [None, {"backoff": 0}, {"on_error": lambda *_: Retry()}], ids=["Retry", "backoff", "on_error"]
)
def test_a_retry_is_immediate_if_the_user_says_so(options):
    async def handle(event, ctx):
        assert options is None or ctx.attempt == 40
        return Retry() if ctx.attempt < 40 else None

    with kit(handle, **options or {}) as test:
        test.publish("a", 1)
        assert test.counts.acked == 1


@pytest.mark.parametrize("fails", [False, True])
@pytest.mark.parametrize("options", [{}, {"run": 5}, {"prefetch": 5}], ids=str)
def test_a_stray_cancellation_changes_no_outcome(fails, options):
    tasks = []

    def cancel(*_):
        tasks.append(asyncio.current_task())
        tasks[-1].cancel()

    async def handle(event):
        for task in tasks:
            task.cancel()
        await asyncio.sleep(0)
        cancel()
        assert not fails

    with kit(handle, max_attempts=3, backoff=0, concurrency=1, on_error=cancel, **options) as test:
        test.publish("a", 1)
        test.publish("a", 2)
        test.assert_handled(attempts=[1, 2, 3] * 2 if fails else [1, 1])


@pytest.mark.parametrize("options", [{}, {"max_attempts": 2, "dead_letter": True}], ids=["no cap", "cap"])
def test_a_message_does_not_fail_its_batch_forever(options):
    async def handle(numbers: list[int]):
        assert 3 not in numbers

    with kit(handle, batch=10, **options) as test:
        test.transport.publish_many([(f"g{n}", n) for n in range(10)])
        test.advance(3)
        assert test.counts.acked == 9


# -- timeout= ---------------------------------------------------------------------------------------------


@pytest.mark.virtual_time
@pytest.mark.parametrize("hangs_in", ["handler", "step", "abandoned step", "cleanup", "suppress"])
def test_a_timeout_is_a_failure(embedded_place, hangs_in, monkeypatch):
    monkeypatch.setattr(attempt, "CLEANUP_SECONDS", 0.02)
    worker, hang = embedded_place.worker(), asyncio.Event().wait

    @worker.subscriber(timeout=0.03, max_attempts=2, dead_letter=True, prefetch=2)
    async def handle(event, ctx):
        if hangs_in == "step":
            await ctx.step("hang", hang)
        if hangs_in == "abandoned step":
            await asyncio.gather(ctx.step("hang", hang), ctx.step("fail", int, "x"))
        with suppress(() if hangs_in == "handler" else asyncio.CancelledError):
            await hang()
        if hangs_in == "cleanup":
            await hang()

    async def scenario():
        async with serving(worker):
            await worker.publish("a", 1)
            await until(lambda: worker.counts.dead, "the dead letter")
            [dead] = await worker.transport.dead_letters()
        assert (dead.attempts, dead.error) == (2, "TimeoutError: the handler did not end within its timeout of 0.03 s")

    run(scenario())


def test_a_timeout_follows_the_clock_of_a_test():
    started = threading.Event()

    async def handle(event):
        started.set()
        await asyncio.Event().wait()

    with pytest.raises(ConfigError, match="timeout"):
        kit(handle, timeout=0)
    with kit(handle, timeout=100, backoff=500) as test:
        test.transport.publish("a", 1)
        assert started.wait(SECONDS)
        test.advance(99)
        assert test.counts.failed == 0
        test.advance(2)
        assert isinstance(test.handled[0].outcome, TimeoutError)


@pytest.mark.steady_clock
def test_an_overdue_function_is_reported_and_keeps_its_group(place, caplog, monkeypatch):
    monkeypatch.setattr(heartbeat, "CHECK_INTERVAL", 0.02)
    worker, may_end, seen = place.worker(), threading.Event(), []
    text = "handle: message 1 of 'a' (attempt 1) has run for more than 0.05 s"

    @worker.subscriber(timeout=0.05)
    def handle(number):
        seen.append(number)
        assert number > 1 or may_end.wait(SECONDS)

    async def reports(*texts):
        return [(one.overdue, len(one.serves)) for one in await worker.transport.workers()] == [(list(texts), 1)]

    async def scenario():
        async with serving(worker):
            await worker.transport.publish_many([("a", 1), ("a", 2)])
            await until(lambda: reports(text), "the report")
            await worker.publish("b", 3)
            await until(lambda: worker.counts.acked, "the other group")
            may_end.set()
            await until(lambda: worker.counts.acked == 3 and reports(), "the end of the report")

    run(scenario())
    assert seen == [1, 3, 2] and caplog.text.count(text) == 1
