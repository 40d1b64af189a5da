"""Times are right before the clone opens. Workers survive stalls, concurrent extensions, failing hooks, stops."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import time
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from rqfast import (
    AsyncRqliteTransport,
    AsyncSqliteTransport,
    ConfigError,
    Context,
    Retry,
    Worker,
    connect,
    connect_async,
)
from tests.subscriptions.jobs import Jobs
from tests.subscriptions.workers import fill
from tests.support.devserver import DevServer
from tests.support.place import SECONDS, Place, block_for_a_renewal, run, serving, until
from tests.support.ports import closed_port
from tests.support.views import Clock


def has_acked(worker: Worker, count: int) -> bool:
    """Return True after `count` acks."""
    return worker.counts.acked >= count


@pytest.mark.slow
def test_the_first_extension_of_a_row_is_counted_by_the_clock_of_the_queue(place: Place) -> None:
    jobs = Jobs(place)
    jobs.add("a")

    async def scenario() -> None:
        worker = place.worker(visibility=1.0, concurrency=1)

        @worker.subscriber(jobs.box())
        async def handle(payload: Any) -> None:
            await until(lambda: len(set(seen)) > 2, "two extensions")

        seen: list[float] = []
        async with serving(worker):
            await until(lambda: worker.counts.claimed, "the claim")
            while ends := jobs.ends():
                seen += ends
                await asyncio.sleep(0.005)
        assert len(set(seen)) > 1
        assert seen == sorted(seen)

    run(scenario())


def test_a_row_published_through_a_transport_not_yet_open_is_due_when_it_should_be(place: Place) -> None:
    jobs = Jobs(place)

    async def scenario() -> None:
        kind: Any = AsyncSqliteTransport if place.engine == "embedded" else AsyncRqliteTransport
        transport = kind(place.url, queue=place.queue)
        await transport.publish_to(jobs.box().group("a"), 1, retry_after=60)
        due = place.sql(f"SELECT retry_at FROM {jobs.name}")[0][0]
        t = place.sql(f"SELECT t FROM {place.table('state')}")[0][0]
        await transport.close()
        assert 55 < due - t < 61

    run(scenario())


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"timeout": 600}, {"run": 5}, {"batch": 1}], ids=str)
def test_a_message_whose_lease_expired_in_a_stall_is_not_handled(place: Place, options: dict[str, Any]) -> None:
    """Both messages have a slot. The first handler blocks the loop, and a rival gets the second message meanwhile."""
    clock = place.options["clock"] = Clock()
    worker, seen, taken = place.worker(visibility=1.5, concurrency=2), [], []

    async def handle(event, ctx):
        seen.append(ctx.group)
        if seen == ["a"]:
            rival.release("b")
            taken.append(rival.claim(visibility=600))
            for _ in range(2):
                block_for_a_renewal(clock, ctx)

    async def handle_batch(events: list, contexts):
        await handle(*events, *contexts)

    worker.subscriber(**options)(handle_batch if "batch" in options else handle)
    with connect(place.url, **place.options) as rival:
        rival.publish_many([("a", 1), ("b", 1)])
        counts = run(worker.serve(burst=True))
        assert (seen, counts.acked, counts.failed) == (["a"], 1, 0)
        assert [(lease.group_id, lease.attempts) for lease in taken] == [("b", 2)]
        rival.ack(taken[0])


@pytest.mark.slow
def test_a_message_that_went_back_in_time_is_not_reported_as_expired(embedded_place, caplog):
    clock = embedded_place.options["clock"] = Clock()
    worker, taken = embedded_place.worker(visibility=30, concurrency=1), []

    @worker.subscriber(prefetch=1)
    async def handle(event, ctx):
        await until(lambda: len(embedded_place.held()) == 2, "the second claim")
        await ctx.extend(30)  # Its reply follows that of the claim.
        clock.advance(12)
        taken.append(rival.claim(visibility=600, wait=SECONDS))
        for _ in range(3):
            block_for_a_renewal(clock, ctx)

    with connect(embedded_place.url, **embedded_place.options) as rival:
        rival.publish_many([("a", 1), ("b", 1)])
        assert run(worker.serve(burst=True)).acked == 1
        assert [(lease.group_id, lease.attempts) for lease in taken] == [("b", 1)]
    assert "expired" not in caplog.text


def test_the_time_that_a_slot_needs_to_take_a_batch_does_not_cut_it(embedded_place):
    """Each reading of this clock takes a millisecond."""
    clock = itertools.count(time.time(), 0.001).__next__
    worker, sizes = embedded_place.worker(clock=clock, visibility=600), []

    @worker.subscriber(batch=500)
    async def store(numbers: list[int]):
        sizes.append(len(numbers))

    run(fill(embedded_place, 500, 500))
    assert run(worker.serve(burst=True)).acked == 500 and sizes == [500]


@pytest.mark.virtual_time
@pytest.mark.slow
@pytest.mark.parametrize("token", [True, False])
def test_concurrent_extensions_keep_the_lease(place: Place, token: bool) -> None:
    jobs = Jobs(place)
    jobs.add("a")

    async def scenario() -> None:
        worker = place.worker(visibility=0.6)

        @worker.subscriber(jobs.box(token))
        async def handle(payload: Any, ctx: Context) -> None:
            end = time.monotonic() + 1.5
            while time.monotonic() < end:
                # Short, so the worker's own extensions come between.
                extended: Any = (ctx.extend(0.3), ctx.extend(0.35))
                await asyncio.gather(*extended)

        async with serving(worker):
            await until(lambda: worker.counts.acked + worker.counts.lost + worker.counts.failed, "the outcome")
            assert (worker.counts.acked, worker.counts.lost, worker.counts.failed) == (1, 0, 0)

    run(scenario())


@pytest.mark.virtual_time
@pytest.mark.parametrize("acked", [0, 4], ids=["first claim", "at work"])
def test_a_stop_leaves_no_row_in_a_lease(place: Place, acked: int) -> None:
    jobs = Jobs(place)
    jobs.fill(20_000, 200)

    async def scenario() -> None:
        for number in range(8):
            worker = place.worker(concurrency=8)

            @worker.subscriber(jobs.box(), name="w")
            async def handle(payload: Any) -> None:
                await asyncio.sleep(0.001)

            async with serving(worker):
                await until(partial(has_acked, worker, acked), "some rows")
                await asyncio.sleep(0.002 * number)
            assert jobs.ends() == []

    run(scenario())


def test_on_error_can_await_a_cancelled_future(place: Place) -> None:
    async def scenario() -> None:
        worker = place.worker(concurrency=1)
        errors: list[BaseException] = []

        async def on_error(error: BaseException, ctx: Context) -> None:
            errors.append(error)
            gone = asyncio.get_running_loop().create_future()
            gone.cancel()
            await gone

        @worker.subscriber(on_error=on_error)
        async def handle(number: int) -> None:
            if not errors:
                raise ValueError("the first time")

        async with place.connect() as transport, serving(worker):
            await transport.publish("a", 1)
            await until(lambda: worker.counts.acked, "the second time")

    run(scenario())


@pytest.mark.virtual_time
@pytest.mark.slow
def test_a_lost_lease_of_an_undecodable_message_does_not_affect_the_batch(place: Place) -> None:
    async def scenario() -> None:
        worker = place.worker(visibility=0.4)
        began = asyncio.Event()

        def decode(raw: str) -> int:
            return int(raw)

        @worker.subscriber(groups=["bad", "good"], batch=2, decode=decode, on_undecodable=Retry(60))
        async def handle(numbers: list[int]) -> None:
            began.set()
            await asyncio.sleep(1.0)

        async with place.connect() as transport:
            await transport.publish_many([("bad", "no number"), ("good", 1)])
            async with serving(worker):
                await until(began.is_set, "the batch")
                assert await transport.release("bad")
                await until(lambda: worker.counts.acked, "the good one")
                assert worker.counts.failed == 0

    run(scenario())


@pytest.mark.virtual_time
@pytest.mark.slow
def test_a_subscription_that_fails_lets_the_handlers_of_others_end(place: Place) -> None:
    jobs = Jobs(place)
    ended: list[str] = []

    async def scenario() -> None:
        worker = place.worker(grace=10)

        @worker.subscriber(jobs.box())
        async def rows(payload: Any) -> None: ...

        @worker.subscriber(group="a")
        async def handle(number: int) -> None:
            ended.append("not")
            await asyncio.sleep(2)
            ended[0] = "well"

        async with place.connect() as transport:
            with contextlib.suppress(Exception):
                async with serving(worker) as (task,):
                    await transport.publish("a", 1)
                    await until(lambda: ended, "the handler")
                    place.execute(f"DROP TABLE {jobs.name}")
                    await until(task.done, "the worker")
        assert ended == ["well"]

    run(scenario())


@pytest.mark.parametrize("kind", ["TEXT", "INTEGER"])
def test_a_list_of_groups_is_served_in_turns_whatever_its_column_holds(place: Place, kind: str) -> None:
    jobs = Jobs(place, kind)
    for _ in range(8):
        jobs.add("1", "2", "3")

    async def scenario() -> None:
        seen: list[str] = []
        worker = place.worker(concurrency=1)

        @worker.subscriber(jobs.box().groups(["1", "2", "3"]))
        async def handle(payload: Any, ctx: Context) -> None:
            seen.append(ctx.group)

        async with serving(worker):
            await until(lambda: worker.counts.acked >= 6, "six rows")
        assert set(seen[:6]) == {"1", "2", "3"}

    run(scenario())


@pytest.mark.parametrize("option", [{"lost": "warn"}, {"ack_soon": True}, {"claim_ahead": 8}])
def test_a_worker_refuses_options_of_other_programs(embedded_place: Place, option: dict[str, Any]) -> None:
    with pytest.raises(ConfigError, match="a worker cannot use"):
        embedded_place.worker(**option)

    async def scenario() -> None:
        async with connect_async(embedded_place.url, **option) as transport:  # type: ignore[arg-type]
            with pytest.raises(ConfigError, match="a worker cannot use"):
                Worker(transport)

    run(scenario())


@pytest.mark.steady_clock
@pytest.mark.slow
def test_the_log_reports_an_outage_and_its_end(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    def told(text: str) -> bool:
        return any(text in one.getMessage() for one in caplog.records)

    async def scenario(server: DevServer) -> None:
        worker = Worker(server.url, grace=1, max_poll=0.1, timeout=1)

        @worker.subscriber(group="a", name="a")
        async def handle(number: int) -> None: ...

        async with serving(worker):
            server.close()
            await until(lambda: told("a: cannot claim messages, retrying"), "the line of the outage")
            with DevServer(tmp_path / "dev.db", server.port):
                await until(lambda: told("a: can claim messages again after "), "the line of its end")
                await worker.publish("a", 1)
                await until(lambda: worker.counts.acked == 1, "a message")

    with caplog.at_level(logging.WARNING, "rqfast.worker"), DevServer(tmp_path / "dev.db", closed_port()) as server:
        run(scenario(server))
