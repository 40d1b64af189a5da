"""prefetch=: messages of other groups are claimed while the handlers run."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager

import pytest

from rqfast import ConfigError, Context, Retry, Worker
from rqfast.testing import Clock
from tests.subscriptions.table import Table
from tests.support.place import run, serving, until


class Busy:
    """A worker with one handler, which waits for `go` in the message "slow"."""

    def __init__(self, place, **options):
        self.place, self.clock, self.go, self.seen = place, Clock(), asyncio.Event(), []
        self.worker = place.worker(clock=self.clock, visibility=15, concurrency=1)
        self.worker.subscriber(name=place.queue, **options)(self.handle)

    async def handle(self, event, ctx: Context):
        self.seen.append((event, ctx.attempt))
        if event == "slow":
            await self.go.wait()

    @asynccontextmanager
    async def running(self):
        async with self.place.connect(clock=self.clock) as queue, serving(self.worker):
            await queue.publish("first", "slow")
            await until(lambda: self.seen, "the handler to start")
            try:
                yield queue
            finally:
                self.go.set()

    async def holds(self, count, clock_step=0.0):
        def check():
            self.clock.advance(clock_step)
            return len(self.place.held()) == count

        await until(check, f"{count} leases")


@pytest.mark.parametrize("options", [{}, {"prefix": "g"}, {"run": 4}], ids=["all", "prefix", "run"])
def test_order_and_concurrency_hold(place, options):
    worker, done, running, peaks = place.worker(), {}, [], []

    @worker.subscriber(prefetch=20, concurrency=3, **options)
    async def handle(n: int, ctx: Context):
        running.append(ctx.group)
        peaks.append(len(running))
        await asyncio.sleep(0)
        running.remove(ctx.group)
        if n % 17 == 0 and ctx.attempt == 1:
            return Retry()
        done.setdefault(ctx.group, []).append((n, ctx.attempt))

    async def scenario():
        async with place.connect() as queue:
            await queue.publish_many((f"g{n % 30}", n) for n in range(150))
        async with serving(worker):
            await until(lambda: worker.counts.acked == 150, "all messages")

    run(scenario())
    assert done == {f"g{k}": [(n, 1 + (n % 17 == 0)) for n in range(k, 150, 30)] for k in range(30)}
    assert max(peaks) == 3


@pytest.mark.virtual_time
@pytest.mark.slow
@pytest.mark.parametrize("reason", ["stop", "pause", "paused queue", "time"])
def test_what_was_not_started_goes_back_without_an_attempt(place, reason):
    async def scenario():
        busy = Busy(place, prefetch=4)
        async with busy.running() as queue:
            await queue.publish_many((f"g{n}", n) for n in range(9))
            await busy.holds(5)
            if reason == "stop":
                busy.worker.stop()
            elif reason != "time":
                await busy.worker.pause(place.queue if reason == "pause" else None)
            await busy.holds(1, {"time": 0.03, "paused queue": 0.002}.get(reason, 0))
            await queue.resume()
            leases = await queue.claim_many(limit=20)
            assert sorted((lease.event, lease.attempts) for lease in leases) == [(n, 1) for n in range(9)]
            await busy.worker.resume(place.queue)
        assert busy.seen == [("slow", 1)]

    run(scenario())


@pytest.mark.virtual_time
@pytest.mark.slow
def test_messages_under_a_rate_do_not_pile_up(place):
    async def scenario():
        busy = Busy(place, prefetch=2)
        async with busy.running() as queue:
            await queue.limit("api/", rate=(1, 3600))
            await queue.publish_many([("api/1", "limited"), ("other", "free")])
            await busy.holds(3)
            await busy.holds(2, 0.001)
            assert sorted(group for group, _ in place.held()) == ["first", "other"]
            busy.go.set()
            await until(lambda: len(busy.seen) == 3, "the unused claim to be refunded")
        assert busy.seen[1:] == [("free", 1), ("limited", 1)]

    run(scenario())


@pytest.mark.virtual_time
def test_a_whole_batch_goes_back(embedded_place):
    async def scenario():
        worker, go = embedded_place.worker(), asyncio.Event()

        @worker.subscriber(batch=3, concurrency=3, prefetch=6)
        async def handle(events: list[int]):
            await go.wait()

        async with embedded_place.connect() as queue:
            await queue.publish_many((f"g{n}", n) for n in range(12))
            async with serving(worker):
                await until(lambda: worker.counts.claimed and len(embedded_place.held()) == 9, "three batches")
                worker.stop()
                await until(lambda: len(embedded_place.held()) == 3, "two batches to go back")
                go.set()
            assert [lease.attempts for lease in await queue.claim_many(limit=20)] == [1] * 9

    run(scenario())


def test_rows_of_a_table(embedded_place):
    table = Table("embedded", embedded_place.database)
    table.make()
    table.add(*"abcde", attempt=0)

    async def scenario():
        worker, go = embedded_place.worker(), asyncio.Event()

        @worker.subscriber(table.box(), concurrency=1, prefetch=2)
        async def handle(payload: bytes):
            await go.wait()

        async with serving(worker):
            await until(lambda: worker.counts.claimed and table.rows("sum(attempt)") == [(3,)], "three rows")
            worker.stop()
            go.set()

    run(scenario())
    assert table.rows("attempt") == [(0,)] * 4


@pytest.mark.parametrize("value", [-1, 1.5, True, "9", 10**9])
def test_a_wrong_number(value):
    with pytest.raises(ConfigError, match="prefetch must be a whole number between 0 and"):
        Worker().subscriber(prefetch=value)(lambda event: None)


def test_a_crash_must_not_use_up_the_only_attempt():
    with pytest.raises(ConfigError, match="prefetch= needs max_attempts= of 2 or more"):
        Worker().subscriber(prefetch=5, max_attempts=1, dead_letter=True)(lambda event: None)


@pytest.mark.virtual_time
@pytest.mark.parametrize("options", [{}, {"run": 2}], ids=["single", "run"])
def test_a_message_expires_while_it_waits_for_a_handler(place, options):
    async def scenario():
        busy = Busy(place, prefetch=4, **options)
        async with busy.running() as queue:
            await queue.publish("door", "open", expires=0.2)
            await busy.holds(2)
            await queue.publish("door", "lock")
            busy.clock.advance(0.3)
            await until(queue.dead_letters, "the message to expire")
            assert [(dead.event, dead.reason) for dead in await queue.dead_letters()] == [("open", "expired")]
            busy.go.set()
            await until(lambda: len(busy.seen) > 1, "its group to continue")
        assert busy.seen == [("slow", 1), ("lock", 1)]

    run(scenario())


@pytest.mark.virtual_time
def test_a_message_that_a_stopped_handler_has_seen_does_not_expire(place):
    async def scenario():
        busy = Busy(place)
        async with place.connect(clock=busy.clock) as queue:
            await queue.publish("first", "slow", expires=1)
            async with serving(busy.worker):
                await until(lambda: busy.seen, "the handler to start")
                busy.worker.stop()
            busy.clock.advance(2)
            lease = await queue.claim()
            assert (lease.event, lease.attempts) == ("slow", 1)

    run(scenario())


@pytest.mark.virtual_time
@pytest.mark.slow
def test_a_slow_handler_serves_all_groups(place):
    """While it works, all other messages go back for other workers. Afterwards, it claims them all again."""
    clock, served = Clock(), []
    worker = place.worker(clock=clock, visibility=0.3, concurrency=1)

    def have_gone_back():
        clock.advance(0.001)
        return len(place.held()) == 1

    @worker.subscriber(prefetch=50)
    async def handle(n, ctx: Context):
        await until(lambda: len(place.held()) == 5, "the other groups to wait")
        await until(have_gone_back, "the other groups to go back")
        await asyncio.sleep(1.3)  # Their places stay empty for up to four times `visibility`.
        served.append(ctx.group)
        if len(set(served)) == 5 or len(served) == 7:
            worker.stop()

    async def scenario():
        async with place.connect(clock=clock) as queue:
            await queue.publish_many((f"g{g}", n) for g in range(5) for n in range(20))
        await worker.serve()

    run(scenario())
    assert len(set(served)) == 5, served
