"""A month of steady load on the test clock. Each table, the files and the process must level off."""

from __future__ import annotations

import asyncio
import contextlib
import gc
import logging
import sqlite3
import sys
import threading
import time
import weakref
from contextlib import closing
from pathlib import Path

import pytest

import rqfast
from rqfast import Message
from rqfast.sql.names import table_names
from rqfast.sql.objects import OBJECTS
from rqfast.testing import Clock
from tests.support.backends import ENGINES
from tests.support.views import QueueUnderTest, queue_name

HOUR, DAY, DAYS = 3600, 86_400, 31
IMPORT_ROWS, TENANTS, CLIENTS = 6000, 40, 6
# The core keeps up to this many freed objects of a class for reuse.
FREE_LIST = 2048

# The most rows that a table may have in the evening. A new table needs an entry, and load that fills it.
MAX_ROWS = {
    "messages": 2,
    "places": 2,
    "notes": 2,
    "groups": 2,
    "state": 1,
    "lane": 2 * 3 * (CLIENTS + 5),  # Two days of clients, which have three lanes on rqlite.
    "dedup": IMPORT_ROWS + 100,
    "dead": 3,
    "history": 2 * (IMPORT_ROWS + 500),
    "workers": 4,
    "reports": 1,
    "schedules": 1,
    "limits": TENANTS + 1,
    "limit_counts": TENANTS + 1,
    "limit_sizes": 2,
    "limit_claims": 3 * TENANTS + 50,
    "steps": 3,
    "imports": 7,
    "crashed": 0,  # Only a row of a user table that is removed after a crash leaves one.
    "replayed": 0,  # Only a replay leaves rows. tests/contract/test_replay.py has them pruned.
}


def test_each_table_has_an_entry():
    assert {one.name for one in OBJECTS.values() if one.kind == "table"} == MAX_ROWS.keys()


class Shop:
    """A worker and a producer that run for the whole month, and clients that come and go."""

    def __init__(self, q):
        self.q, self.clock, self.imported = q, Clock(), 0
        self.worker = worker = rqfast.Worker(q.url, queue=q.queue, clock=self.clock, max_poll=0.02)
        all_slots = threading.Barrier(worker.concurrency)

        @worker.subscriber(prefix="threads/")
        def occupy_a_thread(event):
            all_slots.wait(120)

        @worker.subscriber(prefix="import/", batch=500, concurrency=500)
        async def imported(rows: list[int]):
            self.imported += len(rows)

        @worker.subscriber(prefix="tenant/")
        async def order(event, ctx: rqfast.Context):
            await ctx.step("charge", str, event)

        @worker.subscriber(prefix="broken/", max_attempts=2, backoff=0, dead_letter=True)
        async def broken(event, ctx: rqfast.Context):
            await ctx.step("charge", str, event)
            raise ValueError(f"no address for {ctx.group}")

    def connect(self):
        return rqfast.connect_async(self.q.url, queue=self.q.queue, clock=self.clock)

    async def run(self):
        """Return the sizes of each evening."""
        serving = asyncio.ensure_future(self.worker.serve())
        try:
            async with self.connect() as self.queue:
                await self.fill_pools()
                await self.queue.keep_history(DAY)
                await self.queue.limit("tenant/", running=20, rate=(50, 0.5))
                await self.queue.schedule("report", "0 3 * * *", "import/report", 0)
                return [await self.day(day) for day in range(DAYS)]
        finally:
            self.worker.stop()
            await serving

    async def fill_pools(self):
        """Fill the core's free lists and the worker's thread pool. Otherwise, they grow with each new peak."""
        await asyncio.gather(*(self.queue.publish(f"own/{n}", n) for n in range(FREE_LIST)))
        leases = await asyncio.gather(*(self.queue.claim(prefix="own/") for _ in range(FREE_LIST)))
        await self.queue.ack_many(leases)
        await self.queue.publish_many((f"threads/{n}", n) for n in range(self.worker.concurrency))
        await self.drain()

    async def day(self, day):
        start = self.clock.now
        rows = (Message(f"import/{day}-{n % 1500}", n, dedup_id=f"{day}-{n}") for n in range(IMPORT_ROWS))
        await self.queue.forget_import(f"weekday-{day % 7}")
        await self.queue.publish_many(rows, resume=f"weekday-{day % 7}")
        await self.drain()
        for work in (self.tenants, self.failures, self.short_lived_clients):
            self.clock.advance(5 * HOUR)
            await work(day)
            await self.drain()
        self.clock.advance(start + DAY - self.clock.now)
        return await asyncio.to_thread(self.sizes)

    async def tenants(self, day):
        for n in range(TENANTS):
            await self.queue.limit(f"tenant/{day - 1:02}-{n:02}/", None)
            await self.queue.limit(f"tenant/{day:02}-{n:02}/", running=1, rate=(10, 60))
        await self.queue.publish_many((f"tenant/{day:02}-{n:02}/{k}", k) for n in range(TENANTS) for k in range(3))

    async def failures(self, day):
        queue = self.queue
        await queue.drop_dead_letters([letter.seq for letter in await queue.dead_letters()])
        await queue.publish_many([(f"broken/{day}-{n}", n) for n in range(2)])
        await queue.publish(f"nobody/{day}", 0, expires=1)
        for n in range(20):
            await queue.publish(f"own/{day}-{n}", 0, key=f"{day}-{n}", if_waiting="skip")
            lease = await queue.claim(group_id=f"own/{day}-{n}")
            await queue.ack(lease)
            with pytest.raises(rqfast.LeaseLost):
                await queue.ack(lease)
            with pytest.raises(rqfast.StatementError):
                await queue.publish(f"own/{day}-{n}", 0, with_statements=[[f"DELETE FROM missing_{n}"]])
            with pytest.raises(rqfast.InvalidMessage):
                await queue.publish("", 0)
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(queue.claim(group_id=f"none/{day}-{n}", wait=60), 0.001)

    async def short_lived_clients(self, day):
        for n in range(CLIENTS):
            async with self.connect() as client:
                await client.publish_many([(f"own/{day}-{n}", k) for k in range(3)])
                assert len(await client.claim_run(limit=3, group_id=f"own/{day}-{n}", visibility=1)) == 3
            # That client has ended with its leases.
            self.clock.advance(2)
            await self.queue.ack_many(await self.queue.claim_run(limit=3, group_id=f"own/{day}-{n}"))
        for _ in range(20):
            async with rqfast.connect_async(":memory:") as client:
                await client.stats()
        # This is all that a worker leaves behind when it is killed.
        insert, now = "INSERT INTO {} VALUES(?,{})".format, self.clock.now
        about = (
            '{"name":"w","version":null,"subscriptions":[],"handled":0,"failed":0,"mean_seconds":null,'
            '"overdue":[],"modules":{}}'
        )
        await asyncio.to_thread(self.q.execute, insert(self.q.table("workers"), "?,?,?"), f"w{day}", now, now, about)

    async def drain(self):
        give_up = time.monotonic() + 120
        while (await self.queue.stats()).messages:
            assert time.monotonic() < give_up, await self.queue.groups()
            self.clock.advance(0.25)
            await asyncio.sleep(0.05)

    def sizes(self):
        q = self.q
        sizes = {table: q.sql(f"SELECT count(*) FROM {q.table(table)}")[0][0] for table in MAX_ROWS}
        prefix = table_names(q.queue)["state"].removesuffix("state")
        [(sizes["schema"],)] = q.sql("SELECT count(*) FROM sqlite_master WHERE name GLOB ?", f"{prefix}*")
        if q.engine == "embedded":
            sizes |= {end: Path(f"{q.database.path}{end}").stat().st_size for end in ("", "-wal")}
        return sizes | count_memory()


def count_memory():
    """Leave out the weak references to cursors. Each connection of sqlite3 clears them only after 200 more."""
    gc.collect()
    # The blocks include strings and numbers, which the garbage collector does not know.
    objects, blocks = gc.get_objects(), sys.getallocatedblocks()
    connections = [one for one in objects if issubclass(type(one), sqlite3.Connection)]
    lists = [one for one in gc.get_referents(*connections) if type(one) is list]
    cursors = sum(type(one) is weakref.ref and one() is None for held in lists for one in held)
    return {"objects": len(objects) - cursors, "blocks": blocks - cursors}


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.normal_run("embedded")
@pytest.mark.parametrize("engine", ["embedded", pytest.param("one node", marks=pytest.mark.cluster("one node"))])
def test_a_month_of_steady_load_levels_off(request, engine):
    # pytest would keep each record.
    logging.disable(logging.CRITICAL)
    request.addfinalizer(lambda: logging.disable(logging.NOTSET))
    with closing(QueueUnderTest(engine, "async", ENGINES[engine](request), queue_name())) as q:
        shop = Shop(q)
        evenings = asyncio.run(shop.run())
    assert shop.imported >= DAYS * IMPORT_ROWS
    sizes = {name: [evening[name] for evening in evenings] for name in evenings[0]}
    assert not {table: sizes[table] for table, most in MAX_ROWS.items() if max(sizes[table]) > most}

    def growth(name, pick):
        return pick(sizes[name][-7:]) - pick(sizes[name][10:17])

    assert growth("schema", max) == 0
    # Two weeks lie between these, with 23,000 groups, 560 limits, 1,100 failed calls and 360 clients.
    assert growth("objects", min) < 150, sizes["objects"]
    assert growth("blocks", min) < 1000, sizes["blocks"]
    for file in {"", "-wal"} & sizes.keys():
        assert growth(file, max) <= max(sizes[file][10:17]) / 10, sizes[file]
