"""Subscriptions with `batch=` and `run=`, and what the later messages of a worker's runs look like from outside."""

from __future__ import annotations

import asyncio
import random
import time
from collections import Counter, defaultdict

import pytest

from rqfast import Ack, Context, Dead, Drop, Hooks, Message, Retry, Worker
from rqfast.testing import TestWorker
from tests.subscriptions.workers import fill, insert, make_table
from tests.support.place import run, serving, until

HINT = "pass run="


def by_group(numbers, groups):
    return [[n for n in numbers if n % groups == group] for group in range(groups)]


@pytest.mark.parametrize(("groups", "depth", "concurrency"), [(1, 100, 10), (8, 100, 400), (8, 5, 10), (600, 100, 10)])
def test_batches_are_large_and_in_order(place, groups, depth, concurrency):
    async def scenario():
        calls = []
        worker = place.worker()

        @worker.subscriber(batch=100, run=depth, concurrency=concurrency)
        async def handle(numbers: list[int]):
            calls.append(numbers)

        await fill(place, 1200, groups)
        counts = await worker.serve(burst=True)
        assert (counts.claimed, counts.acked, counts.lost) == (1200, 1200, 0)
        assert by_group([n for call in calls for n in call], groups) == by_group(range(1200), groups)
        assert max(map(len, calls)) == min(100, groups * depth) and len(calls) <= 36
        assert max(max(Counter(n % groups for n in call).values()) for call in calls) <= depth

    run(scenario())


@pytest.mark.parametrize("how", ["raises", "is refused", "cannot be decoded"])
def test_the_cause_of_a_failure_is_found(place, how):
    async def scenario():
        table, worker = make_table(place), place.worker()

        @worker.subscriber(batch=50, run=50, max_attempts=2, backoff=0)
        def handle(numbers: list[int]):
            if how == "raises" and -1 in numbers:
                raise ValueError("no such meter")
            return insert(table, numbers)

        events = [n if n != 21 else "text" if how == "cannot be decoded" else -1 for n in range(90)]
        async with place.connect() as transport:
            await transport.keep_history(3600)
            await transport.publish_many((f"g{n % 3}", event) for n, event in enumerate(events))
            counts = await worker.serve(burst=True)
            [dead] = await transport.dead_letters()
            assert (dead.event, dead.attempts) == (events[21], 1 if how == "cannot be decoded" else 2)
            assert [one.attempts for one in await transport.history(limit=100)] == [1] * 89
        assert (counts.acked, counts.dead, counts.lost) == (89, 1, 0)
        stored = [n for (n,) in place.sql(f"SELECT n FROM {table} ORDER BY rowid")]
        assert by_group(stored, 3) == by_group([n for n in range(90) if n != 21], 3)

    run(scenario())


@pytest.mark.parametrize("has_hooks", [False, True], ids=["no hooks", "hooks"])
@pytest.mark.parametrize("seed", range(3))
def test_any_mix_of_outcomes_keeps_the_order(place, seed, has_hooks):
    async def scenario():
        dice = random.Random(seed)
        kinds = dice.choices(["ack", "drop", "dead", "retry", "raise", "publish"], [30, 2, 2, 2, 1, 2], k=150)
        ended = defaultdict(list)

        class Ends(Hooks):
            def settled(self, event):
                if event.outcome != "Retry":
                    ended[event.group].append(event.seq)

        worker = place.worker(hooks=[Ends()] if has_hooks else [])

        def outcome(number, attempt):
            if kinds[number] == "retry" and attempt == 1:
                return Retry()
            others = {"drop": Drop(), "dead": Dead("no"), "publish": Ack(publish=[("sent", number)])}
            return others.get(kinds[number])

        @worker.subscriber(prefix="g", batch=40, run=20, concurrency=80, max_attempts=3, backoff=0)
        async def handle(numbers: list[int], contexts: list[Context]):
            pairs = [(number, ctx.attempt) for number, ctx in zip(numbers, contexts, strict=True)]
            if any(kinds[number] == "raise" and attempt == 1 for number, attempt in pairs):
                raise ValueError("not yet")
            return [outcome(*pair) for pair in pairs]

        async with place.connect() as transport:
            await transport.keep_history(3600)
            await fill(place, 150, 4)
            counts = await worker.serve(burst=True)
            done = [*await transport.history(limit=200), *await transport.dead_letters()]
            sent = [one.event for one in await transport.peek("sent", 200)]
        assert {one.event: one.attempts for one in done} == {
            number: 1 + (kind in ("retry", "raise")) for number, kind in enumerate(kinds)
        }
        assert by_group(sent, 4) == by_group([n for n, kind in enumerate(kinds) if kind == "publish"], 4)
        assert (counts.handled, counts.dead, counts.lost) == (150, kinds.count("dead"), 0)
        assert all(seqs == sorted(seqs) for seqs in ended.values())
        assert sum(map(len, ended.values())) == 150 * has_hooks

    run(scenario())


@pytest.mark.parametrize("depth", [None, 10])
def test_a_lost_lease_commits_nothing_of_the_batch(place, depth):
    async def scenario():
        table, worker, calls = make_table(place), place.worker(), []
        count = 3 * (depth or 1)

        async with place.connect() as transport:

            @worker.subscriber(batch=30, run=depth)
            async def handle(numbers: list[int]):
                calls.append(numbers)
                if len(calls) == 1:
                    assert await transport.release("g1")
                return insert(table, numbers)

            await fill(place, count, 3)
            counts = await worker.serve(burst=True)
        assert len(calls[0]) == count
        assert (counts.acked, counts.lost, counts.failed) == (count, depth or 1, 0)
        assert by_group([n for (n,) in place.sql(f"SELECT n FROM {table} ORDER BY rowid")], 3) == by_group(
            range(count), 3
        )

    run(scenario())


@pytest.mark.parametrize("takes_context", [False, True])
def test_a_stop_returns_the_batch_without_an_attempt(place, takes_context):
    async def scenario():
        worker = place.worker(grace=0)

        async def handle(numbers: list[int]):
            worker.stop()
            await asyncio.sleep(60)

        async def handle_with_context(numbers: list[int], contexts: list[Context]):
            await handle(numbers)

        worker.subscriber(batch=20, run=20)(handle_with_context if takes_context else handle)
        await fill(place, 20, 2)
        assert (await worker.serve()).lost == 0
        async with place.connect() as transport:
            left = await transport.claim_run(limit=20) + await transport.claim_run(limit=20)
        assert sorted((one.event, one.attempts) for one in left) == [(n, 1) for n in range(20)]

    run(scenario())


def test_operators_see_the_messages_of_a_run_as_running(place):
    async def scenario():
        worker, begun, release = place.worker(), asyncio.Event(), asyncio.Event()

        @worker.subscriber(batch=5, run=5)
        async def handle(numbers: list[int]):
            begun.set()
            await release.wait()

        async with place.connect() as transport:
            seqs = await transport.publish_many(("g", n) for n in range(6))
            async with serving(worker):
                await begun.wait()
                found = [(await transport.find(seq=seq))[0] for seq in seqs]
                assert [(one.state, one.attempts) for one in found] == [("running", 1)] * 5 + [("waiting", 0)]
                assert [one.attempts for one in await transport.peek("g")] == [1] * 5 + [0]
                assert (await transport.stats()).in_work == 5
                assert not await transport.delete(seqs[2])
                assert await transport.purge("g") == 1
                release.set()
                await until(lambda: worker.counts.acked == 5, "the run")

    run(scenario())


def test_an_expired_message_of_a_batch_reaches_no_handler():
    async def scenario():
        worker, seen = Worker("sqlite:///nowhere.db"), []

        @worker.subscriber(batch=4, run=4, max_attempts=3, dead_letter=True, backoff=10)
        async def handle(numbers: list[int], contexts: list[Context]):
            seen.extend(numbers)
            return Retry(10) if numbers[0] == 0 and contexts[0].attempt == 1 else None

        async with TestWorker(worker, timeout=60) as test:
            await test.transport.publish_many(Message("g", n, expires=5 if n == 5 else None) for n in range(8))
            await test.idle()
            await test.advance(20)
            assert [(one.event, one.reason) for one in await test.transport.dead_letters()] == [(5, "expired")]
        assert seen == [0, 1, 2, 3, 0, 1, 2, 3, 4, 6, 7]

    run(scenario())


@pytest.mark.slow
def test_a_message_that_expires_after_its_claim_reaches_no_handler(place):
    async def scenario():
        class Slow(Hooks):
            def claimed(self, event):
                if event.seq == seqs[0]:
                    time.sleep(1.5)

        worker, seen = place.worker(hooks=[Slow()]), []

        @worker.subscriber(batch=4, run=4, max_attempts=3, dead_letter=True)
        async def handle(numbers: list[int]):
            seen.extend(numbers)

        async with place.connect() as transport:
            seqs = await transport.publish_many(Message("g", n, expires=1 if n == 2 else None) for n in range(4))
            await worker.serve(burst=True)
            assert [(one.event, one.reason) for one in await transport.dead_letters()] == [(2, "expired")]
        assert seen == [0, 1, 3]

    run(scenario())


def test_a_message_without_attempts_left_reaches_no_handler(place):
    async def scenario():
        worker, seen = place.worker(), []

        @worker.subscriber(batch=8, run=4, max_attempts=2, dead_letter=True)
        async def handle(numbers: list[int]):
            seen.extend(numbers)

        await fill(place, 8, 2)
        async with place.connect() as transport:
            for _ in range(2):
                await transport.nack(await transport.claim(prefix="g0"))
            await worker.serve(burst=True)
            assert [one.event for one in await transport.dead_letters()] == [0]
        assert by_group(seen, 2) == [[2, 4, 6], [1, 3, 5, 7]]

    run(scenario())


def test_a_stop_ends_the_search_for_a_failing_message(place):
    async def scenario():
        worker, sizes = place.worker(), []

        @worker.subscriber(batch=20, run=20)
        async def handle(numbers: list[int]):
            sizes.append(len(numbers))
            worker.stop()
            await asyncio.sleep(0.1)
            raise ValueError("one of them")

        await fill(place, 20, 1)
        await worker.serve()
        async with place.connect() as transport:
            left = await transport.claim_run(limit=20)
        assert sizes == [20]
        assert [(one.event, one.attempts) for one in left] == [(n, 1) for n in range(20)]

    run(scenario())


@pytest.mark.slow
def test_the_runs_of_a_claim_are_limited_in_bytes(embedded_place):
    async def scenario():
        worker, sizes = embedded_place.worker(), []

        @worker.subscriber(batch=500, run=500)
        async def handle(events: list[str]):
            sizes.append(sum(map(len, events)))

        async with embedded_place.connect() as transport:
            await transport.publish_many(("g", "x" * (1 << 20 if n >= 100 else 10)) for n in range(150))
        assert (await worker.serve(burst=True)).acked == 150
        assert 8 << 20 < max(sizes) <= 17 << 20

    run(scenario())


@pytest.mark.parametrize(
    ("groups", "options", "hints"), [(2, {"batch": 50}, 1), (2, {"batch": 50, "run": 2}, 0), (100, {"batch": 4}, 0)]
)
def test_a_worker_that_deep_groups_hold_back_says_so_once(embedded_place, caplog, groups, options, hints):
    async def scenario():
        worker = embedded_place.worker()

        @worker.subscriber(**options)
        async def handle(numbers: list[int]):
            pass

        await fill(embedded_place, 1000, groups)
        assert (await worker.serve(burst=True)).acked == 1000
        assert caplog.text.count(HINT) == hints

    run(scenario())
