"""Workers that serve only some groups, with limits for all workers together."""

from __future__ import annotations

from pathlib import Path

import rqfast
from rqfast.testing import TestWorker


def test_a_group_takes_a_free_place_if_nobody_serves_those_before_it(tmp_path: Path) -> None:
    url = str(tmp_path / "q.db")
    worker = rqfast.Worker(url)
    handled: list[int] = []

    @worker.subscriber(prefix="fast/")
    def handle(event: int) -> None:
        handled.append(event)
        if len(handled) == 3:
            worker.stop()

    with rqfast.connect(url) as queue:
        queue.limit("", 1)
        queue.publish_many((f"slow/{n}", n) for n in range(3))
        queue.publish_many((f"fast/{n}", n) for n in range(3))
        lease = queue.claim()
        assert lease is not None and lease.group_id == "slow/0"
        assert queue.claim() is None and queue.limits()[0].waiting == 5
        queue.ack(lease)
        worker.run()
        assert handled == [0, 1, 2]
        assert queue.limits()[0].running_now == 0
        assert [lease.group_id for lease in queue.claim_many(limit=9)] == ["slow/1"]


def test_the_clock_of_a_test_may_stop_exactly_at_the_end_of_a_delay() -> None:
    worker = rqfast.Worker()

    @worker.subscriber(concurrency=1)
    def handle(event: int, ctx: rqfast.Context) -> rqfast.Outcome | None:
        if event == 1:
            test.clock.advance(4)
        return rqfast.Retry(4) if (event, ctx.attempt) == (0, 1) else None

    with TestWorker(worker, timeout=30) as test:
        test.transport.limit("", 1)
        test.publish("a", 0)
        test.transport.publish_many([("b", 1), ("b", 2)])
        test.idle()
        assert test.counts.acked == 3


def test_the_clock_of_a_test_lets_groups_continue() -> None:
    worker = rqfast.Worker()
    handled: list[float] = []

    @worker.subscriber()
    def handle(event: int) -> None:
        handled.append(test.clock.now)

    with TestWorker(worker, timeout=60) as test:
        test.transport.limit("", rate=(2, 60))
        for n in range(5):
            test.publish(f"g{n}", n)
        assert len(handled) == 2
        test.advance(60)
        assert len(handled) == 4
        test.advance(61)
        assert len(handled) == 5
