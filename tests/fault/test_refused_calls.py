"""A call that rolls its request back costs the other calls only a few requests."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from typing import Any

import pytest

import rqfast
from tests.support.cluster import Cluster
from tests.support.proxy import Proxy
from tests.support.views import queue_name

pytestmark = [pytest.mark.cluster("foreign keys"), pytest.mark.slow]

# What the refused call gets. A duplicate gets the seq of the first message.
OUTCOMES = {
    "unique": rqfast.StatementError,
    "duplicate": int,
    "lost lease": rqfast.LeaseLost,
    "commit": rqfast.StatementError,
}


@pytest.fixture(scope="module")
def node() -> Iterator[Cluster]:
    with Cluster(1, args=["-fk"]) as cluster:
        yield cluster


class Shop:
    """A queue and a table of orders, behind a proxy that counts requests."""

    def __init__(self, queue: Any, proxy: Proxy, table: str) -> None:
        self.queue, self.proxy, self.table = queue, proxy, table

    def requests(self) -> int:
        # A request that arrives too early is refused and sent again. That depends on timing, so it does not count.
        return sum(b'.at"' not in one.reply for one in self.proxy.seen())

    def insert(self, number: int, parent: int | None = None) -> list[list[Any]]:
        return [[f"INSERT INTO {self.table} VALUES(?, ?)", number, parent]]

    def burst(self, numbers: range, groups: int) -> list[Any]:
        """Publish these numbers, the even ones with a statement."""
        return [
            self.queue.publish(f"g{n % groups}", n, with_statements=[] if n % 2 else self.insert(n)) for n in numbers
        ]

    async def refused_call(self, cause: str) -> Callable[[], Any]:
        publish = partial(self.queue.publish, "g0", -1)
        await publish(dedup_id="known", with_statements=self.insert(-1))
        lease = await self.queue.claim("worker", wait=60)
        await self.queue.ack(lease)
        return {
            "unique": partial(publish, with_statements=self.insert(-1)),
            "duplicate": partial(publish, dedup_id="known", with_statements=self.insert(-2)),
            "lost lease": partial(self.queue.ack, lease, with_statements=self.insert(-2)),
            "commit": partial(publish, with_statements=self.insert(-2, parent=-3)),
        }[cause]


async def in_shop(node: Cluster, scenario: Callable[[Shop], Awaitable[None]]) -> None:
    name = queue_name()
    table = f"orders_{name}"
    with Proxy("127.0.0.1", node.nodes[0].http_port) as proxy:
        async with rqfast.connect_async(proxy.url, queue=name, discover=False, timeout=60) as queue:
            await rqfast.Database(queue).execute(
                f"CREATE TABLE {table}(n INTEGER PRIMARY KEY, parent REFERENCES {table} DEFERRABLE INITIALLY DEFERRED)"
            )
            await scenario(Shop(queue, proxy, table))


@pytest.mark.parametrize("groups", [1, 25])
@pytest.mark.parametrize("cause", OUTCOMES)
def test_calls_after_a_refused_one_share_requests(node: Cluster, cause: str, groups: int) -> None:
    async def scenario(shop: Shop) -> None:
        refused = await shop.refused_call(cause)
        [outcome] = await asyncio.gather(refused(), return_exceptions=True)
        assert isinstance(outcome, OUTCOMES[cause])
        before = shop.requests()
        await asyncio.gather(*shop.burst(range(200), groups))
        assert shop.requests() - before <= 3

    asyncio.run(in_shop(node, scenario))


@pytest.mark.parametrize("count", [200, 2000])
@pytest.mark.parametrize("groups", [1, 25])
@pytest.mark.parametrize("cause", OUTCOMES)
def test_calls_around_a_refused_one_share_requests(node: Cluster, cause: str, groups: int, count: int) -> None:
    async def scenario(shop: Shop) -> None:
        refused = await shop.refused_call(cause)
        before, middle = shop.requests(), count // 2
        calls = [*shop.burst(range(middle), groups), refused(), *shop.burst(range(middle, count), groups)]
        seqs = await asyncio.gather(*calls, return_exceptions=True)
        # A commit names no statement, so the client has to search in halves.
        assert shop.requests() - before <= (5 * math.log2(count) if cause == "commit" else 12)
        assert isinstance(seqs.pop(middle), OUTCOMES[cause])
        for group in range(groups):
            assert seqs[group::groups] == sorted(set(seqs[group::groups]))
        assert [n for (n,) in node.query(f"SELECT n FROM {shop.table} ORDER BY n")] == [-1, *range(0, count, 2)]

    asyncio.run(in_shop(node, scenario))


def test_a_call_does_not_wait_for_later_ones_that_fail(node: Cluster) -> None:
    async def scenario(shop: Shop) -> None:
        await shop.queue.publish("a", 0, with_statements=shop.insert(0))
        before = shop.requests()
        good = shop.queue.publish("a", 1, with_statements=shop.insert(1))
        bad = [shop.queue.publish(f"g{n}", n, with_statements=shop.insert(0)) for n in range(30)]
        await good
        requests = shop.requests() - before
        errors = await asyncio.gather(*bad, return_exceptions=True)
        assert all(isinstance(error, rqfast.StatementError) for error in errors)
        assert requests <= 4

    asyncio.run(in_shop(node, scenario))
