"""Several consumers of one event: keys are passed on, one consumer can replay, and common mistakes are noticed."""

from __future__ import annotations

import asyncio
from collections import defaultdict
from contextlib import nullcontext
from datetime import timedelta

import pytest

import rqfast
from rqfast import Ack, Context, Dead, Inbox, Message
from tests.contract.operating import ALWAYS
from tests.subscriptions.workers import kit
from tests.support.place import run, serving, until
from tests.support.views import queue_name


@pytest.mark.parametrize("options", [{}, {"run": 10}])
def test_a_copy_keeps_the_key_of_its_order(place, options):
    worker = place.worker()

    @worker.subscriber(prefix="orders/", **options)
    def copy(order: int, ctx: Context):
        return Ack(publish=[Message("billing/7", order, key=ctx.key)])

    worker.subscriber(prefix="billing/", name="bill", max_attempts=1, dead_letter=True)(lambda order: Dead("no tax"))
    with rqfast.connect(place.url, **place.options) as queue:
        queue.publish_many([("orders/7", 1), Message("orders/7", 2, key="order-2")])
        worker.run(burst=True)
        assert [one.key for one in queue.dead_letters()] == [None, "order-2"]


@pytest.mark.slow
def test_two_replays_at_once_give_a_running_worker_each_message_once_and_in_order(place):
    worker, seen = place.worker(), defaultdict(list)
    sizes = {"deep": 4500} | {f"g{n}": 30 for n in range(100)}
    total = sum(sizes.values())

    @worker.subscriber(run=500)
    async def bill(n: int, ctx: Context):
        seen[ctx.group].append((n, ctx.attempt))

    async def scenario():
        async with place.connect() as queue, place.connect() as other, serving(worker):

            async def is_empty():
                return not (await queue.stats()).messages

            await queue.keep_history(3600)
            await queue.publish_many((group, n) for n in range(4500) for group, size in sizes.items() if n < size)
            await until(is_empty, "the first round")
            assert sum(await asyncio.gather(queue.replay(**ALWAYS), other.replay(**ALWAYS))) == total
            await until(is_empty, "the second round")

    run(scenario())
    assert seen == {group: [(n, 1) for n in range(size)] * 2 for group, size in sizes.items()}


def test_a_replayed_message_runs_its_steps_again(embedded_place):
    worker, calls = embedded_place.worker(), []

    @worker.subscriber()
    def bill(n: int, ctx: Context):
        ctx.step("charge", calls.append, n)

    with rqfast.connect(embedded_place.url, **embedded_place.options) as queue:
        queue.keep_history(3600)
        queue.publish("a", 1)
        worker.run(burst=True)
        queue.replay(**ALWAYS)
        worker.run(burst=True)
    assert calls == [1, 1]


def refusing(is_refused, match):
    return pytest.raises(rqfast.ConfigError, match=match) if is_refused else nullcontext()


@pytest.mark.parametrize(
    ("first", "second", "is_refused"),
    [
        ({"prefix": "a/"}, {"prefix": "a/"}, 1),
        ({"prefix": "a/b"}, {"prefix": "a/"}, 1),
        ({}, {"group": "a"}, 1),
        ({"group": "a/1"}, {"prefix": "a/"}, 1),
        ({"groups": ["a", "b"]}, {"groups": ["b", "c"]}, 1),
        ({}, {"min_priority": 1}, 1),
        ({"prefix": "a/"}, {"prefix": "b/"}, 0),
        ({"prefix": "a/"}, {"group": "a"}, 0),
        ({"group": "a"}, {"group": "ab"}, 0),
    ],
)
def test_two_handlers_for_the_same_groups_are_refused(first, second, is_refused):
    worker = rqfast.Worker()
    worker.subscriber(name="mail", **first)(lambda order: None)
    with refusing(is_refused, "'mail' .* and 'search' .* match the same groups"):
        worker.subscriber(name="search", **second)(lambda order: None)
    assert len(worker.subscriptions) == 2 - is_refused


@pytest.mark.parametrize(
    ("table", "group", "is_refused"), [("jobs", "crm", 1), ("jobs", "erp", 0), ("mails", "crm", 0)]
)
def test_rows_have_no_key_and_overlap_only_within_a_table(embedded_place, table, group, is_refused):
    worker, keys = embedded_place.worker(), []
    columns = {name: name for name in ("id", "fifo_group", "payload", "attempt", "retry_at", "locked_until")}

    @worker.on_startup
    async def create(db):
        for name in ("jobs", "mails"):
            await db.execute(
                f"CREATE TABLE {name}(id INTEGER PRIMARY KEY, fifo_group TEXT, payload TEXT, attempt INT,"
                " retry_at REAL, locked_until REAL, key TEXT)"
            )
        await db.execute("INSERT INTO jobs(fifo_group, payload, key) VALUES('crm', '1', 'k')")

    async def handle(change: int, ctx: Context):
        keys.append(ctx.key)

    worker.subscriber(Inbox.describe("jobs", **columns).group("crm"), name="first")(handle)
    with refusing(is_refused, "match the same groups"):
        worker.subscriber(Inbox.describe(table, **columns).group(group), name="second")(lambda change: None)
    worker.subscriber(group="crm", name="queue")(handle)
    worker.run(burst=True)
    assert keys == [None]


def test_one_handler_may_have_several_filters(embedded_place):
    worker, seen = embedded_place.worker(), []
    worker.subscriber(name="all")(seen.append)
    worker.subscriber(name="urgent", min_priority=1)(seen.append)
    worker.subscriber(name="orders", prefix="orders/")(seen.append)
    with rqfast.connect(embedded_place.url, **embedded_place.options) as queue:
        queue.publish_many(Message(f"orders/{n}", n, priority=n % 2) for n in range(20))
    worker.run(burst=True)
    assert sorted(seen) == list(range(20))


@pytest.mark.parametrize("selection", [{}, {"group": "crm"}, {"group": "crm", "run": 5}], ids=str)
@pytest.mark.parametrize("job_options", [{}, {"run": 5}], ids=str)
def test_a_job_leaves_the_other_messages_of_its_group_to_their_handler(selection, job_options):
    worker, runs, others = rqfast.Worker(), [], []
    worker.every(timedelta(hours=1), name="report", group="crm", event="run", **job_options)(runs.append)
    with kit(others.append, worker, **selection) as test:
        for start in range(0, 30, 10):
            test.transport.publish_many([("crm", n) for n in range(start, start + 10)])
            test.advance(3600)
    assert (runs, others) == (["run"] * 3, list(range(30)))


def test_a_job_keeps_the_messages_that_are_below_the_priority_of_that_handler():
    worker, runs, urgent = rqfast.Worker(), [], []
    worker.every(timedelta(hours=1), name="report")(runs.append)
    with kit(urgent.append, worker, min_priority=3) as test:
        for priority in (0, 3) * 5:
            test.publish("report", priority, priority=priority)
    assert (runs, urgent) == ([0] * 5, [3] * 5)


async def open_async(url, **options):
    await (await rqfast.connect_async(url, **options)).close()


def run_worker(url, **options):
    worker = rqfast.Worker(url, **options)
    worker.subscriber(name="ship")(lambda order: None)
    worker.run(burst=True)


OPENERS = {
    "connect": lambda url, **options: rqfast.connect(url, **options).close(),
    "connect_async": lambda url, **options: run(open_async(url, **options)),
    "Worker": run_worker,
}


@pytest.mark.parametrize("opener", OPENERS)
def test_a_program_that_ignores_the_queue_variable_warns_once(embedded_place, monkeypatch, caplog, opener):
    monkeypatch.setenv("RQFAST_QUEUE", queue_name())
    OPENERS[opener](embedded_place.url, queue="named")
    OPENERS[opener](":memory:")
    with rqfast.connect(embedded_place.url, queue=None) as queue:
        assert "RQFAST_QUEUE" not in caplog.text
        for _ in range(2):
            OPENERS[opener](embedded_place.url)
        assert sum("RQFAST_QUEUE" in line for line in caplog.messages) == 1
        assert queue.queues() == ["", "named"]
