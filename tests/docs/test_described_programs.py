"""Programs that the manual describes in words, with the default options."""

from __future__ import annotations

import json
import sqlite3
import subprocess
import sys
from contextlib import closing

import pytest

import rqfast
from rqfast import Ack, Context, Message, Outcome, Retry, Worker


@pytest.fixture
def path(tmp_path):
    return str(tmp_path / "queue.db")


@pytest.fixture
def queue(path):
    with rqfast.connect(path) as queue:
        yield queue


def test_opening_a_queue_creates_only_that_one(path):
    with rqfast.connect(path, queue="orders") as queue:
        assert queue.queues() == ["orders"]


def test_rows_come_from_a_cursor(queue):
    with closing(sqlite3.connect(":memory:")) as shop:
        shop.executescript("CREATE TABLE orders(id, customer); INSERT INTO orders VALUES (1, 7), (2, 7)")
        cursor = shop.execute("SELECT id, customer FROM orders ORDER BY id")
        queue.publish_many(cursor, group=lambda row: f"customer-{row['customer']}", key="id")
    assert [one.event for one in queue.peek("customer-7")] == [{"id": 1, "customer": 7}, {"id": 2, "customer": 7}]


def test_rows_come_from_a_pipe(queue):
    sensor = [sys.executable, "-u", "-c", """for n in range(3): print('{"meter": 7, "value": %d}' % n)"""]
    with subprocess.Popen(sensor, stdout=subprocess.PIPE) as process:
        queue.publish_many(map(json.loads, process.stdout), group="meter")
    assert [one.event["value"] for one in queue.peek("7")] == [0, 1, 2]


def test_only_the_producer_needs_compress(path, queue):
    order = {"lines": [{"article": n, "units": 1} for n in range(500)]}
    with rqfast.connect(path, compress=True) as producer:
        producer.publish("customer-7", order)
    assert queue.claim().event == order


def test_a_run_gives_the_handler_one_message_at_a_time(path, queue):
    queue.publish_many(("account-7", {"amount": amount}) for amount in range(1000))
    worker, amounts = Worker(path), []

    @worker.subscriber(prefix="account-", run=100)
    async def book(booking: dict):
        amounts.append(booking["amount"])

    assert worker.run(burst=True).acked == 1000
    assert amounts == list(range(1000))


def test_a_batch_has_an_outcome_for_each_message(path, queue):
    queue.publish_many([("meters/1", {"value": 5}), ("meters/2", {})])
    worker = Worker(path)

    @worker.subscriber(prefix="meters/", batch=16, concurrency=64)
    async def store(readings: list[dict]) -> list[Outcome]:
        return [Ack() if "value" in reading else Retry(delay=60) for reading in readings]

    assert worker.run(burst=True).acked == 1
    assert [one.group_id for one in queue.groups()] == ["meters/2"]


def test_a_handler_publishes_to_another_queue(path, queue):
    queue.publish("customer-7", {"order": 1})
    worker = Worker(path)

    @worker.subscriber()
    async def ship(order: dict) -> Ack:
        return Ack(publish=[Message("customer-7", order, queue="emails")])

    with rqfast.connect(path, queue="emails") as emails:
        assert worker.run(burst=True).acked == 1
        assert emails.claim().event == {"order": 1}


def test_the_options_that_replace_those_of_sqs(path):
    worker, seen = Worker(path, queue="orders", visibility=30), []

    @worker.subscriber(max_attempts=5, dead_letter=True, backoff=30)
    def handle(order: dict, ctx: Context):
        seen.append((ctx.group, order))

    with rqfast.connect(path, queue="orders") as queue:
        for _ in range(2):
            queue.publish("customer-7", {"order": 1}, dedup_id="order-1")
    assert worker.run(burst=True).acked == 1
    assert seen == [("customer-7", {"order": 1})]
