"""An idle worker sends few requests, and its claims do not depend on optional reads."""

from __future__ import annotations

import asyncio

import pytest

from rqfast import Column, Inbox, Worker, connect, connect_async
from rqfast.devserver import DevServer
from tests.support.place import run, serving, until
from tests.support.proxy import Proxy


def contains(text):
    return lambda exchange: text.encode() in exchange.body


@pytest.fixture
def proxy():
    with DevServer() as server, Proxy("127.0.0.1", server.port) as proxy:
        yield proxy


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["prefix", "group"])
def test_all_subscriptions_share_their_polls(proxy, kind):
    worker, seen = Worker(proxy.url, discover=False, max_poll=0.05), []
    for n in range(200):
        worker.subscriber(name=f"tenant {n}", **{kind: f"tenant-{n}/"})(seen.append)

    def polls():
        return len(proxy.seen(contains("BETWEEN")))

    async def scenario():
        async with serving(worker):
            await until(lambda: polls() > 3, "the first polls")
            before, first = len(proxy.exchanges), polls()
            await until(lambda: polls() > first + 10, "more polls")
            idle = proxy.seen(lambda one: True)[before:]
            assert len(idle) <= 4 * (polls() - first + 1)
            assert max(len(one.body) for one in idle) < 20_000
            await asyncio.gather(*(worker.publish(f"tenant-{n}/", n) for n in (0, 7, 199)))
            await until(lambda: len(seen) == 3, "the messages")

    run(scenario())


@pytest.mark.slow
def test_a_table_that_has_had_a_row_is_polled_more_often(proxy):
    worker, seen = Worker(proxy.url, discover=False), []
    columns = {"id": Column("id", generated=True), "group": "target", "locked_until": "until", "payload": "payload"}
    create = "CREATE TABLE {}(id INTEGER PRIMARY KEY, target TEXT, until REAL, payload TEXT)"
    with connect(proxy.url, discover=False) as queue:
        statements = [(create.format(table),) for table in ("used", "unused")]
        queue.publish("g", 0, with_statements=[*statements, ("INSERT INTO used(target, payload) VALUES('g', '1')",)])
    for table in ("used", "unused"):
        worker.subscriber(Inbox.describe(table, **columns), name=table)(seen.append)

    def polls(table):
        return len(proxy.seen(contains(f'FROM \\"{table}\\"')))

    async def scenario():
        async with serving(worker):
            await until(lambda: seen and polls("unused") > 12, "the longest pause", 60)
            used, unused = polls("used"), polls("unused")
            await until(lambda: polls("unused") > unused + 2, "more polls", 60)
            assert polls("used") - used > 2 * (polls("unused") - unused)

    run(scenario())


@pytest.mark.parametrize("read", ["tbl_name", "AS is_urgent FROM"], ids=["indexes", "limits"])
@pytest.mark.parametrize("fault", ["hangs", "fails"])
def test_messages_are_handled_without_an_optional_read(proxy, read, fault):
    worker, seen = Worker(proxy.url, discover=False, timeout=60), []
    worker.subscriber(prefix="a", name="handle")(seen.append)

    @worker.on_startup
    def break_the_read(db):
        if fault == "hangs":
            proxy.stall(contains(read), count=1000)
        else:
            proxy.answer(200, b'{"results":[{"error":"no such table: x"}]}', contains(read), count=1000)

    async def publish(queue):
        seen.clear()
        await queue.publish_many((f"a{n}", n) for n in range(100))

    async def handle_a_round(queue):
        """Return whether the read was broken before the round."""
        was_broken = any(one.fault.name != "PASS" for one in proxy.seen(contains(read)))
        await publish(queue)
        await until(lambda: len(seen) == 100, "all messages")
        return was_broken

    async def scenario():
        async with connect_async(proxy.url, discover=False) as queue:
            await publish(queue)
            async with serving(worker):
                await until(lambda: len(seen) == 100, "the backlog")
                # A worker reads the limits once its handlers seem quick. On a busy machine, that takes more rounds.
                await until(lambda: handle_a_round(queue), "a round after the read")
        assert proxy.seen(contains(read))[-1].fault.name != "PASS"

    run(scenario())
