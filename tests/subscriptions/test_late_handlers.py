"""A plain function keeps its group for as long as its thread runs, also when the worker no longer waits for it."""

from __future__ import annotations

import asyncio
import threading
import time

import pytest

import rqfast
from rqfast import Ack, Context
from tests.subscriptions.table import Table
from tests.subscriptions.workers import fill
from tests.support.place import SECONDS, run, serving, until

# The old worker's call outlasts its grace and several leases.
GRACE, VISIBILITY, SLOW = 0.2, 1.0, 4.0


def deploy(place, handler, source=None, **options):
    """Stop a worker in its first call, while a second one waits. Return the writes of both, as (event, attempt)."""
    writes, begun = [], []
    old, new = (place.worker(grace=GRACE, visibility=VISIBILITY) for _ in range(2))

    def write_slowly(*events):
        begun.append(True)
        time.sleep(SLOW)
        writes.extend((event, "old") for event in events)

    old.subscriber(source, name="prices", **options)(handler(write_slowly))

    @new.subscriber(source, name="prices")
    async def write(event, ctx: Context):
        writes.append((event, ctx.attempt))

    async def scenario():
        async with serving(old):
            await until(lambda: begun, "the old call")
        assert writes == []
        async with serving(new):
            await until(lambda: (1, 1) in writes or (1, "old") in writes, "the last message")
            await asyncio.sleep(2 * SLOW)

    run(scenario())
    return writes


def succeeds(write):
    return lambda event: write(event)


def fails(write):
    return lambda event: write(event) or False


def publishes(write):
    return lambda event: write(event) or Ack(publish=[("mails", "sent")])


def takes_a_list(write):
    def handle(events: list):
        write(events[0])

    return handle


def has_a_plain_step(write):
    async def handle(event, ctx: Context):
        await ctx.step("write", write, event)

    return handle


DONE = [(0, "old"), (1, 1)]
REPEATED = [(0, "old"), (0, 1), (1, 1)]


@pytest.mark.virtual_time
@pytest.mark.parametrize(
    ("handler", "options", "expected"),
    [
        (succeeds, {}, DONE),
        (succeeds, {"timeout": 60}, DONE),
        (takes_a_list, {"batch": 4}, DONE),
        (fails, {}, REPEATED),
        (publishes, {}, REPEATED),
        (succeeds, {"run": 4}, REPEATED),
        (takes_a_list, {"batch": 4, "run": 4}, REPEATED),
    ],
    ids=lambda value: getattr(value, "__name__", None) or (str(value) if isinstance(value, dict) else ""),
)
def test_the_next_worker_waits_for_the_old_call(place, handler, options, expected):
    run(fill(place, 2, 1))
    assert deploy(place, handler, **options) == expected
    assert place.held() == []


@pytest.mark.virtual_time
def test_it_also_waits_for_the_plain_step_of_an_async_handler(embedded_place):
    run(fill(embedded_place, 2, 1))
    assert deploy(embedded_place, has_a_plain_step) == REPEATED


@pytest.mark.virtual_time
def test_it_also_waits_for_a_row(embedded_place):
    table = Table("embedded", embedded_place.database)
    table.make()
    for number in range(2):
        table.add("g", payload=str(number))
    assert deploy(embedded_place, succeeds, table.box()) == DONE


@pytest.mark.virtual_time
@pytest.mark.parametrize("options", [{}, {"timeout": 60}], ids=str)
def test_a_slot_that_other_code_cancels_does_not_start_a_second_call(embedded_place, options):
    worker, calls = embedded_place.worker(visibility=VISIBILITY), []

    @worker.subscriber(backoff=0, **options)
    def write(event):
        calls.append(("begins", event))
        time.sleep(SLOW)
        calls.append(("ends", event))

    async def scenario():
        await fill(embedded_place, 2, 1)
        async with serving(worker):
            await until(lambda: calls, "the first call")
            [slot] = [task for task in asyncio.all_tasks() if task.get_name() == "rqfast: write"]
            slot.cancel()
            await until(lambda: ("ends", 1) in calls, "the second message")

    run(scenario())
    assert calls == [("begins", 0), ("ends", 0), ("begins", 1), ("ends", 1)]


def test_the_lease_outlives_the_loop_and_the_connection_of_the_worker(place):
    worker, may_end = place.worker(grace=0, visibility=SECONDS), threading.Event()

    @worker.subscriber()
    def write(event):
        worker.stop()
        may_end.wait(SECONDS)

    run(fill(place, 2, 1))
    worker.run()
    with rqfast.connect(place.url, **place.options) as queue:
        assert queue.claim() is None
        may_end.set()
        lease = queue.claim(wait=SECONDS)
        assert (lease.event, lease.attempts) == (1, 1)
