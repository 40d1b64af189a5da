"""burst=True: a worker ends when nothing is ready or running."""

from __future__ import annotations

import asyncio

import pytest

from rqfast import Ack, Context, Counts, Retry, Worker
from rqfast.worker import suspects
from tests.subscriptions.place import run, until
from tests.subscriptions.table import Table


def test_an_empty_queue(place):
    worker = place.worker()
    worker.subscriber(prefix="a")(print)
    assert worker.run(burst=True) == Counts()


@pytest.mark.parametrize("options", [{}, {"run": 3}, {"prefetch": 5}, {"concurrency": 1}], ids=str)
def test_it_ends_after_retries_and_what_handlers_publish(place, options):
    worker, mails = place.worker(), []

    @worker.subscriber(prefix="mail/", **options)
    def send(number):
        mails.append(number)

    @worker.subscriber(prefix="order/", **options)
    async def ship(number, ctx: Context):
        await asyncio.sleep(0.03)
        return Retry() if ctx.attempt == 1 else Ack(publish=[(f"mail/{number}", number)])

    async def scenario():
        async with place.connect() as queue:
            await queue.publish_many((f"order/{n % 2}", n) for n in range(4))
        return await worker.serve(burst=True)

    assert run(scenario()).acked == 8 and sorted(mails) == [0, 1, 2, 3]


def test_it_waits_for_nothing_that_is_not_ready(place):
    worker, seen = place.worker(), []

    @worker.subscriber(prefix="a/")
    async def handle(event):
        seen.append(event)
        return Retry(3600) if event == "retried" else None

    worker.subscriber(prefix="b/", name=place.queue)(seen.append)
    worker.every("0 0 1 1 *", name="yearly")(lambda: seen.append("job"))
    worker.on_startup(lambda db: worker.pause(place.queue))

    async def scenario():
        async with place.connect() as queue:
            await queue.limit("a/rate", rate=(1, 3600))
            await queue.publish("a/delayed", "delayed", delay=3600)
            groups = ["a/paused", "a/taken", "a/retried", "a/rate", "a/rate", "b/1", "unserved"]
            await queue.publish_many((group, group.removeprefix("a/")) for group in groups)
            await queue.pause("a/paused")
            await queue.claim(group_id="a/taken", visibility=3600)
            await worker.serve(burst=True)
            assert (await queue.stats()).messages == 7

    run(scenario())
    assert sorted(seen) == ["rate", "retried"]


@pytest.mark.slow
def test_it_waits_for_the_suspects_that_it_has_put_off(embedded_place, monkeypatch):
    monkeypatch.setattr(suspects, "MIN_HOLD", 0.2)
    monkeypatch.setattr(suspects, "MAX_HOLD", 0.3)
    worker = embedded_place.worker()

    @worker.subscriber()
    async def handle(event):
        await asyncio.sleep(0.15)

    async def scenario():
        async with embedded_place.connect() as queue:
            await queue.publish_many((f"g{n}", n) for n in range(6))
            for lease in await queue.claim_many(limit=6):
                await queue.release(lease.group_id)
        return await worker.serve(burst=True)

    assert run(scenario()).acked == 6


def test_rows_of_a_table(embedded_place):
    table = Table("embedded", embedded_place.database)
    table.make()
    table.add(*"abcab")
    worker = embedded_place.worker()

    @worker.subscriber(table.box())
    def handle(payload: bytes):
        pass

    assert worker.run(burst=True).acked == 5 and table.rows("id") == []


def test_stop_ends_a_burst(embedded_place):
    worker = embedded_place.worker()
    worker.subscriber()(lambda event: Retry(count=False))

    async def scenario():
        async with embedded_place.connect() as queue:
            await queue.publish("a", 1)
        serving = asyncio.create_task(worker.serve(burst=True))
        await until(lambda: worker.counts.retried > 3, "some retries")
        worker.stop()
        assert (await serving).acked == 0

    run(scenario())


def test_a_wrong_value(tmp_path):
    worker = Worker(tmp_path / "queue.db")
    worker.subscriber()(print)
    with pytest.raises(TypeError, match="burst"):
        worker.run(burst="no")
