"""Leases are extended whatever the handler does, and lost when an operator releases the message."""

from __future__ import annotations

import asyncio
import logging
import threading
import time
from typing import Any

import pytest

from rqfast import Ack, Context, LeaseLost, RqfastError, Worker
from tests.support.place import SECONDS, Place, block_for_a_renewal, run, serving, until
from tests.support.views import Clock

# Long enough never to end in a test.
LONG = 60.0
# Only for virtual time, or a manual clock.
SHORT = 0.5


def rest(kind: str, seconds: float) -> None:
    """Block the thread. "busy" also holds the interpreter, as far as a thread can."""
    end = time.monotonic() + seconds
    if kind == "busy":
        while time.monotonic() < end:
            pass
    else:
        time.sleep(seconds)


def check_that_it_keeps_its_message(place, kind, work, **options):
    async def scenario() -> None:
        seen: list[tuple[str, int]] = []

        def declare(worker: Worker) -> None:
            def plain(number: int, ctx: Context) -> None:
                seen.append((worker.name, ctx.attempt))
                work(ctx)
                assert not ctx.lease_lost

            async def blocking(number: int, ctx: Context) -> None:
                # This blocks the worker's event loop.
                plain(number, ctx)

            worker.subscriber(group="crm", name="crm")(blocking if kind == "async" else plain)

        workers = [place.worker(name=name, **options) for name in ("one", "two")]
        for worker in workers:
            declare(worker)
        async with place.connect() as transport:
            await transport.publish("crm", 1)
            running = [asyncio.create_task(asyncio.to_thread(worker.run)) for worker in workers]
            await until(lambda: sum(worker.counts.acked for worker in workers) == 1, "the message")
            for worker in workers:
                worker.stop()
            one, two = await asyncio.wait_for(asyncio.gather(*running), SECONDS)
            assert (await transport.stats()).messages == 0
        assert len(seen) == 1 and seen[0][1] == 1
        assert one.extended + two.extended > 0
        assert one.lost + two.lost + one.failed + two.failed == 0

    run(scenario())


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["plain", "busy", "async"])
def test_a_handler_of_three_leases_keeps_its_message(place: Place, kind: str) -> None:
    def work(ctx):
        for _ in range(5):
            block_for_a_renewal(clock, ctx, is_busy=kind == "busy")

    clock = place.options["clock"] = Clock()
    check_that_it_keeps_its_message(place, kind, work, visibility=SHORT)


@pytest.mark.alone
@pytest.mark.parametrize("kind", ["busy", "async"])
def test_an_extension_comes_in_time_on_the_real_clock(embedded_place: Place, kind: str) -> None:
    check_that_it_keeps_its_message(embedded_place, kind, lambda ctx: rest(kind, 8), visibility=5)


@pytest.mark.virtual_time
@pytest.mark.parametrize("is_plain", [False, True], ids=["async", "plain"])
def test_each_extension_comes_in_time(place: Place, is_plain: bool) -> None:
    async def handle(number):
        await asyncio.sleep(4 * SHORT)

    async def scenario():
        worker = place.worker(visibility=SHORT)
        worker.subscriber()((lambda number: time.sleep(4 * SHORT)) if is_plain else handle)
        async with serving(worker), place.connect() as rival:
            await worker.publish("crm", 1)
            await until(lambda: worker.counts.claimed, "the claim")
            assert await rival.claim(wait=5 * SHORT) is None
            assert (worker.counts.acked, worker.counts.lost, worker.counts.extended) == (1, 0, 7)

    run(scenario())


async def release(place: Place, group: str) -> None:
    async with place.connect() as transport:
        assert await transport.release(group), f"nothing of group {group!r} was in work"


@pytest.mark.virtual_time
def test_a_lost_lease_cancels_an_async_handler(place: Place) -> None:
    async def scenario() -> None:
        seen: list[int] = []
        cancelled: list[bool] = []
        worker = place.worker(visibility=SHORT, concurrency=1)

        @worker.subscriber(group="crm")
        async def handle(number: int, ctx: Context) -> None:
            seen.append(ctx.attempt)
            if ctx.attempt > 1:
                return
            try:
                await asyncio.sleep(LONG)
            except asyncio.CancelledError:
                cancelled.append(ctx.lease_lost)
                raise

        async with serving(worker):
            await worker.publish("crm", 1)
            await until(lambda: seen, "the first delivery")
            await release(place, "crm")
            await until(lambda: worker.counts.acked == 1, "the second delivery")
            assert (worker.counts.lost, worker.counts.failed) == (1, 0)
        assert seen == [1, 2] and cancelled == [True]

    run(scenario())


@pytest.mark.virtual_time
def test_a_plain_handler_sees_that_its_lease_was_lost(place: Place) -> None:
    async def scenario() -> None:
        seen: list[int] = []
        flags: list[bool] = []
        worker = place.worker(visibility=SHORT, concurrency=1)

        @worker.subscriber(group="crm")
        def handle(number: int, ctx: Context) -> Ack:
            seen.append(ctx.attempt)
            if ctx.attempt == 1:
                end = time.monotonic() + SECONDS
                while not ctx.lease_lost and time.monotonic() < end:
                    time.sleep(0.01)
                flags.append(ctx.lease_lost)
            # Too late for the first delivery.
            return Ack(publish=[("sent", ctx.attempt)])

        async with serving(worker), place.connect() as transport:
            await worker.publish("crm", 1)
            await until(lambda: seen, "the first delivery")
            await release(place, "crm")
            await until(lambda: worker.counts.acked == 1, "the second delivery")
            assert (worker.counts.lost, worker.counts.failed) == (1, 0)
            assert [message.event for message in await transport.peek("sent")] == [2]
        assert seen == [1, 2] and flags == [True]

    run(scenario())


@pytest.mark.virtual_time
def test_a_plain_handler_that_hangs_is_told_when_its_lease_is_lost(
    embedded_place: Place, caplog: pytest.LogCaptureFixture
) -> None:
    over = threading.Event()

    def warned(text: str) -> bool:
        return any(text in one.getMessage() for one in caplog.records)

    async def scenario() -> None:
        seen: list[int] = []
        worker = embedded_place.worker(visibility=SHORT, concurrency=2)

        @worker.subscriber(group="crm", name="crm")
        def handle(number: int, ctx: Context) -> None:
            seen.append(ctx.attempt)
            while not over.is_set():
                time.sleep(0.01)

        async with serving(worker):
            await worker.publish("crm", 1)
            for taken in (1, 2):
                await until(lambda: len(seen) == taken, f"delivery {taken}")  # noqa: B023
                assert not warned("cannot claim messages")
                await release(embedded_place, "crm")
                line = f"(attempt {taken}), but its handler is still running and cannot be stopped"
                await until(lambda: warned(line), f"the warning of delivery {taken}")  # noqa: B023
                assert warned(f"such handlers occupy {taken} of 2 slots")
            await until(lambda: warned("handlers that lost their lease occupy all 2 slots"), "the second warning")
            assert warned("(groups 'crm'); pause these groups and restart this worker")
            assert worker.counts.lost == 0
            over.set()
            await until(lambda: (worker.counts.acked, worker.counts.lost) == (1, 2), "the results of all deliveries")
        assert seen == [1, 2, 3]
        assert sum("cannot claim messages" in one.getMessage() for one in caplog.records) == 1
        assert warned("Another worker took its group or an operator released it")

    with caplog.at_level(logging.WARNING, "rqfast.worker"):
        try:
            run(scenario())
        finally:
            over.set()


@pytest.mark.virtual_time
def test_another_worker_handles_a_message_whose_lease_was_lost(place: Place) -> None:
    async def scenario() -> None:
        seen: list[tuple[str, int]] = []
        over = asyncio.Event()
        workers = [place.worker(name=name, visibility=SHORT, concurrency=1) for name in ("one", "two")]

        def declare(worker: Worker) -> None:
            @worker.subscriber(group="crm", name="crm")
            async def handle(number: int, ctx: Context) -> None:
                seen.append((worker.name, ctx.attempt))
                while ctx.attempt == 1 and not over.is_set():
                    try:
                        await over.wait()
                    except asyncio.CancelledError:
                        continue  # ignore it

        for worker in workers:
            declare(worker)
        async with serving(*workers), place.connect() as transport:
            await transport.publish("crm", 1)
            await until(lambda: seen, "the first delivery")
            await release(place, "crm")
            await until(lambda: len(seen) == 2, "the second delivery")
            assert seen[0][0] != seen[1][0] and [attempt for _, attempt in seen] == [1, 2]
            await until(lambda: sum(worker.counts.acked for worker in workers) == 1, "the second outcome")
            over.set()
            await until(lambda: sum(worker.counts.lost for worker in workers) == 1, "the late outcome")
            # The handler ignored its cancellation. This must not affect the next messages.
            await transport.publish_many(("crm", n) for n in range(4))
            await until(lambda: sum(worker.counts.acked for worker in workers) == 5, "four more messages")

    run(scenario())


def test_a_handler_that_cancels_itself_has_failed(place: Place) -> None:
    async def scenario() -> None:
        seen: list[int] = []
        worker = place.worker(concurrency=1)

        @worker.subscriber(group="crm")
        async def handle(number: int, ctx: Context) -> None:
            seen.append(ctx.attempt)
            task = asyncio.current_task()
            assert task is not None and not task.cancelling()
            if ctx.attempt == 1:
                task.cancel()
                await asyncio.sleep(LONG)
            if ctx.attempt == 2:
                raise asyncio.CancelledError

        async with serving(worker):
            await worker.publish("crm", 1)
            await until(lambda: worker.counts.acked == 1, "the third delivery")
            assert worker.counts.failed == 2
        assert seen == [1, 2, 3]

    run(scenario())


@pytest.mark.parametrize("moment", ["idle", "settling", "on_error"])
def test_a_slot_whose_task_was_cancelled_by_other_code_continues(
    place: Place, moment: str, caplog: pytest.LogCaptureFixture
) -> None:
    """For example, by code that cleans up the tasks of a loop."""

    async def scenario() -> None:
        tasks: list[asyncio.Task[Any]] = []
        worker = place.worker(visibility=LONG, concurrency=1)

        async def on_error(error: BaseException, ctx: Context) -> None:
            tasks[0].cancel()
            await asyncio.sleep(LONG)

        @worker.subscriber(group="crm", on_error=on_error)
        async def handle(number: int) -> None:
            # A slot ends with its handler. The claim loop settles, and is all that an idle worker has.
            name = "rqfast: handle" if moment == "on_error" else "rqfast: claims of handle"
            [task] = [one for one in asyncio.all_tasks() if one.get_name() == name]
            tasks.append(task)
            if len(tasks) == 1 and moment == "settling":
                own = asyncio.current_task()
                assert own is not None
                own.add_done_callback(lambda _: task.cancel())
            if len(tasks) == 1 and moment == "on_error":
                raise ValueError("the first time")

        async with serving(worker), place.connect() as transport:
            await worker.publish("crm", 1)
            await until(lambda: tasks, "the first message")
            if moment == "idle":
                await until(lambda: worker.counts.acked == 1, "its outcome")
                tasks[0].cancel()
            await until(tasks[0].done, "the end of the task")
            await worker.publish("crm", 2)

            async def is_empty() -> bool:
                return (await transport.stats()).messages == 0

            await until(is_empty, "both messages to be done")
            assert tasks[-1] is not tasks[0]
        assert place.held() == []

    with caplog.at_level(logging.WARNING, "rqfast.worker"):
        run(scenario())
    assert "was cancelled by other code" in caplog.text


def test_serve_raises_an_error_if_other_code_cancels_the_whole_run(place: Place) -> None:
    async def scenario() -> None:
        worker = place.worker()

        @worker.subscriber(group="crm")
        async def handle(number: int) -> None:
            pass

        serving = asyncio.create_task(worker.serve())
        await worker.started()
        for task in asyncio.all_tasks() - {serving, asyncio.current_task()}:
            task.cancel()
        with pytest.raises(RqfastError, match="other code cancelled its task"):
            await serving

    run(scenario())


@pytest.mark.slow
def test_an_ack_under_way_does_not_count_as_a_lost_lease(place: Place) -> None:
    async def scenario() -> None:
        clock = Clock()
        worker = place.worker(visibility=SHORT, clock=clock, concurrency=2)
        over = asyncio.Event()

        @worker.subscriber(group="quick")
        async def quick(number: int) -> None:
            over.set()

        @worker.subscriber(group="slow")
        async def slow(number: int, ctx: Context) -> None:
            await asyncio.wait_for(over.wait(), SECONDS)
            over.clear()
            # The other ack has been sent, but the blocked loop cannot read the reply.
            await asyncio.sleep(0.001 * number)
            block_for_a_renewal(clock, ctx)

        async with serving(worker):
            for n in range(3):
                await worker.publish("slow", n)
                await worker.publish("quick", n)
                await until(lambda: worker.counts.acked == 2 * n + 2, f"both messages of round {n}")  # noqa: B023
            assert (worker.counts.lost, worker.counts.discarded, worker.counts.failed) == (0, 0, 0)

    run(scenario())


@pytest.mark.parametrize("plain", [False, True], ids=["async", "plain"])
def test_extend_and_remaining(place: Place, plain: bool) -> None:
    async def scenario() -> None:
        found: list[float] = []
        worker = place.worker(visibility=40)

        def before(ctx: Context) -> None:
            assert 0 < ctx.remaining() <= 40

        def after(ctx: Context, ends: Any) -> None:
            found.extend((ends, ctx.remaining()))

        @worker.subscriber(group="async")
        async def handle(number: int, ctx: Context) -> None:
            before(ctx)
            after(ctx, await ctx.extend(100))  # type: ignore[misc]

        @worker.subscriber(group="plain")
        def handle_plainly(number: int, ctx: Context) -> None:
            before(ctx)
            after(ctx, ctx.extend(100))

        async with serving(worker):
            await worker.publish("plain" if plain else "async", 1)
            await until(lambda: worker.counts.acked + worker.counts.failed == 1, "the message")
            assert worker.counts.failed == 0
        ends, remaining = found
        assert 50 < remaining <= 100
        assert abs(time.time() + remaining - ends) < 50, "no time of the queue's clock"

    run(scenario())


@pytest.mark.parametrize("plain", [False, True], ids=["async", "plain"])
def test_extend_of_a_lost_lease(place: Place, plain: bool) -> None:
    async def scenario() -> None:
        found: list[Any] = []
        released = asyncio.Event()
        begun = asyncio.Event()
        worker = place.worker(visibility=LONG)
        loop = asyncio.get_running_loop()

        @worker.subscriber(group="async")
        async def handle(number: int, ctx: Context) -> None:
            if ctx.attempt > 1:
                return
            begun.set()
            await released.wait()
            try:
                await ctx.extend(100)  # type: ignore[misc]
            except LeaseLost as error:
                found.extend((error.group_id, error.seq, ctx.lease_lost))
                raise

        @worker.subscriber(group="plain")
        def handle_plainly(number: int, ctx: Context) -> None:
            if ctx.attempt > 1:
                return
            loop.call_soon_threadsafe(begun.set)
            asyncio.run_coroutine_threadsafe(released.wait(), loop).result(SECONDS)
            try:
                ctx.extend(100)
            except LeaseLost as error:
                found.extend((error.group_id, error.seq, ctx.lease_lost))
                raise

        group = "plain" if plain else "async"
        async with serving(worker):
            seq = await worker.publish(group, 1)
            await asyncio.wait_for(begun.wait(), SECONDS)
            await release(place, group)
            released.set()
            await until(lambda: worker.counts.acked == 1 and worker.counts.lost == 1, "the second delivery")
            assert worker.counts.failed == 0, "what came too late is no failure"
        assert found == [group, seq, True]

    run(scenario())


@pytest.mark.virtual_time
@pytest.mark.slow
def test_leases_are_counted_on_the_clock_of_the_queue(place: Place) -> None:
    async def scenario() -> None:
        clock = Clock()
        over = asyncio.Event()
        contexts: list[Context] = []
        worker = place.worker(visibility=20, clock=clock)

        @worker.subscriber(group="crm")
        async def handle(number: int, ctx: Context) -> None:
            contexts.append(ctx)
            await over.wait()

        async with serving(worker), place.connect(clock=clock) as transport:
            await worker.publish("crm", 1)
            await until(lambda: contexts, "the message")
            (context,) = contexts
            assert 19 < context.remaining() <= 20
            for n in range(3):
                # Each step is over half the lease, so it would end without extensions.
                clock.advance(11)
                await until(lambda: worker.counts.extended == n + 1, f"extension {n + 1}")  # noqa: B023
                assert 19 < context.remaining() <= 20
                assert await transport.claim() is None
            over.set()
            await until(lambda: worker.counts.acked == 1, "the outcome")
        assert [ctx.attempt for ctx in contexts] == [1]

    run(scenario())
