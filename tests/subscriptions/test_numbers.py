"""Numbers keep their digits on each way into and out of a queue."""

from __future__ import annotations

import json
import pickle
from dataclasses import dataclass
from datetime import timedelta
from typing import Annotated, Any

import pytest

import rqfast
from rqfast import Context, Dead, Id, Inbox, InvalidMessage, LockedUntil, Payload, Worker
from rqfast.testing import TestWorker
from tests.support.place import Place, run, serving, until

BIG = 89490200001234567891


@dataclass
class Card:
    sim: int


class Job:
    id: Annotated[int, Id(generated=True)]
    locked_until: Annotated[float | None, LockedUntil]
    payload: Annotated[str, Payload]


def test_integers_of_each_size_at_each_position() -> None:
    numbers = [
        sign * (edge + more)
        for sign in (1, -1)
        for edge in (2**63, 2**64, 10**20, 10**308, 10**700)
        for more in (-1, 0, 1)
    ]
    events = [*numbers, *(["é" + "7" * pad, number, 0.5, True] for number in numbers for pad in range(21))]
    with rqfast.connect(":memory:") as queue:
        queue.publish_many(("objects", event) for event in events)
        queue.publish_many(("texts", json.dumps(event, indent=1).encode()) for event in events)
        for group in ("objects", "texts"):
            assert [repr(message.event) for message in queue.peek(group, 1000)] == list(map(repr, events))


def test_a_big_integer_does_not_excuse_an_invalid_event() -> None:
    circle: list[Any] = [BIG]
    circle.append(circle)
    with rqfast.connect(":memory:") as queue:
        for other in ("NaN", "1e999", '"\\ud800"', "9" * 5000, "9" * 400 + ".5"):
            with pytest.raises(InvalidMessage):
                queue.publish("g", f"[{BIG},{other}]".encode())
        for event in (circle, 10**5000, [BIG, {1: 2}]):
            with pytest.raises(TypeError, match="cannot be stored as JSON"):
                queue.publish("g", event)


@pytest.mark.parametrize("event", [BIG, {"sim": -BIG}], ids=["bare", "object"])
def test_leases_steps_dead_letters_and_schedules(place: Place, event: Any) -> None:
    with rqfast.connect(place.url, **place.options) as queue:
        queue.publish("g", event, key="k")
        assert pickle.loads(pickle.dumps(queue.find("k")[0])).event == event
        (lease,) = queue.claim_many(limit=1)
        assert pickle.loads(pickle.dumps(lease)).event == lease.event == event
        queue.save_step(lease, "step", event)
        queue.dead_letter(lease, "no")
        (dead,) = queue.dead_letters()
        assert dead.event == dead.steps["step"].result == event
        queue.redrive(group_id="g")
        queue.schedule("daily", timedelta(days=1), "runs", event)
        queue.run_schedule("daily")
        assert [one.event for one in queue.claim_many(limit=2)] == [event, event]


def test_handlers() -> None:
    worker, seen = Worker(), list[Any]()
    jobs = Inbox(Job, table="jobs")

    @worker.on_startup
    async def create(db: Any) -> None:
        await db.execute("CREATE TABLE jobs(id INTEGER PRIMARY KEY, locked_until REAL, payload TEXT)")

    @worker.subscriber(prefix="typed")
    async def typed(card: Card, ctx: Context) -> None:
        seen.append(await ctx.step("copy", lambda: card))

    @worker.subscriber(prefix="dict")
    async def plain(card: dict[str, int]) -> None:
        seen.append(card)

    @worker.subscriber(jobs)
    async def row(card: Any) -> None:
        seen.append(card)

    with TestWorker(worker, timeout=60) as test:
        test.publish("typed", Card(BIG))
        test.publish("dict", Card(BIG))
        test.publish(jobs, Card(BIG))
    assert seen == [{"sim": BIG}] * 3


@pytest.mark.parametrize(("column", "stored"), [("JSON", "blob"), ("TEXT", "text")])
def test_a_bare_number_in_a_table(place: Place, column: str, stored: str) -> None:
    table, worker, seen = f"t{place.queue}", place.worker(), list[Any]()
    jobs, numbers = Inbox(Job, table=table), [BIG, 2**63 + 1, -BIG, 5, 0.5]

    @worker.subscriber(jobs)
    async def handle(number: Any) -> None:
        seen.append(number)

    async def scenario() -> None:
        async with place.connect() as queue:
            for number in numbers:
                await queue.publish_to(jobs, number)
        assert place.sql(f"SELECT typeof(payload) FROM {table} WHERE id=1")[0][0] == stored
        async with serving(worker):
            await until(lambda: len(seen) == len(numbers), "all rows")

    place.execute(f"CREATE TABLE {table}(id INTEGER PRIMARY KEY, locked_until REAL, payload {column})")
    try:
        run(scenario())
    finally:
        place.execute(f"DROP TABLE {table}")
    assert sorted(seen) == sorted(numbers)


def test_a_group_for_dead_letters_gets_the_same_text() -> None:
    worker = Worker(encode=json.dumps)

    @worker.subscriber(prefix="order", max_attempts=1, dead_letter="failed")
    async def handle(order: Any) -> Dead:
        return Dead("no")

    with TestWorker(worker, timeout=60) as test:
        test.publish("order", b"[0.1234567890123456789010]")
        assert test.transport.peek("failed")[0].raw == "[0.1234567890123456789010]"
