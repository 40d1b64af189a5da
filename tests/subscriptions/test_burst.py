"""burst=True: a worker ends when nothing is ready or running."""

from __future__ import annotations

import asyncio
import time

import pytest

from rqfast import Ack, Context, Counts, Message, Retry, Worker
from tests.subscriptions.table import Table
from tests.support.place import SECONDS, run, until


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


def test_it_waits_for_nothing_that_is_not_ready(place, caplog):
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
    assert [text for text in caplog.messages if "burst" in text] == [
        "handle: the burst has left 5 messages: 1 in groups that another process has leased (it handles them, or else "
        "they are free when its leases end), 1 in groups that wait for a retry or a sleep, 1 not due yet, "
        "1 held back by a limit, 1 paused",
        f"{place.queue}: the burst has left 1 message: 1 paused",
    ]


@pytest.mark.slow
@pytest.mark.parametrize("backlog", [{"delay": 100}, {"expires": 100}], ids=str)
@pytest.mark.parametrize("options", [{"prefix": "a"}, {"group": "a"}, {"min_priority": 2}], ids=str)
@pytest.mark.parametrize("taker", ["burst", "claim"])
def test_it_finds_a_message_behind_a_backlog_of_other_groups(embedded_place, backlog, options, taker):
    def later():
        return time.time() + 1000

    async def scenario():
        async with embedded_place.connect(clock=time.time) as queue:
            await queue.publish_many(Message(f"b{n}", n, **backlog) for n in range(12_000))
            await queue.publish("a", "expired", priority=2, delay=200, expires=10)
            await queue.publish("a", "ready", delay=300)
        if taker == "claim":
            async with embedded_place.connect(clock=later) as queue:
                # With `min_priority`, only a claim that waits does work that grows with the queue.
                wait = SECONDS if "min_priority" in options and "delay" in backlog else 0
                return [(await queue.claim(wait=wait, **({"group_id": "a"} if "group" in options else options))).event]
        worker, seen = embedded_place.worker(clock=later), []
        worker.subscriber(**options)(lambda event: seen.append(event))
        await worker.serve(burst=True)
        return seen

    assert run(scenario()) == ["ready"]


def test_it_says_which_rows_it_leaves(place, caplog):
    table = Table(place.engine, place.database)
    table.make()
    table.add("a/1", locked_until=9e9, token="~other")
    table.add("a/2", retry_at=9e9)
    table.add("a/1", "a/1", "a/3", "b/1", payload="1")
    worker = place.worker()
    worker.subscriber(table.box().prefix("a/"))(print)
    assert worker.run(burst=True).acked == 1
    place.execute(f"DROP TABLE {table.name}")
    assert (
        "print: the burst has left 4 messages: 1 not due yet, 1 leased by another process or waiting for a retry, "
        "2 waiting for other rows"
    ) in caplog.messages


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
