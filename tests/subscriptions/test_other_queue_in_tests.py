"""A handler that publishes into another queue can be tested."""

import rqfast
from rqfast.testing import TestWorker


def test_the_messages_for_other_queues_can_be_read():
    worker = rqfast.Worker(queue="shop")

    @worker.subscriber()
    async def ship(order: int):
        return rqfast.Ack(publish=[rqfast.Message("ann", order, queue=name) for name in ("emails", "")])

    with TestWorker(worker, timeout=60) as test:
        assert test.peek("ann", queue="emails") == []
        test.publish("orders", 1)
        test.publish("orders", 2)
        for name in ("emails", ""):
            assert [one.event for one in test.peek("ann", queue=name)] == [1, 2]
        assert test.peek("ann") == []
