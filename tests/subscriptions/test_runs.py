"""Subscriptions with `run=`: consecutive messages of a group are claimed and acknowledged together."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest

from rqfast import Ack, Context, Dead, Drop, Hooks, Retry, RetryAfter, Worker, connect_async
from rqfast.testing import TestWorker
from tests.subscriptions.crashing import crash_in_slots
from tests.support.devserver import DevServer
from tests.support.place import Place, run, serving, until
from tests.support.ports import closed_port

# Long enough never to end in a test.
LONG = 60.0


async def fill(place: Place, count: int, group: str = "g") -> None:
    async with place.connect() as transport:
        await transport.publish_many((group, n) for n in range(count))


@pytest.mark.parametrize("plain", [False, True], ids=["async", "plain"])
def test_a_run_is_handled_in_order_and_settled_together(place: Place, plain: bool) -> None:
    async def scenario() -> None:
        seen: dict[str, list[int]] = {"g": [], "h": []}
        worker = place.worker(concurrency=2)

        def handle(number: int, ctx: Context) -> Drop | None:
            seen[ctx.group].append(number)
            return Drop() if number % 2 else None

        async def handle_async(number: int, ctx: Context) -> Drop | None:
            return handle(number, ctx)

        worker.subscriber(groups=["g", "h"], run=50)(handle if plain else handle_async)
        await fill(place, 100, "g")
        await fill(place, 100, "h")
        entries = place.database.entries()
        async with serving(worker):
            await until(lambda: worker.counts.handled == 200, "all messages")
            counts = worker.counts
        assert (counts.claimed, counts.acked, counts.dropped, counts.lost) == (200, 100, 100, 0)
        assert seen == {"g": list(range(100)), "h": list(range(100))}
        # Starting and stopping a worker takes some commits, too. A slow machine settles some runs earlier.
        assert place.database.entries() - entries < 50

    run(scenario())


@pytest.mark.parametrize(
    ("outcome", "order"),
    [
        (Retry(), [0, 1, 2, 2, 3, 4]),
        (Retry(10), [0, 1, 2, 2, 3, 4]),
        (RetryAfter(10), [0, 1, 2, 3, 4, 2]),
        (ValueError("no such order"), [0, 1, 2, 2, 3, 4]),
        (Dead("no address"), [0, 1, 2, 3, 4]),
        (Ack(publish=[("sent", 2)]), [0, 1, 2, 3, 4]),
        ("sleep", [0, 1, 2, 2, 3, 4]),
    ],
    ids=repr,
)
def test_what_one_message_does_to_the_others(outcome: Any, order: list[int]) -> None:
    async def scenario() -> None:
        worker = Worker("sqlite:///nowhere.db")
        attempts: dict[int, int] = {}

        @worker.subscriber(group="g", run=10, backoff=10, max_attempts=3, dead_letter=True)
        async def handle(number: int, ctx: Context) -> Any:
            attempts[number] = ctx.attempt
            if number == 2 and outcome == "sleep":
                await ctx.sleep(10)
            elif number == 2 and ctx.attempt == 1:
                if isinstance(outcome, ValueError):
                    raise outcome
                return outcome

        async with TestWorker(worker, timeout=60) as test:
            await test.transport.publish_many(("g", n) for n in range(5))
            await test.idle()
            await test.advance(20)
            test.assert_handled("handle", *order)
            is_retry = isinstance(outcome, Retry | RetryAfter | ValueError)
            assert attempts == {0: 1, 1: 1, 2: 1 + is_retry, 3: 1, 4: 1}
            stats = await test.transport.stats()
            assert (stats.messages, stats.dead) == (int(isinstance(outcome, Ack)), int(isinstance(outcome, Dead)))
            assert test.counts.lost == test.counts.given_back == 0

    run(scenario())


def test_what_is_done_is_settled_while_the_next_handler_runs(place: Place) -> None:
    async def scenario() -> None:
        release = asyncio.Event()
        seen: list[tuple[int, int]] = []
        worker = place.worker()

        @worker.subscriber(run=10)
        async def handle(number: int, ctx: Context) -> None:
            seen.append((number, ctx.attempt))
            if number == 2:
                await release.wait()

        await fill(place, 5)
        async with serving(worker), place.connect() as transport:
            await until(lambda: worker.counts.acked == 2, "the first two messages")
            assert (await transport.stats()).messages == 3
            # The other messages go back, because the run took too long.
            release.set()
            await until(lambda: worker.counts.acked == 5, "the others")
        assert seen == [(n, 1) for n in range(5)]

    run(scenario())


@pytest.mark.parametrize("how", ["pause", "stop", "stop at once"])
def test_a_stop_returns_what_is_left(place: Place, how: str) -> None:
    async def scenario() -> None:
        worker = place.worker(grace=0 if how == "stop at once" else 5)
        begun = asyncio.Event()

        @worker.subscriber(run=10, name="crm")
        async def handle(number: int) -> None:
            if number == 2:
                begun.set()
                if how == "pause":
                    await worker.pause("crm")
                elif how == "stop":
                    worker.stop()
                else:
                    await asyncio.sleep(LONG)

        await fill(place, 5)
        async with serving(worker), place.connect() as transport:
            await begun.wait()
            if how == "stop at once":
                worker.stop()
            done = 2 if how == "stop at once" else 3
            left = await transport.claim_run("other", limit=10, wait=20)
            assert [(lease.event, lease.attempts) for lease in left] == [(n, 1) for n in range(done, 5)]
            if how == "pause":
                await worker.resume("crm")

    run(scenario())


def test_a_suspect_is_claimed_without_its_run(place: Place) -> None:
    """The first message of a run may have crashed its worker. The others must not become dead letters with it."""

    async def scenario() -> None:
        waiting: list[list[int]] = []
        worker = place.worker()

        async with place.connect() as transport:

            @worker.subscriber(run=10, max_attempts=2, dead_letter=True)
            async def handle(number: int, ctx: Context) -> None:
                waiting.append([message.attempts for message in await transport.peek("g")])

            await fill(place, 3)
            assert len(await transport.claim_run("crashed", limit=2)) == 2
            assert await transport.release("g")
            await crash_in_slots(place, 1, run=2)
            async with serving(worker):
                await until(lambda: worker.counts.acked == 3, "all messages")
        assert waiting == [[3, 2, 0], [3, 1], [1]]

    run(scenario())


@pytest.mark.virtual_time
@pytest.mark.slow
def test_a_lost_lease_ends_the_run(place: Place) -> None:
    async def scenario() -> None:
        seen: list[tuple[int, int]] = []
        worker = place.worker(visibility=1)

        @worker.subscriber(run=10)
        async def handle(number: int, ctx: Context) -> None:
            seen.append((number, ctx.attempt))
            if number == 1 and ctx.attempt == 1:
                await until(lambda: worker.counts.acked == 1, "the first message")
                assert await transport.release("g")
                await asyncio.sleep(LONG)

        await fill(place, 3)
        async with place.connect() as transport, serving(worker):
            await until(lambda: (worker.counts.acked, worker.counts.lost) == (3, 1), "all messages")
            assert worker.counts.failed == 0
        assert seen == [(0, 1), (1, 1), (1, 2), (2, 2)]

    run(scenario())


def test_what_commits_with_a_message_is_there_for_the_next_one(place: Place) -> None:
    async def scenario() -> None:
        found: list[int] = []
        worker = place.worker()

        async with place.connect() as transport:

            @worker.subscriber(group="g", run=10, transactional=True)
            async def handle(number: int, ctx: Context) -> None:
                found.append(len(await transport.peek("sent")))
                ctx.publish(("sent", number))

            await fill(place, 4)
            async with serving(worker):
                await until(lambda: worker.counts.acked == 4, "all messages")
        assert found == [0, 1, 2, 3]

    run(scenario())


@pytest.mark.steady_clock
@pytest.mark.slow
def test_acks_are_repeated_after_an_outage(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async def scenario(server: DevServer) -> None:
        worker = Worker(server.url, max_poll=0.1, timeout=1)
        seen: list[int] = []

        @worker.subscriber(run=10)
        async def handle(number: int) -> None:
            seen.append(number)
            if len(seen) == 3:
                server.close()

        async with connect_async(server.url) as transport:
            await transport.publish_many(("g", n) for n in range(5))
        async with serving(worker):
            await until(lambda: "could not save the outcomes of 5 messages of 'g'" in caplog.text, "the warning")
            with DevServer(tmp_path / "dev.db", server.port):
                await until(lambda: worker.counts.acked == 5, "the acks")
                assert (worker.counts.lost, worker.counts.failed) == (0, 0)
        assert seen == list(range(5))

    with DevServer(tmp_path / "dev.db", closed_port()) as server:
        run(scenario(server))


def test_hooks_see_each_message_of_a_run_settled(place: Place) -> None:
    async def scenario() -> None:
        settled: list[int] = []

        class Ends(Hooks):
            def settled(self, event: Any) -> None:
                settled.append(event.seq)

        worker = place.worker(hooks=[Ends()])

        @worker.subscriber(run=50)
        async def handle(number: int) -> None:
            pass

        async with place.connect() as transport:
            seqs = await transport.publish_many(("g", n) for n in range(120))
        await worker.serve(burst=True)
        assert settled == list(seqs)

    run(scenario())
