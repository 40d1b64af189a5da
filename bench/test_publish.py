"""Group publish: concurrent single calls, `publish_many`, and `publish_soon` in a loop."""

from __future__ import annotations

from typing import Any

import pytest

from .harness.best import Best
from .harness.compare import PER_SECOND, RQFAST, add_rates, rounds_of
from .harness.measure import Cost
from .harness.report import Report, Row
from .harness.servers import Server
from .harness.sizes import Sizes
from .harness.workload import Work, queue_on
from .sides import bare, ours, plain, raw

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

IN_FLIGHT = 4096
GROUPS = 1000
# The raw ceiling with as many messages in flight as rqfast.
ALIKE, SHAPE_ALIKE = "raw with 4,096 in flight", raw.Shape(2048, 2)
GOALS = {"1 node": {"bare": 15, "httpx": 150, "raw": 0.9}, "3 nodes": {"bare": 10, "httpx": 110, "raw": 0.9}}
CONCURRENCY = (1, 8, 64, 256, 1024, 4096)


def raw_best(server: Server, best: Best, sizes: Sizes) -> raw.Shape:
    """Find the fastest shape for raw."""

    def try_one(shape: raw.Shape) -> Cost:
        with queue_on(server) as queue:
            return raw.publish(server, queue, Work(sizes.publishes // 2, GROUPS), shape)

    return best.of(f"raw publish {server.name}", raw.PUBLISH_SHAPES, try_one)[0]


def test_single_calls(server: Server, report: Report, best: Best, sizes: Sizes, rounds: int) -> None:
    def on_new_queue(run: Any, messages: int, setting: Any) -> Cost:
        with queue_on(server) as queue:
            cost: Cost = run(server, queue, Work(messages, GROUPS), setting)
        return cost

    callers, bares = best.of(
        f"bare publish {server.name}", bare.CALLERS, lambda n: on_new_queue(bare.publish, sizes.bare_publishes, n)
    )
    pool, plains = best.of(
        f"httpx publish {server.name}",
        plain.CALLERS,
        lambda n: plain.publish(server, max(200, sizes.plain_publishes if n > 1 else 0), n),
    )
    shape = raw_best(server, best, sizes)
    costs = rounds_of(
        rounds,
        {
            "httpx": lambda: plain.publish(server, sizes.plain_publishes, pool),
            "bare": lambda: on_new_queue(bare.publish, sizes.bare_publishes, callers),
            "raw": lambda: on_new_queue(raw.publish, sizes.publishes, shape),
            ALIKE: lambda: on_new_queue(raw.publish, sizes.publishes, SHAPE_ALIKE),
            RQFAST: lambda: on_new_queue(ours.publish, sizes.publishes, IN_FLIGHT),
        },
    )
    goals = GOALS.get(server.name, GOALS["1 node"]) | {ALIKE: None}
    add_rates(report, "publish", server, f"single publish, {IN_FLIGHT:,} in flight", costs, goals)
    curve = {n: on_new_queue(ours.publish, min(sizes.publishes, 600 + 20 * n), n).rate for n in CONCURRENCY}
    for n in bare.FEW_CALLERS:
        bares[n] = on_new_queue(bare.publish, sizes.bare_publishes // 8, n)
    report.data["throughput"] = {
        RQFAST: curve,
        "bare": {n: cost.rate for n, cost in sorted(bares.items())},
        "httpx": {n: cost.rate for n, cost in plains.items()},
    }


def test_publish_many(server: Server, report: Report, best: Best, sizes: Sizes, rounds: int) -> None:
    work = Work(sizes.many, GROUPS)
    shape = raw_best(server, best, sizes)

    def on_new_queue(run: Any, *setting: Any) -> Cost:
        with queue_on(server) as queue:
            cost: Cost = run(server, queue, work, *setting)
        return cost

    costs = rounds_of(
        min(rounds, 3),
        {
            "raw": lambda: on_new_queue(raw.publish, shape),
            "async": lambda: on_new_queue(ours.publish_many_async),
            "publish_soon": lambda: on_new_queue(ours.publish_soon),
            RQFAST: lambda: on_new_queue(ours.publish_many_sync),
        },
    )
    add_rates(report, "publish", server, f"publish_many of {work.messages:,}, sync", costs, {"raw": 0.9})
    raws, sync = ([cost.rate for cost in costs[side]] for side in ("raw", RQFAST))
    for what, side, against, theirs, goal in (
        (f"publish_many of {work.messages:,}, async", "async", f"raw: {shape}", raws, 0.9),
        ("publish_soon for each row, then flush, sync", "publish_soon", "publish_many, sync", sync, 0.5),
    ):
        rates = [cost.rate for cost in costs[side]]
        report.add(Row("publish", server.name, what, against, PER_SECOND, rates, theirs, goal))
