"""The history records how a worker has ended each message, and `replay` follows that."""

from __future__ import annotations

import pytest

import rqfast
from rqfast import Dead, Drop, Message, RetryAfter
from tests.contract.operating import ALWAYS


def outcome_of(order):
    if order == 1:
        raise ValueError("no address")
    return {2: Dead("X'61'"), 3: RetryAfter(0), 4: Drop()}.get(order)


async def bill(order: int):
    return outcome_of(order)


async def bill_all(orders: list[int]):
    return [outcome_of(order) for order in orders]


@pytest.mark.parametrize("options", [{}, {"run": 10}, {"batch": 10}, {"batch": 10, "run": 10}], ids=str)
def test_a_message_that_went_to_a_group_of_dead_letters_is_dead_and_stays_out(place, options):
    worker = place.worker()
    handler = bill_all if "batch" in options else bill
    worker.subscriber(group="orders", max_attempts=3, backoff=0, dead_letter="failed", **options)(handler)
    with rqfast.connect(place.url, **place.options) as queue:
        queue.keep_history(3600)
        queue.publish_many(Message("orders", order, key=str(order)) for order in (0, 1, 2, "no number", 3, 4, 5))
        worker.run(burst=True)
        dead = {one.event: one for one in queue.history() if one.state == "dead"}
        assert dead.keys() == {1, 2, 3, "no number"} == {one.event for one in queue.peek("failed")}
        assert dead[2].reason == "X'61'" and "no address" in dead[1].error
        assert [(one.group_id, one.moved_to) for one in queue.find("1")] == [("failed", None), ("orders", "failed")]
        assert queue.replay(**ALWAYS) == 3
        assert [one.event for one in queue.peek("orders")] == [0, 4, 5]


def test_a_message_keeps_its_expiry_after_a_crash(place):
    worker = place.worker()
    worker.subscriber(max_attempts=3, dead_letter=True)(bill)
    with rqfast.connect(place.url, **place.options) as queue:
        queue.keep_history(3600)
        queue.publish("orders", 0, expires=600)
        [waiting] = queue.peek("orders")
        queue.claim()
        queue.release("orders")
        worker.run(burst=True)
        assert [(one.attempts, one.expires_at) for one in queue.history()] == [(2, waiting.expires_at)]
