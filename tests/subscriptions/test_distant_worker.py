"""A worker whose replies are slow. tests/simulation has its rates, in virtual time."""

from __future__ import annotations

import asyncio
import itertools
import time

import pytest

from rqfast import Context, Worker, connect, connect_async
from rqfast._core import Claim, ClaimOptions
from rqfast.devserver import DevServer
from tests.support.place import run, serving, until
from tests.support.proxy import Proxy, contains

pytestmark = pytest.mark.slow


@pytest.fixture
def urls():
    """The proxy that delays each reply to a write, and the URL that passes it by."""
    with DevServer() as server, Proxy("127.0.0.1", server.port) as proxy:
        proxy.delay(0.08, reply=True, count=None)
        yield proxy, f"http://127.0.0.1:{server.port}"


def fill(url, messages, groups):
    with connect(url) as queue:
        queue.publish_many((f"g/{n % groups}", n) for n in range(messages))


@pytest.mark.steady_clock
@pytest.mark.parametrize("options", [{}, {"prefetch": 0}, {"prefetch": 50}, {"run": 2}], ids=str)
def test_outcomes_leave_before_the_last_reply_has_come(urls, options):
    proxy, near = urls
    worker, seen = Worker(proxy.url, discover=False), {}

    @worker.subscriber(**options)
    async def handle(event, ctx: Context):
        await asyncio.sleep(event % 7 * 0.01)
        seen.setdefault(ctx.group, []).append((event, ctx.attempt))

    def are_in_flight():
        return sum(not one.answered for one in proxy.seen(contains("DELETE"))) > 1

    async def scenario():
        async with serving(worker):
            await until(lambda: worker.counts.acked > 200, "several messages of each group")
            await until(are_in_flight, "two requests with acks in flight")

    fill(near, 20_000, 40)
    run(scenario())
    for group, calls in seen.items():
        assert calls == [(int(group[2:]) + 40 * n, 1) for n in range(len(calls))]


@pytest.mark.steady_clock
def test_the_last_ack_of_a_run_does_not_overtake_one_that_fails(urls, caplog):
    """A run saves its acks when its time is over. Its last handler ends while they meet an outage."""
    proxy, near = urls
    worker, seen = Worker(proxy.url, discover=False, timeout=1), []

    @worker.subscriber(run=10)
    async def handle(event):
        seen.append(event)
        if seen == [0, 1]:
            proxy.clear()
            outage = proxy.answer(503, b"leader not found", count=None)
            await until(lambda: outage.hits, "the first ack")
            await asyncio.sleep(0.8)

    async def scenario():
        async with serving(worker):
            await until(lambda: "could not save" in caplog.text, "the first ack to fail")
            proxy.clear()
            await until(lambda: worker.counts.acked == 3, "all acks")

    fill(near, 3, 1)
    run(scenario())
    assert (seen, worker.counts.failed, worker.counts.lost) == ([0, 1, 2], 0, 0)


@pytest.mark.steady_clock
def test_a_stop_returns_what_the_claims_in_flight_have_got(urls):
    """The connection stays open, so closing it cannot do that."""
    proxy, near = urls
    numbers = itertools.count()

    async def scenario():
        async with connect_async(proxy.url, discover=False) as far, connect_async(near) as queue:
            worker = Worker(far)

            @worker.subscriber()
            async def handle(event):
                if next(numbers) == 1500:
                    worker.stop()

            counts = await worker.serve()
            return counts, [lease for _ in range(5) for lease in await queue.claim_many(limit=1000)]

    fill(near, 5000, 5000)
    counts, left = run(scenario())
    assert len(left) == 5000 - counts.acked and {lease.attempts for lease in left} == {1}


@pytest.mark.steady_clock
def test_replies_that_a_blocked_loop_could_not_read_go_back(urls):
    """Their groups may have been paused long ago."""
    proxy, near = urls
    worker, fences, last = Worker(proxy.url, discover=False), [], []

    def block():
        time.sleep(1)
        with connect(near) as queue:
            last.append(queue.claim().fence)

    @worker.subscriber()
    async def handle(event, ctx: Context):
        if last:
            fences.append(ctx.fence)
        elif event > 2000:
            block()

    async def scenario():
        async with serving(worker):
            await until(lambda: len(fences) > 1000, "the worker to continue", 60)

    fill(near, 10_000, 10_000)
    run(scenario())
    # The slots have taken a message each, and a claim for free slots is never late.
    assert sum(fence < last[0] for fence in fences) <= 20


@pytest.mark.parametrize(("in_flight", "taken"), [(100, 16), (200, 8), (400, 4)])
def test_the_claims_in_flight_share_the_limit_on_large_events(in_flight, taken):
    async def scenario():
        async with connect_async(":memory:") as queue:
            await queue.publish_many((f"g/{n}", "x" * 200_000) for n in range(30))
            return await queue.worker_api.claim(
                Claim("w", 30, ClaimOptions(), 100, True), waits=False, ahead_of=in_flight
            )

    assert len(run(scenario())) == taken
