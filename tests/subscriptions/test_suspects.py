"""A crash harms only the message that caused it. `tests/simulation` has slow handlers and several processes."""

from __future__ import annotations

import asyncio
import time
from collections import Counter

import pytest

from rqfast import Context, Message, Retry, RetryAfter
from tests.subscriptions.children import Child, lines
from tests.subscriptions.crashing import GROUPS, Together, capped, crash, crash_in_slots, make_suspects
from tests.subscriptions.table import Table, take
from tests.subscriptions.workers import burst
from tests.support.place import SECONDS, run, serving, until

ALL = len(GROUPS)


# -- the first crash --------------------------------------------------------------------------------------


@pytest.mark.parametrize("before", ["failure", "crash"])
def test_interrupted_messages_run_side_by_side(place, before):
    handler = Together(ALL)

    async def scenario():
        async with place.connect() as queue:
            await queue.publish_many((group, 1) for group in GROUPS)
            await (crash(queue) if before == "crash" else queue.nack_many(await queue.claim_many(limit=9)))
            await crash(queue)
        await burst(place, handler, **capped(2))

    run(scenario())
    assert handler.seen == [(3, ALL)] * ALL


@pytest.mark.parametrize("options", [{}, {"run": 5}, {"prefetch": 5}], ids=str)
def test_a_crash_uses_none_of_max_attempts(place, options):
    attempts, delays = [], []

    def fail(event, ctx: Context):
        attempts.append(ctx.attempt)
        raise ConnectionError

    async def scenario():
        async with place.connect() as queue:
            await queue.publish("g", 1)
            await crash(queue)
            await queue.nack(await queue.claim())
            await crash(queue)
        return await burst(place, fail, **capped(3, lambda attempt: delays.append(attempt) or 0), **options)

    assert run(scenario()).dead == 1
    assert (attempts, delays) == ([4, 5], [2, 3])


def test_a_second_crash_counts_only_for_the_slots(place):
    handler = Together(ALL)

    async def scenario():
        async with place.connect() as queue:
            await queue.publish_many((group, 1) for group in ["in the slot", *GROUPS])
            await crash(queue)
            await crash_in_slots(place, 1, concurrency=1, prefetch=20)
            await crash(queue)
        await burst(place, handler, prefix="g", **capped(2))

    run(scenario())
    assert [running for _, running in handler.seen] == [ALL] * ALL


def test_an_interrupted_run_comes_again_as_one_batch(place):
    calls = []

    async def handle(numbers: list[int], contexts: list[Context]):
        calls.append([(number, ctx.attempt) for number, ctx in zip(numbers, contexts, strict=True)])

    async def scenario():
        async with place.connect() as queue:
            await queue.publish_many(("g", n) for n in range(50))
            for _ in range(2):
                await queue.claim_run(limit=40)
                await queue.release("g")
        await burst(place, handle, batch=50, run=50, **capped(2))

    run(scenario())
    assert calls == [[(n, 3 if n < 40 else 1) for n in range(50)]]


@pytest.mark.parametrize("options", [{}, {"run": 5}, {"max_attempts": 2, "dead_letter": "failed"}], ids=str)
@pytest.mark.parametrize("is_released", [False, True])
def test_a_message_that_may_only_have_been_held_still_expires(place, options, is_released):
    skipped, seen = 0, []

    def clock():
        return time.time() + skipped

    async def scenario():
        nonlocal skipped
        async with place.connect(clock=clock) as queue:
            names = ["held", "has a step", "retried", "published again"]
            await queue.publish_many([Message(f"g/{name}", name, expires=600, key=name) for name in names])
            await queue.publish("g/has time", "has time", expires=6000)
            leases = await queue.claim_many(limit=5, visibility=100)
            await queue.save_step(leases[1], "charge", 1)
            await queue.nack(leases[2])
            if is_released:
                await queue.release([one.group_id for one in leases])
            skipped = 700
            await queue.claim(group_id="another worker's group")  # Any client runs the timers.
            await queue.publish(leases[3].group_id, names[3], expires=600, key=names[3], if_waiting="skip")
            worker = place.worker(clock=clock)
            worker.subscriber(prefix="g/", **options)(lambda name: seen.append(name))
            await worker.serve(burst=True)
            assert [(one.event, one.reason) for one in await queue.dead_letters()] == [("held", "expired")]

    run(scenario())
    assert sorted(seen) == ["has a step", "has time", "published again", "retried"]


def test_a_message_with_a_slow_handler_no_longer_expires(place):
    worker = place.worker(visibility=4)

    @worker.subscriber()
    async def handle(event, ctx: Context):
        await until(lambda: place.sql(f"SELECT 1 FROM {place.table('queued')} WHERE expires IS NULL"), "the start")

    async def scenario():
        async with place.connect() as queue:
            await queue.publish("g", 1, expires=600)
        return await worker.serve(burst=True)

    counts = run(scenario())
    assert (counts.acked, counts.failed) == (1, 0)


def test_a_retry_by_an_older_worker_causes_no_warning(place, caplog):
    handler = Together(ALL)

    async def scenario():
        async with place.connect() as queue:
            await queue.publish_many((group, 1) for group in GROUPS)
            await queue.nack_many(await queue.claim_many(limit=10))
        # An upgrade from eb4eb64 gives this, because that release did not count failures.
        place.execute(f"UPDATE {place.table('notes')} SET failures=0")
        await burst(place, handler, **capped(9))

    run(scenario())
    assert handler.seen == [(2, ALL)] * ALL and not caplog.records


def test_with_one_attempt_nothing_is_repeated(embedded_place):
    handler = Together()

    async def scenario():
        async with embedded_place.connect() as queue:
            await queue.publish_many((group, 1) for group in GROUPS)
            await crash(queue)
        return await burst(embedded_place, handler, **capped(1))

    assert run(scenario()).dead == ALL and handler.seen == []


# -- suspects ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize("options", [{}, capped(3)], ids=str)
def test_a_slow_suspect_delays_only_other_suspects(place, options, caplog):
    worker, mails, together = place.worker(), asyncio.Queue(), Together()

    @worker.subscriber(concurrency=2, **options)
    async def handle(event, ctx: Context):
        if event == "mail":
            return await mails.put(event)
        await together(event, ctx)
        await worker.publish("mails", "mail")
        await mails.get()

    async def scenario():
        await make_suspects(place)
        return await worker.serve(burst=True)

    assert run(scenario()).acked == 2 * ALL and together.seen == [(3, 1)] * ALL
    assert "was interrupted 2 times" in caplog.text


@pytest.mark.parametrize(
    "options", [{}, {"run": 5}, {"prefetch": 20, "concurrency": 1}, {"batch": 2}, {"batch": 9, "run": 9}], ids=str
)
def test_a_last_chance_runs_alone(place, options):
    worker, together = place.worker(), Together()
    groups = [f"{kind}/{n}" for kind in "ab" for n in range(3)]

    async def handle_batch(events: list, contexts: list[Context]):
        await asyncio.gather(*map(together, events, contexts))

    for kind in "ab":
        declare = worker.subscriber(prefix=kind, name=kind, **capped(2), **options)
        declare(handle_batch if "batch" in options else together)

    async def scenario():
        await make_suspects(place, groups)
        async with place.connect() as queue:
            await queue.publish_many((f"{kind}/{n}", 1) for kind in "ab" for n in range(10))
        return await worker.serve(burst=True)

    assert run(scenario()).acked == 26
    assert [one for one in together.seen if one[0] > 1] == [(3, 1)] * 6


@pytest.mark.parametrize("outcome", ["sleep", Retry(600), Retry(600, count=False), RetryAfter(0, count=False)], ids=str)
def test_any_outcome_clears_a_suspect(place, outcome):
    handler = Together(ALL)

    async def scenario():
        async with place.connect() as queue:

            async def wait(event, ctx: Context):
                await queue.pause(ctx.group)
                return await ctx.sleep(600) if outcome == "sleep" else outcome

            await make_suspects(place)
            await burst(place, wait, **capped(2))
            await queue.release(GROUPS)
            await queue.resume(GROUPS)
            await crash(queue)
        await burst(place, handler, **capped(2))

    run(scenario())
    assert [running for _, running in handler.seen] == [ALL] * ALL


def test_a_stop_clears_no_suspect(place):
    handler, stopping = Together(), place.worker(grace=0)

    @stopping.subscriber()
    async def hang(event):
        stopping.stop()
        await asyncio.Event().wait()

    async def scenario():
        await make_suspects(place)
        assert (await stopping.serve()).given_back == 1 and place.held() == []
        await burst(place, handler)

    run(scenario())
    assert handler.seen == [(3, 1)] * ALL


@pytest.mark.parametrize("reset", ["redrive", "replace"])
def test_crashes_are_reset_with_the_attempts(place, reset):
    handler = Together()

    async def scenario():
        async with place.connect() as queue:
            await queue.publish_many([Message(group, 1, key=group) for group in GROUPS])
            await crash(queue)
            await crash_in_slots(place, ALL)
            await burst(place, lambda event: 1 / 0, **(capped(2) if reset == "redrive" else {"backoff": 3600}))
            assert await queue.redrive() == ALL * (reset == "redrive")
            for group in GROUPS if reset == "replace" else ():
                await queue.publish(group, 2, key=group, if_waiting="replace")
                await queue.release(group)
            await crash(queue)
        await crash_in_slots(place, ALL)
        return await burst(place, handler, **capped(2))

    assert run(scenario()).acked == ALL and handler.seen == [(3, 1)] * ALL


@pytest.mark.slow
def test_a_suspect_that_waits_uses_neither_an_attempt_nor_a_rate(place):
    attempts = []

    async def handle(event, ctx: Context):
        attempts.append(ctx.attempt)
        await asyncio.sleep(0.3)

    async def scenario():
        await make_suspects(place)
        async with place.connect() as queue:
            await queue.limit("g", rate=(ALL, 3600))
        await burst(place, handle)

    run(scenario())
    assert attempts == [3] * ALL


def test_a_message_without_crashes_left_reaches_no_handler(place):
    seen = []

    async def handle(events: list):
        seen.extend(events)

    async def scenario():
        await make_suspects(place, ["a", "b"])
        for group in "ab":
            await crash_in_slots(place, 1, group=group)
        async with place.connect() as queue:
            await crash(queue)
            await queue.publish("c", "healthy")
        return await burst(place, handle, batch=4, **capped(2))

    assert run(scenario()).dead == 2 and seen == ["healthy"]


@pytest.mark.slow
def test_hundreds_of_held_messages_survive_three_that_crash(place, tmp_path):
    poisons = {1500, 1520, 2400}

    async def scenario():
        async with place.connect() as queue:
            await queue.publish_many((f"g{n % 600}", "poison" if n in poisons else n) for n in range(3000))
            deaths = 0
            while (await queue.stats()).messages:
                child = Child(place, tmp_path, "exits", subscription={"max_attempts": 2, "dead_letter": True})
                try:

                    async def is_over(child=child):
                        await asyncio.sleep(0.1)  # Constant counting would slow down the child.
                        return not child.process.is_alive() or not (await queue.stats()).messages

                    await until(is_over, "a crash or the end", 5 * SECONDS)
                    deaths += not child.process.is_alive()
                finally:
                    child.close()
                await asyncio.gather(*(queue.release(group) for group, _ in place.held()))
            assert [letter.event for letter in await queue.dead_letters()] == ["poison"] * 3
            assert 3 <= deaths <= 9

    run(scenario(), 900)
    begun = [line.split()[1:] for line in lines(tmp_path) if line.startswith("begins") and "poison" not in line]
    assert len({tuple(one) for one in begun}) == len(begun), "an attempt was repeated"
    for group in range(600):
        numbers = [int(n) for n, _ in begun if int(n) % 600 == group]
        assert numbers == sorted(numbers) and set(numbers) == set(range(group, 3000, 600)) - poisons


# -- rows of a table --------------------------------------------------------------------------------------


@pytest.fixture
def table(place):
    table = Table(place.engine, place.database)
    table.queue = place.queue
    table.make()
    table.add(*GROUPS, payload="1")
    yield table
    assert place.sql(f"SELECT * FROM {place.table('crashed')}") == []
    place.execute(f"DROP TABLE {table.name}")


@pytest.mark.parametrize("crashes", [0, 1, 2])
@pytest.mark.parametrize("roles", [{}, {"token": None}, {"attempt": None}], ids=str)
def test_rows_are_kept_apart_after_two_crashes(place, table, roles, crashes):
    inbox, running = table.box(**roles), 1 if crashes == 2 else ALL
    handler = Together(running)

    async def scenario():
        async with table.feed(inbox) as other:
            for row in await take(other, ALL):
                await other.nack(row, 0.001)
        for _ in range(crashes):
            await crash_in_slots(place, ALL, table, inbox)
        worker = place.worker()
        worker.subscriber(inbox, name="handle")(handler)
        async with serving(worker):
            await until(lambda: worker.counts.acked == ALL, "all rows")

    run(scenario())
    assert handler.seen == [(1 if "attempt" in roles else 2 + crashes, running)] * ALL


def test_rows_have_their_own_counts_of_crashes_and_failures(place, table):
    calls = Counter()

    def fail(event, ctx: Context):
        calls[ctx.group] += 1
        raise ConnectionError

    async def scenario():
        for _ in range(2):
            await crash_in_slots(place, ALL, table, table.box())
        await crash_in_slots(place, 1, table, table.box().group("g0"))
        return await burst(place, fail, table.box(), max_attempts=2, dead_letter="dead", backoff=0)

    assert run(scenario()).dead == ALL and calls == {"g1": 2, "g2": 2, "g3": 2}
