"""A crash harms only the message that caused it."""

from __future__ import annotations

import asyncio

import pytest

from rqfast import Context
from rqfast.worker import suspects
from tests.subscriptions.children import Child, lines
from tests.subscriptions.place import SECONDS, run, serving, until
from tests.subscriptions.table import Table, take

GROUPS = [f"g{n}" for n in range(4)]


async def crash(queue):
    """Claim all ready messages, and end their leases as a supervisor does when their process has died."""
    for lease in await queue.claim_many(limit=1000):
        await queue.release(lease.group_id)


class Together:
    """A handler that records its attempt and how many calls run at once."""

    def __init__(self):
        self.running, self.seen = 0, []

    async def __call__(self, event, ctx: Context):
        self.running += 1
        await asyncio.sleep(0.01)
        self.seen.append((ctx.attempt, self.running))
        self.running -= 1


@pytest.mark.parametrize("reset", ["redrive", "replace"])
def test_suspects_are_found_after_their_attempts_were_reset(place, reset):
    worker, handler = place.worker(), Together()
    worker.subscriber(name="handle")(handler)

    async def scenario():
        failing = place.worker()
        options = {"max_attempts": 2, "dead_letter": True} if reset == "redrive" else {"backoff": 3600}
        failing.subscriber(**options)(lambda event: 1 / 0)
        async with place.connect() as queue:
            for group in GROUPS:
                await queue.publish(group, 1, key=group)
            await failing.serve(burst=True)
            assert await queue.redrive() == len(GROUPS) * (reset == "redrive")
            for group in GROUPS if reset == "replace" else ():
                await queue.publish(group, 2, key=group, if_waiting="replace")
                await queue.release(group)
            await crash(queue)
        await worker.serve(burst=True)

    run(scenario())
    assert handler.seen == [(2, 1)] * len(GROUPS)


def test_a_retry_by_an_older_worker_causes_no_warning(place, caplog):
    worker, handler = place.worker(), Together()
    worker.subscriber(name="handle", max_attempts=9, dead_letter=True)(handler)
    caplog.set_level("INFO", "rqfast.worker")

    async def scenario():
        async with place.connect() as queue:
            await queue.publish_many((group, 1) for group in GROUPS)
            await queue.nack_many(await queue.claim_many(limit=10))
        # eb4eb64 does not know this column.
        place.execute(f"UPDATE {place.table('messages')} SET retried=NULL")
        await worker.serve(burst=True)

    run(scenario())
    assert handler.seen == [(2, 1)] * len(GROUPS)
    assert [record.levelname for record in caplog.records if "left no outcome" in record.message] == ["INFO"]


@pytest.mark.parametrize("before", ["failure", "crash"])
def test_an_interrupted_last_attempt_is_repeated_alone(place, before):
    worker, handler = place.worker(), Together()
    worker.subscriber(name="handle", max_attempts=2, dead_letter=True)(handler)

    async def scenario():
        async with place.connect() as queue:
            await queue.publish_many((group, 1) for group in GROUPS)
            await (crash(queue) if before == "crash" else queue.nack_many(await queue.claim_many(limit=9)))
            await crash(queue)
            await queue.publish_many((f"new{n}", 1) for n in range(20))
        assert (await worker.serve(burst=True)).acked == len(GROUPS) + 20

    run(scenario())
    assert [one for one in handler.seen if one[0] > 1] == [(3, 1)] * len(GROUPS)
    assert place.sql(f"SELECT * FROM {place.table('trials')}") == []


def test_the_same_for_rows_of_a_table(embedded_place):
    table = Table("embedded", embedded_place.database)
    table.queue = embedded_place.queue
    table.make()
    table.add(*GROUPS, payload="1")
    worker, handler, inbox = embedded_place.worker(), Together(), table.box()
    worker.subscriber(inbox, name="handle", max_attempts=2, dead_letter="dead")(handler)

    async def scenario():
        async with table.feed(inbox) as other:
            for _ in range(2):
                assert not await other.extend(await take(other, len(GROUPS)), 0.001)
                await asyncio.sleep(0.01)
        await worker.serve(burst=True)

    run(scenario())
    assert handler.seen == [(3, 1)] * len(GROUPS)


def test_with_one_attempt_nothing_is_repeated(embedded_place):
    worker, handler = embedded_place.worker(), Together()
    worker.subscriber(name="handle", max_attempts=1, dead_letter=True)(handler)

    async def scenario():
        async with embedded_place.connect() as queue:
            await queue.publish_many((group, 1) for group in GROUPS)
            await crash(queue)
        return await worker.serve(burst=True)

    assert run(scenario()).dead == len(GROUPS) and handler.seen == []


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
                        return not child.process.is_alive() or not (await queue.stats()).messages

                    await until(is_over, "a crash or the end", 2 * SECONDS)
                    deaths += not child.process.is_alive()
                finally:
                    child.close()
                await asyncio.gather(*(queue.release(group) for group, _ in place.held()))
            assert [letter.event for letter in await queue.dead_letters()] == ["poison"] * 3
            assert 3 <= deaths <= 9

    run(scenario(), 240)
    begun = [line.split()[1:] for line in lines(tmp_path) if line.startswith("begins") and "poison" not in line]
    assert len({tuple(one) for one in begun}) == len(begun), "an attempt was repeated"
    for group in range(600):
        numbers = [int(n) for n, _ in begun if int(n) % 600 == group]
        assert numbers == sorted(numbers) and set(numbers) == set(range(group, 3000, 600)) - poisons


def test_a_message_that_has_crashed_alone_is_not_tried_after_another_crash(place, tmp_path):
    options = {"max_attempts": 2, "dead_letter": True}
    worker, handler = place.worker(), Together()
    worker.subscriber(name="handle", **options)(handler)

    async def scenario():
        async with place.connect() as queue:
            await queue.publish("g", "poison")
            await crash(queue)
            assert await asyncio.to_thread(Child(place, tmp_path, "exits", subscription=options).ended) == 9
            await queue.release("g")
            await crash(queue)
        return await worker.serve(burst=True)

    assert run(scenario()).dead == 1 and handler.seen == []
    assert place.sql(f"SELECT * FROM {place.table('trials')}") == []


def test_a_batch_leaves_no_trials_of_messages_that_have_crashed(embedded_place, tmp_path):
    options, place = {"max_attempts": 2, "dead_letter": True}, embedded_place
    worker, seen = place.worker(), []

    @worker.subscriber(batch=4, **options)
    async def handle(events: list):
        seen.extend(events)

    async def scenario():
        async with place.connect() as queue:
            await queue.publish_many((group, "poison") for group in "ab")
            await crash(queue)
            for _ in "ab":
                assert await asyncio.to_thread(Child(place, tmp_path, "exits", subscription=options).ended) == 9
            await queue.release(["a", "b"])
            await queue.publish("c", "healthy")
        return await worker.serve(burst=True)

    assert run(scenario()).dead == 2 and seen == ["healthy"]
    assert place.sql(f"SELECT * FROM {place.table('trials')}") == []


def test_slow_suspects_hold_other_subscriptions_only_at_first(embedded_place, monkeypatch):
    monkeypatch.setattr(suspects, "MIN_HOLD", 0.05)
    monkeypatch.setattr(suspects, "MAX_HOLD", 0.1)
    worker, mails, orders = embedded_place.worker(), asyncio.Queue(), []

    @worker.subscriber(prefix="order/", max_attempts=2, dead_letter=True)
    async def ship(number):
        await worker.publish("mail/1", number)
        orders.append(await mails.get())

    worker.subscriber(prefix="mail/", name="mail")(mails.put)

    async def scenario():
        async with embedded_place.connect() as queue:
            await queue.publish_many((f"order/{n}", n) for n in range(8))
            await crash(queue)
        async with serving(worker):
            await until(lambda: worker.counts.acked == 16, "all orders and mails")

    run(scenario())
    assert sorted(orders) == list(range(8))


@pytest.mark.slow
def test_a_suspect_that_is_put_off_uses_neither_an_attempt_nor_a_rate(place, monkeypatch):
    monkeypatch.setattr(suspects, "MIN_HOLD", 0.05)
    monkeypatch.setattr(suspects, "MAX_HOLD", 0.1)
    worker, attempts = place.worker(), []

    @worker.subscriber()
    async def handle(event, ctx: Context):
        attempts.append(ctx.attempt)
        await asyncio.sleep(0.3)

    async def scenario():
        async with place.connect() as queue:
            await queue.publish_many((group, 1) for group in GROUPS)
            await crash(queue)
            await queue.limit("g", rate=(len(GROUPS), 3600))
        async with serving(worker):
            await until(lambda: worker.counts.acked == len(GROUPS), "all messages")

    run(scenario())
    assert attempts == [2] * len(GROUPS)
