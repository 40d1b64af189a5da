"""Rows of a user table are claimed in order, one per group, and settled once."""

from __future__ import annotations

import asyncio
import gc
import logging
import sqlite3
import time
from collections.abc import Callable, Coroutine, Iterator
from contextlib import closing
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Annotated, Any

import pytest
from typer.testing import CliRunner

from rqfast import Context, LeaseLost, Message, SchemaError, StatementError, Worker, connect, connect_async
from rqfast.call_future import wait_until_done
from rqfast.cli.app import make_app
from rqfast.inbox.columns import Attempt, Column, Group, Id, LockedUntil, Payload, ProcessedAt, RetryAt
from rqfast.inbox.row import Row
from rqfast.inbox.search import CLAIMS_PER_DIRECTION
from rqfast.inbox.statements import optional_indexes
from rqfast.inbox.table import Inbox
from rqfast.worker.outcomes import Ack, Dead, Drop, Retry, RetryAfter
from rqfast.worker.sources.inbox_source import InboxSource
from tests.subscriptions.table import DDL, Table, nothing, soon, take
from tests.support.backends import BEHIND_HUB, ENGINES, IN_PROCESS
from tests.support.views import queue_name

CLAIM = "CREATE INDEX {table}_claim ON {table}(target,prio,retry_at)"
LOCK = "CREATE INDEX {table}_lock ON {table}(target,locked_until) WHERE locked_until IS NOT NULL"


@pytest.fixture(
    params=[
        pytest.param(engine, marks=() if engine in IN_PROCESS else pytest.mark.cluster(engine)) for engine in ENGINES
    ]
)
def table(request: pytest.FixtureRequest) -> Iterator[Table]:
    """A unique table that is not created yet."""
    made = Table(BEHIND_HUB.get(request.param, request.param), ENGINES[request.param](request))
    yield made
    made.close()


def on_loop(test: Callable[[Table], Coroutine[Any, Any, None]]) -> Callable[[Table], None]:
    """Run an async test."""

    def run(table: Table) -> None:
        asyncio.run(test(table))

    run.__name__, run.__doc__ = test.__name__, test.__doc__
    return run


async def drain(feed: InboxSource) -> list[Any]:
    """Ack all rows. Return their payloads in the order of delivery."""
    found = []
    while rows := await soon(feed.claim(10, waits=False), "the next rows"):
        for row in rows:
            found.append(row.raw)
            await soon(Ack().settle(feed, row), "an ack")
    return found


@on_loop
async def test_a_retried_row_keeps_its_place(table: Table) -> None:
    table.make(DDL, None, CLAIM, LOCK)
    table.add("a", "a", "b", "a")
    async with table.feed() as feed:
        first = await take(feed, 10)
        assert [row.raw for row in first] == ["a1", "b3"]
        assert [row.attempts for row in first] == [1, 1]
        await nothing(feed)
        a, b = first
        await asyncio.gather(Retry().settle(feed, a), Ack().settle(feed, b))
        (again,) = await take(feed, 10)
        assert (again.raw, again.attempts) == ("a1", 2)
        assert again.fence > a.fence
        await Ack().settle(feed, again)
        assert await drain(feed) == ["a2", "a4"]
    assert table.rows() == []


@pytest.mark.virtual_time
@on_loop
async def test_a_delayed_retry_blocks_its_group(table: Table) -> None:
    table.make()
    table.add("a", "a")
    async with table.feed() as feed:
        (row,) = await take(feed)
        await Retry(0.3).settle(feed, row)
        assert table.rows("token")[0] == ("__parked__",)
        await nothing(feed)
        (again,) = await take(feed)
        assert again.raw == "a1"
        await Ack().settle(feed, again)
        assert await drain(feed) == ["a2"]


@pytest.mark.virtual_time
@on_loop
async def test_retry_after_moves_within_its_priority(table: Table) -> None:
    table.make()
    now = time.time()
    for number, (prio, retry_at) in enumerate([(1, now - 9), (1, now - 8), (2, now - 9)], 1):
        table.add("a", prio=prio, retry_at=retry_at, payload=f"p{number}")
    async with table.feed() as feed:
        (row,) = await take(feed)
        assert row.raw == "p1"
        await RetryAfter(0.5).settle(feed, row)
        (second,) = await take(feed)
        assert second.raw == "p2"
        await Ack().settle(feed, second)
        # p1 is due later and has a smaller priority than p3, so it blocks p3.
        await nothing(feed)
        (again,) = await take(feed)
        assert again.raw == "p1"
        await Ack().settle(feed, again)
        assert await drain(feed) == ["p3"]


@pytest.mark.parametrize("name", ["j", "w"])
def test_a_table_can_have_the_name_of_an_alias(table: Table, name: str) -> None:
    async def scenario() -> None:
        table.name = name
        table.make(DDL, None, CLAIM, LOCK)
        table.add("a", "b", "c", "d")
        async with table.feed(dead_letter="dead") as feed:
            a, b, c, d = await take(feed, 4)
            await asyncio.gather(Retry(3600.0).settle(feed, a), RetryAfter(3600.0).settle(feed, b))
            assert await feed.extend([c], 3600.0) == []
            await feed.dead_letter(d, "by hand", None)
            await nothing(feed)
        later = time.time() + 3000
        assert table.rows(f"target,ifnull(locked_until>{later},0),ifnull(retry_at>{later},0),headers") == [
            ("a", 1, 0, None), ("b", 0, 1, None), ("c", 1, 0, None),
            ("dead", 0, 0, '{"dead_reason":"by hand","dead_error":null}'),
        ]  # fmt: skip

    asyncio.run(scenario())


@on_loop
async def test_a_head_that_is_not_yet_due_holds_larger_priorities(table: Table) -> None:
    table.make()
    table.add("a", prio=1, retry_at=time.time() + 3600)
    table.add("a", prio=2)
    table.add("b", prio=2)
    async with table.feed() as feed:
        assert [row.group_id for row in await take(feed, 10)] == ["b"]
        await nothing(feed)


@on_loop
async def test_finished_rows_stay_and_are_never_head(table: Table) -> None:
    table.make()
    table.add("a", done=1.0, prio=0)
    table.add("a", "a", prio=1)
    async with table.feed(table.box(processed_at="done")) as feed:
        (row,) = await take(feed)
        assert row.id == 2
        await Drop().settle(feed, row)
        (row,) = await take(feed)
        assert row.id == 3
        await Ack().settle(feed, row)
        await nothing(feed)
    assert table.rows("done")[0] == (1.0,)
    assert all(done is not None and lock is None for done, lock in table.rows("done,locked_until"))


@on_loop
async def test_a_failing_row_does_not_block_its_exclusive_group(table: Table) -> None:
    table.make()
    table.add("a", "a", "a")
    box = table.box(fifo_group=None, exclusive_group="target")
    async with table.feed(box) as feed:
        (row,) = await take(feed, 10)
        await nothing(feed)
        await Retry(3600.0).settle(feed, row)
        (second,) = await take(feed, 10)
        assert second.raw == "a2"
        await Retry().settle(feed, second)
        (third,) = await take(feed, 10)
        assert third.raw == "a3"


@on_loop
async def test_without_retry_at_an_exclusive_group_is_ordered_by_attempts(table: Table) -> None:
    table.make()
    table.add("a", "a")
    box = table.box(fifo_group=None, exclusive_group="target", retry_at=None)
    async with table.feed(box) as feed:
        (row,) = await take(feed)
        await Retry(5.0).settle(feed, row)
        (second,) = await take(feed)
        assert [row.raw, second.raw] == ["a1", "a2"]


@on_loop
async def test_rows_of_a_plain_group_are_claimed_together(table: Table) -> None:
    table.make()
    table.add("a", "a", "b")
    box = table.box(fifo_group=None, group="target")
    async with table.feed(box.group("a")) as feed:
        assert [row.raw for row in await take(feed, 10)] == ["a1", "a2"]
        await nothing(feed)
    async with table.feed(box.prefix("b")) as feed:
        assert [row.raw for row in await take(feed, 10)] == ["b3"]


@on_loop
async def test_a_table_without_groups(table: Table) -> None:
    table.make()
    table.add("a", "a")
    async with table.feed(table.box(fifo_group=None)) as feed:
        assert [row.raw for row in await take(feed, 10)] == ["a1", "a2"]


@on_loop
async def test_an_address_selects_groups(table: Table) -> None:
    table.make()
    table.add("a", "crm/1", "crm/2", "b")
    box = table.box()
    async with table.feed(box.prefix("crm/")) as feed:
        assert [row.group_id for row in await take(feed, 10)] == ["crm/1", "crm/2"]
    async with table.feed(box.groups(["b", "none", "crm/1"])) as feed:
        assert [row.group_id for row in await take(feed, 10)] == ["b"]
    async with table.feed(box.group("a")) as feed:
        assert [row.group_id for row in await take(feed, 10)] == ["a"]


@on_loop
async def test_turns_are_fair(table: Table) -> None:
    table.make()
    table.add(*"abcabc")
    async with table.feed() as feed:
        served = []
        for _ in range(6):
            (row,) = await take(feed)
            served.append(row.group_id)
            await Ack().settle(feed, row)
        assert served == list("abcabc")


@on_loop
async def test_new_groups_take_no_turns_from_a_backlog(table: Table) -> None:
    table.make(DDL, None, CLAIM, LOCK)
    table.add(*["a", "z"] * 20)
    served: list[str] = []
    async with table.feed() as feed:
        for number in range(64):
            table.add(f"new{number:02}")
            (row,) = await take(feed)
            served.append(row.group_id)
            await Ack().settle(feed, row)
    # New groups pile up, so an equal share is about 7 turns.
    assert min(served.count("a"), served.count("z")) >= 4, served


@on_loop
async def test_rows_without_a_group_are_a_group_of_their_own(table: Table) -> None:
    table.make(DDL, None, CLAIM, LOCK)
    table.add("a", "b", "a", "b")
    for payload in ("first", "second"):
        table.database.execute(f"INSERT INTO {table.name}(payload) VALUES(?)", (payload,))
    async with table.feed() as feed:
        rows = await take(feed, 10)
        assert [(row.group_id, row.raw) for row in rows] == [("a", "a1"), ("b", "b2"), ("", "first")]
        await nothing(feed)
        await asyncio.gather(*(Ack().settle(feed, row) for row in rows))
        assert await drain(feed) == ["a3", "b4", "second"]


@on_loop
async def test_a_row_that_enters_ahead_waits(table: Table) -> None:
    table.make()
    table.add("a", prio=5)
    async with table.feed() as feed:
        (row,) = await take(feed)
        table.add("a", prio=1, payload="ahead")
        await nothing(feed)
        await Retry().settle(feed, row)
        assert await drain(feed) == ["ahead", "a1"]


@on_loop
async def test_two_sources_never_claim_the_same_row(table: Table) -> None:
    table.make()
    table.add(*[f"g{number}" for number in range(40)])
    async with table.feed() as one, table.feed(worker_id="other") as other:
        claims = [feed.claim(8, waits=False) for _ in range(5) for feed in (one, other)]
        found = [row.id for claim in claims for row in await soon(claim, "a claim beside others")]
        assert len(found) == len(set(found))
        rest = await one.claim(100, waits=False)
        assert sorted([*found, *(row.id for row in rest)]) == list(range(1, 41))


@pytest.mark.virtual_time
@on_loop
async def test_a_late_settlement_is_lost(table: Table) -> None:
    table.make()
    table.add("a", "a")
    async with table.feed(visibility=0.3) as slow, table.feed(worker_id="other") as other:
        (row,) = await take(slow)
        (taken,) = await take(other)
        assert (taken.id, taken.attempts) == (row.id, 2)
        with pytest.raises(LeaseLost, match=f"row 1 of table {table.name}"):
            await Ack().settle(slow, row)
        assert await slow.extend([row], 30.0) == [row]
        assert await other.extend([taken], 60.0) == []
        assert taken.remaining() > 50
        await Ack().settle(other, taken)
        with pytest.raises(LeaseLost):
            await Ack().settle(other, taken)
        assert len(table.rows()) == 1


@pytest.mark.virtual_time
@on_loop
async def test_an_expired_lease_can_be_settled_if_nobody_claimed_the_row(table: Table) -> None:
    table.make()
    table.add("a")
    async with table.feed(visibility=0.05) as feed:
        (row,) = await take(feed)
        await asyncio.sleep(0.1)
        assert row.remaining() == 0
        await Ack().settle(feed, row)
    assert table.rows() == []


@on_loop
async def test_unclaim_does_not_count_as_an_attempt(table: Table) -> None:
    table.make()
    table.add("a")
    async with table.feed() as feed:
        (row,) = await take(feed)
        await feed.unclaim(row)
        assert table.rows("attempt,locked_until,token") == [(0, None, None)]
        (again,) = await take(feed)
        assert again.attempts == 1


@on_loop
async def test_a_retry_that_does_not_count(table: Table) -> None:
    table.make()
    table.add("a", "b", "c", "d")
    async with table.feed() as feed:
        rows = await take(feed, 4)
        outcomes = (Retry(count=False), Retry(60, count=False), RetryAfter(60, count=False), Retry(60))
        await asyncio.gather(*(outcome.settle(feed, row) for outcome, row in zip(outcomes, rows, strict=True)))
        assert table.rows("attempt") == [(0,), (0,), (0,), (1,)]


@on_loop
async def test_a_cancelled_claim_returns_its_rows(table: Table) -> None:
    table.make()
    async with table.feed() as feed:

        async def hold() -> None:
            await feed.claim(1)

        waiting = asyncio.create_task(hold())
        await asyncio.sleep(0.05)
        waiting.cancel()
        await asyncio.wait((waiting,))
        table.add("a")
        claim = feed.claim(1)
        async with asyncio.timeout(20):
            await wait_until_done(claim)
        del claim
        (row,) = await take(feed)
        assert row.attempts == 1


@pytest.mark.virtual_time
@on_loop
async def test_a_waiting_claim_wakes_at_a_publish(table: Table) -> None:
    table.make()
    box = table.box()
    async with table.feed(box.group("crm"), max_poll=30.0) as feed:
        waiting = feed.claim(1)
        await asyncio.sleep(0.3)
        await feed.transport.publish_to(box.group("crm"), {"n": 1}, priority=3, headers={"trace": "x", "n": 2})
        (row,) = await soon(waiting, "a claim woken by a publish")
        assert row.raw == '{"n":1}'
        assert row.headers == {"trace": "x", "n": 2}
        assert row.row["prio"] == 3
        await feed.transport.publish_to(box.group("crm"), b"\x00\xff", retry_after=0.2)
        await Ack().settle(feed, row)
        (row,) = await take(feed)
        assert row.raw == b"\x00\xff"


@on_loop
async def test_idle_writes_nothing(table: Table) -> None:
    table.make()
    async with table.feed(max_poll=0.05) as feed:
        await nothing(feed)
        before = table.database.entries()
        waiting = feed.claim(1)
        await asyncio.sleep(0.5)
        assert not waiting.done()
        assert table.database.entries() == before
        waiting.cancel()


@on_loop
async def test_the_claims_in_flight_share_the_limit_on_large_rows(table: Table) -> None:
    table.make()
    for n in range(30):
        table.add(f"g/{n}", payload="x" * 200_000)
    async with table.feed() as feed:
        taken = [len(await feed.claim(100, waits=False, ahead_of=in_flight)) for in_flight in (400, 200, 100)]
    assert taken == [4, 8, 16]


@pytest.mark.virtual_time
@on_loop
async def test_no_column_loses_bytes(table: Table) -> None:
    table.make("CREATE TABLE {table}(id INTEGER PRIMARY KEY, locked_until REAL, payload TEXT, note TEXT, day DATE)")
    values = "1, NULL, CAST(x'22ff22' AS TEXT), 'a'||char(0)||'b', '31.01.2026'"
    table.database.execute(f"INSERT INTO {table.name} VALUES({values})", ())
    async with table.feed(Inbox.describe(table.name, id="id", locked_until="locked_until", payload="payload")) as feed:
        (row,) = await take(feed)
        assert (row.raw, row.row["note"], row.row["day"]) == (b'"\xff"', "a\0b", "31.01.2026")


@pytest.mark.parametrize("encoding", ["UTF-8", "UTF-16le", "UTF-16be"])
def test_a_file_in_each_encoding_of_sqlite(tmp_path: Path, encoding: str) -> None:
    with closing(sqlite3.connect(tmp_path / "q.db")) as database:
        database.executescript(f"""
            PRAGMA encoding='{encoding}';
            CREATE TABLE jobs(id INTEGER PRIMARY KEY, target TEXT, payload TEXT, locked_until REAL);
            INSERT INTO jobs(target, payload) VALUES('crm', '"Zoë"'), ('crm', '"Ann"')""")
    jobs = Inbox.describe("jobs", id="id", fifo_group="target", payload="payload", locked_until="locked_until")
    worker, found = Worker(tmp_path / "q.db"), []

    @worker.subscriber(jobs.group("crm"))
    async def handle(name: str, ctx: Context) -> None:
        found.append((ctx.group, name))

    worker.run(burst=True)
    assert found == [("crm", "Zoë"), ("crm", "Ann")]


@pytest.mark.virtual_time
@on_loop
async def test_text_ids_and_odd_values(table: Table) -> None:
    table.make(
        "CREATE TABLE {table}(id TEXT PRIMARY KEY, target TEXT, locked_until REAL, attempt INT, payload, extra REAL)"
    )
    values = [
        ("X'61'", "X'62'", "x'63'", 0.1),
        ("it's", "it's", "it's ¿\n\0'", 1e300),
        ("3", "7", b"\xff\x00'", None),
    ]
    for identity, group, payload, extra in values:
        # Use a CAST, since rqlite takes some texts for blobs.
        parameters = [identity.encode(), group.encode()]
        body = payload.encode() if isinstance(payload, str) else payload
        cast = "CAST(? AS TEXT)" if isinstance(payload, str) else "?"
        bound = [list(one) if table.engine != "embedded" else one for one in (*parameters, body)]
        table.database.execute(
            f"INSERT INTO {table.name}(id,target,payload,extra) VALUES(CAST(? AS TEXT),CAST(? AS TEXT),{cast},?)",
            (*bound, extra),
        )
    box = Inbox.describe(
        table.name, id="id", fifo_group="target", locked_until="locked_until", attempt="attempt", payload="payload"
    )
    async with table.feed(box) as feed:
        rows = await take(feed, 10)
        assert sorted((row.id, row.group_id, row.raw, row.row["extra"]) for row in rows) == sorted(values)
        # No token column, so the lease end is the token.
        assert len({row.token for row in rows}) == 1
        assert await feed.extend(rows, 60.0) == []
        await asyncio.gather(*(Ack().settle(feed, row) for row in rows[1:]))
        await Retry(0.2).settle(feed, rows[0])
        (again,) = await take(feed)
        assert again.id == rows[0].id
        assert again.attempts == 2
    async with table.feed(box, visibility=0.2) as slow, table.feed(box) as other:
        await feed_back(table, again.id)
        (late,) = await take(slow)
        (taken,) = await take(other)
        with pytest.raises(LeaseLost):
            await Ack().settle(slow, late)
        await Ack().settle(other, taken)
    assert table.rows() == []


async def feed_back(table: Table, identity: str) -> None:
    """End leases by plain SQL."""
    table.database.execute(f"UPDATE {table.name} SET locked_until=NULL", ())


@dataclass
class IsoJob:
    id: Annotated[int, Id(generated=True)]
    target: Annotated[str, Group(fifo=True)]
    due: Annotated[datetime | None, RetryAt]
    held: Annotated[datetime | None, LockedUntil]
    payload: Annotated[str, Payload]
    done: Annotated[datetime | None, ProcessedAt]
    attempt: Annotated[int, Attempt] = 0
    note: str = "none"
    made: Annotated[str, Column(generated=True)] = ""


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["fifo_group", "exclusive_group", "group"])
def test_a_row_that_cannot_be_claimed_holds_up_only_itself(
    table: Table, kind: str, caplog: pytest.LogCaptureFixture
) -> None:
    async def scenario() -> None:
        table.make()
        table.database.execute(
            f"CREATE TRIGGER {table.name}_kept BEFORE UPDATE ON {table.name} WHEN OLD.payload='b3' "
            "BEGIN SELECT RAISE(ABORT, 'no such luck'); END",
            (),
        )
        table.add("a", "a", "b", "b", "c", "c")
        async with table.feed(table.box(**{"fifo_group": None, kind: "target"})) as feed:
            others = {"a1", "a2", "c5", "c6"} if kind == "fifo_group" else {"a1", "a2", "b4", "c5", "c6"}
            found: list[str] = []
            while len(found) < len(others):
                for row in await take(feed, 10):
                    found.append(row.raw)
                    await Ack().settle(feed, row)
            assert set(found) == others
            table.database.execute(f"DROP TRIGGER {table.name}_kept", ())
            (row,) = await take(feed)
            assert (row.raw, row.attempts) == ("b3", 1)

    asyncio.run(scenario())
    warnings = [one for one in caplog.messages if "refuses to claim" in one]
    assert warnings and all("row 3" in one and "no such luck" in one for one in warnings)
    assert len(warnings) < 5


@pytest.mark.virtual_time
@on_loop
async def test_times_as_iso_text_and_the_declared_class(table: Table) -> None:
    table.make(
        "CREATE TABLE {table}(id INTEGER PRIMARY KEY, target TEXT, due TEXT, held TEXT, payload TEXT, done TEXT, "
        "attempt INT, note TEXT, made TEXT DEFAULT 'today')"
    )
    box = Inbox(IsoJob, table=table.name)
    async with table.feed(box) as feed, table.feed(box) as other:
        await feed.transport.publish_to(box.group("a"), [1])
        await feed.transport.publish_to(box.group("a"), [2], retry_after=0.2)
        (row,) = await take(feed)
        job = row.row
        assert isinstance(job, IsoJob)
        assert (job.payload, job.note, job.made, job.done) == ("[1]", "none", "today", None)
        assert isinstance(job.held, datetime)
        assert abs(job.held.timestamp() - row.expires_at) < 1e-5
        assert await feed.extend([row], 90.0) == []
        assert table.rows("held")[0][0].endswith("Z")
        await nothing(other)
        await Ack().settle(feed, row)
        (second,) = await take(other)
        assert second.raw == "[2]"
        await RetryAfter(0.1).settle(other, second)
        (second,) = await take(other)
        await Ack().settle(other, second)
    assert [len(done) for (done,) in table.rows("done")] == [27, 27]


@pytest.mark.virtual_time
@on_loop
async def test_messages_and_statements_commit_with_an_ack(table: Table) -> None:
    table.make()
    table.make("CREATE TABLE {table}(x)", f"{table.name}_own")
    table.add("a", "b", "c")
    insert = f"INSERT INTO {table.name}_own VALUES(?)"
    async with table.feed(visibility=0.3) as slow, table.feed() as feed:
        (a, b) = await take(slow, 2)
        rows = await take(feed, 1)
        while len(rows) < 3:
            rows += await take(feed, 3)
        with pytest.raises(LeaseLost):
            await Ack(publish=[("g", 1)], with_statements=[[insert, 1]]).settle(slow, a)
        mine = {row.id: row for row in rows}
        with pytest.raises(StatementError):
            await Ack(with_statements=[[insert, 1], ["INSERT INTO none_such VALUES(1)"]]).settle(feed, mine[b.id])
        assert table.database.sql(f"SELECT x FROM {table.name}_own", ()) == []
        await Ack(publish=[("g", 1), ("g", 2)], with_statements=[[insert, 7]]).settle(feed, mine[a.id])
        assert table.database.sql(f"SELECT x FROM {table.name}_own", ()) == [(7,)]
        lease = await feed.transport.claim()
        assert lease is not None
        assert lease.event == 1
        assert (await feed.transport.stats()).messages == 2
        # The refused row can still be settled.
        await Ack().settle(feed, mine[b.id])
        assert len(table.rows()) == 1


async def claimed(feed: InboxSource, count: int) -> list[Row]:
    """Claim rows until there are this many. Return them by id."""
    rows: list[Row] = []
    while len(rows) < count:
        rows += await take(feed, count)
    return sorted(rows, key=lambda row: row.id)


@on_loop
async def test_acks_with_statements_share_a_commit(table: Table) -> None:
    table.make()
    table.make("CREATE TABLE {table}(x)", f"{table.name}_own")
    table.add(*"abcdefghij")
    insert = f"INSERT INTO {table.name}_own VALUES(?)"
    async with table.feed() as feed:
        rows = await claimed(feed, 10)
        table.add("k")
        before = table.database.entries()
        acks = [Ack(publish=[("g", row.id)], with_statements=[[insert, row.id]]).settle(feed, row) for row in rows]
        (last,) = await take(feed)
        await asyncio.gather(*acks)
        assert table.database.entries() - before == 1
        assert (await feed.transport.stats()).messages == 10
        await feed.unclaim(last)
    assert table.database.sql(f"SELECT x FROM {table.name}_own ORDER BY x", ()) == [(n,) for n in range(1, 11)]


@on_loop
async def test_an_ack_that_fails_affects_no_other(table: Table) -> None:
    """One statement fails, one lease is lost, and the database refuses to delete one row."""
    table.make()
    table.make("CREATE TABLE {table}(x INTEGER PRIMARY KEY)", f"{table.name}_own")
    table.add(*"abcdefghij")
    table.database.execute(
        f"CREATE TRIGGER {table.name}_kept BEFORE DELETE ON {table.name} WHEN OLD.id=7 "
        "BEGIN SELECT RAISE(ABORT, 'this row is kept'); END",
        (),
    )
    insert = f"INSERT INTO {table.name}_own VALUES(?)"
    async with table.feed() as feed:
        rows = await claimed(feed, 10)
        table.database.execute(f"UPDATE {table.name} SET token='another' WHERE id=5", ())
        table.database.execute(f"INSERT INTO {table.name}_own VALUES(3)", ())
        acks = [Ack(publish=[("g", row.id)], with_statements=[[insert, row.id]]).settle(feed, row) for row in rows]
        outcomes = await asyncio.gather(*acks, return_exceptions=True)
        kinds = {row.id: type(one) for row, one in zip(rows, outcomes, strict=True) if one is not None}
        assert kinds == {3: StatementError, 5: LeaseLost, 7: StatementError}
        published = [message.event for message in await feed.transport.peek("g", 20)]
    assert sorted(published) == [1, 2, 4, 6, 8, 9, 10]
    assert table.rows("id") == [(3,), (5,), (7,)]
    assert table.database.sql(f"SELECT x FROM {table.name}_own ORDER BY x", ()) == [
        (n,) for n in (1, 2, 3, 4, 6, 8, 9, 10)
    ]


@on_loop
async def test_a_claim_sees_the_statements_of_an_ack(table: Table) -> None:
    table.make()
    table.add("a", "a", "a")
    async with table.feed() as feed:
        (first,) = await take(feed)
        ack = Ack(with_statements=[[f"DELETE FROM {table.name} WHERE id=2"]]).settle(feed, first)
        (row,) = await take(feed)
        await ack
        assert row.id == 3
        await Ack().settle(feed, row)


@on_loop
async def test_an_ack_publishes_into_another_queue(table: Table) -> None:
    table.make()
    table.add("a")
    name = queue_name()
    async with connect_async(table.database.url, queue=name) as other:
        async with table.feed(visibility=0.1) as slow, table.feed() as feed:
            (lost,) = await take(slow)
            (row,) = await take(feed)
            with pytest.raises(LeaseLost):
                await Ack(publish=[Message("g", "lost", queue=name)]).settle(slow, lost)
            with pytest.raises(StatementError, match="queue 'nowhere'"):
                await Ack(publish=[Message("g", 1, queue="nowhere")]).settle(feed, row)
            await Ack(publish=[Message("g", 1, queue=name)]).settle(feed, row)
        assert table.rows() == []
        assert [message.event for message in await other.peek("g")] == [1]
    table.database.drop(name)


@pytest.mark.virtual_time
@on_loop
async def test_statements_commit_with_a_dead_letter(table: Table) -> None:
    table.make()
    table.make("CREATE TABLE {table}(x)", f"{table.name}_own")
    insert = f"INSERT INTO {table.name}_own VALUES(?)"
    # Without dead_letter=, the row is deleted.
    for number, dead_letter in enumerate((None, "dead")):
        table.add("a")
        async with table.feed(visibility=0.1) as slow, table.feed(dead_letter=dead_letter) as feed:
            (lost,) = await take(slow)
            (row,) = await take(feed)
            with pytest.raises(LeaseLost):
                await Dead("why", with_statements=[[insert, "lost"]]).settle(slow, lost)
            with pytest.raises(StatementError):
                await Dead("why", with_statements=[[insert, "bad"], ["no SQL"]]).settle(feed, row)
            assert table.rows("target") == [("a",)]
            await Dead("why", with_statements=[[insert, number]]).settle(feed, row)
    assert table.rows("target") == [("dead",)]
    assert table.database.sql(f"SELECT x FROM {table.name}_own", ()) == [(0,), (1,)]


@on_loop
async def test_dead_letters_to_a_group_and_to_a_table(table: Table) -> None:
    table.make()
    table.make(DDL, f"{table.name}_dead")
    table.add("a", "b", headers='{"trace":1}')
    dead = Inbox.describe(
        f"{table.name}_dead",
        id=Column("id", generated=True),
        fifo_group="target",
        locked_until="locked_until",
        payload="payload",
    )
    async with table.feed(dead_letter="dead") as feed:
        a, b = await take(feed, 2)
        await feed.dead_letter(a, "too often", "ValueError: \ud800 odd")
        assert table.rows("target,attempt,locked_until,token")[0] == ("dead", 1, None, None)
        await nothing(feed)
        await feed.unclaim(b)
    async with table.feed(table.box().group("dead")) as feed:
        (row,) = await take(feed)
        assert row.headers == {"trace": 1, "dead_reason": "too often", "dead_error": "ValueError: ? odd"}
        await Ack().settle(feed, row)
    async with table.feed(dead_letter=dead) as feed:
        (b,) = await take(feed)
        await feed.dead_letter(b, "too often", None)
    assert table.rows() == []
    found = table.database.sql(f"SELECT target,payload,attempt,locked_until,token FROM {table.name}_dead", ())
    assert found == [("b", found[0][1], 1, None, None)]


@on_loop
async def test_without_retry_at_a_row_is_retried_at_once_with_one_warning(table: Table) -> None:
    table.make()
    table.add("a")
    records: list[str] = []
    handler = logging.Handler()
    handler.emit = lambda record: records.append(record.getMessage())  # type: ignore[method-assign]
    logging.getLogger("rqfast").addHandler(handler)
    try:
        async with table.feed(table.box(retry_at=None)) as feed:
            for _ in range(3):
                (row,) = await take(feed)
                await RetryAfter(3600.0).settle(feed, row)
    finally:
        logging.getLogger("rqfast").removeHandler(handler)
    assert len([one for one in records if "retry_at" in one]) == 1


@on_loop
async def test_errors_name_the_missing_table_or_column(table: Table) -> None:
    async with table.feed() as feed:
        with pytest.raises(SchemaError, match=f"no table {table.name} in this database"):
            await feed.check()
        with pytest.raises(SchemaError, match="no table"):
            await feed.claim(1)
        table.make(DDL.replace("attempt INT,", ""))
        with pytest.raises(SchemaError, match=f"table {table.name} has no column attempt"):
            await feed.check()


@on_loop
async def test_the_log_has_the_statements_for_missing_indexes(table: Table) -> None:
    table.make()
    records: list[str] = []
    handler = logging.Handler()
    handler.emit = lambda record: records.append(record.getMessage())  # type: ignore[method-assign]
    logging.getLogger("rqfast").addHandler(handler)
    try:
        async with table.feed(table.box(processed_at="done")) as feed:
            await feed.check()
            statements = [one.partition("create it with: ")[2] for one in records if "create it with: " in one]
            assert len(statements) == 2
            for statement in statements:
                table.database.execute(statement, ())
            records.clear()
            await feed.check()
            assert records == []
    finally:
        logging.getLogger("rqfast").removeHandler(handler)


@on_loop
async def test_a_busy_feed_makes_one_commit_of_many_calls(table: Table) -> None:
    table.make(DDL, None, CLAIM, LOCK)
    table.add(*[f"g{number % 20}" for number in range(40)])
    async with table.feed() as feed:
        rows = await take(feed, 20)
        before = table.database.entries()
        settled = asyncio.gather(*(Ack().settle(feed, row) for row in rows))
        more = await feed.claim(20, waits=False)
        await settled
        assert len(more) == 20
        assert table.database.entries() - before == 1


@pytest.mark.slow
@on_loop
async def test_a_search_continues_behind_thousands_of_blocked_groups(table: Table) -> None:
    table.make(DDL, None, CLAIM, LOCK)
    table.database.execute(
        "WITH RECURSIVE n(i) AS (SELECT 10001 UNION ALL SELECT i+1 FROM n WHERE i<22000) "
        f"INSERT INTO {table.name}(target,retry_at,payload) SELECT 'g'||i, iif(i IN (10002,21999),NULL,9e9), i FROM n",
        (),
    )
    async with table.feed() as feed:
        for _ in range(2):
            (row,) = await take(feed)
            assert row.raw in (10002, 21999)
            await Ack().settle(feed, row)
        await nothing(feed)
        # After some claims the feed visits the groups in the reverse order.
        table.add(*["g"] * CLAIMS_PER_DIRECTION, payload="first")
        for _ in range(CLAIMS_PER_DIRECTION):
            (row,) = await take(feed)
            assert row.raw == "first"
            await Ack().settle(feed, row)
        table.database.execute(f"UPDATE {table.name} SET retry_at=NULL WHERE target='g16000'", ())
        (row,) = await take(feed)
        assert row.raw == 16000


@on_loop
async def test_claims_cancelled_during_a_request_return_their_rows(table: Table) -> None:
    table.make()
    table.add(*[f"g{number}" for number in range(30)])
    async with table.feed() as feed:
        await feed.check()
        for turn in range(10):
            claims = [feed.claim(2), feed.claim(1, waits=False)]
            for _ in range(turn):
                await asyncio.sleep(0)
            for claim in claims:
                claim.cancel()
            del claims, claim
        rows = await take(feed, 30)
        while len(rows) < 30:
            rows += await take(feed, 30)
        assert {row.attempts for row in rows} == {1}


def test_a_publish_in_another_thread_ends_the_wait(table: Table) -> None:
    table.make()
    box = table.box()

    async def wait() -> Any:
        async with table.feed(box, max_poll=30.0) as feed:
            waiting = feed.claim(1)
            await asyncio.sleep(0.3)
            await asyncio.to_thread(publish)
            (row,) = await soon(waiting, "a claim woken from a thread")
            return row.raw

    def publish() -> None:
        with connect(table.database.url, queue=table.queue) as transport:
            transport.publish_to(box.group("a"), "text", priority=1)

    assert asyncio.run(wait()) == '"text"'


def test_the_command_tells_what_is_missing(table: Table, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    module = f"shop_{table.name}"
    (tmp_path / f"{module}.py").write_text(
        "from rqfast.inbox.table import Inbox\n"
        f"jobs = Inbox.describe({table.name!r}, id='id', fifo_group='target', locked_until='locked_until', "
        "payload='payload')\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    arguments = ["inbox", "check", f"{module}:jobs", "--url", table.database.url]
    if table.engine == "embedded":
        table.database.sql("SELECT 1", ())
    missing = CliRunner().invoke(make_app(), arguments)
    assert missing.exit_code == 1
    assert f"no table {table.name}" in missing.output
    table.make()
    found = CliRunner().invoke(make_app(), arguments)
    assert found.exit_code == 1
    statements = [line for line in found.output.splitlines() if line.startswith("CREATE INDEX")]
    assert len(statements) == 2
    for statement in statements:
        table.database.execute(statement.rstrip(";"), ())
    complete = CliRunner().invoke(make_app(), arguments)
    assert complete.exit_code == 0, complete.output
    assert "target" in complete.output


@on_loop
async def test_columns_that_cannot_be_null(table: Table) -> None:
    table.make(
        "CREATE TABLE {table}(id INTEGER PRIMARY KEY, target INTEGER NOT NULL, locked_until REAL NOT NULL DEFAULT 0, "
        "token TEXT NOT NULL DEFAULT '', payload TEXT NOT NULL)"
    )
    roles: dict[str, Any] = {"priority": None, "retry_at": None, "attempt": None, "headers": None}
    box = table.box(**roles)
    async with table.feed(box.group("7")) as feed:
        await feed.transport.publish_to(box.group("7"), 1)
        (row,) = await take(feed)
        assert (row.group_id, row.attempts) == ("7", 1)
        await Retry().settle(feed, row)
        (row,) = await take(feed)
        await feed.unclaim(row)
        assert table.rows("locked_until,token") == [(0, "")]
        assert await drain(feed) == ["1"]


def test_waiting_claims_are_cancelled_when_the_loop_ends(table: Table) -> None:
    table.make()

    async def leave() -> None:
        transport = await connect_async(table.database.url, queue=table.queue)
        feed = InboxSource(table.box(), transport, worker_id="w", visibility=30.0)
        waiting.append(feed.claim(1))
        await asyncio.sleep(0.1)
        tasks.append(transport.close())

    waiting: list[Any] = []
    tasks: list[Any] = []
    asyncio.run(leave())
    assert waiting[0].cancelled()
    # The loop ended while the transport was closing. A connection that stayed open would cause a warning here.
    waiting.clear()
    tasks.clear()
    gc.collect()


@on_loop
async def test_only_the_statistics_of_a_small_table_are_removed(table: Table) -> None:
    table.make(DDL, None, CLAIM, LOCK)
    for rows, are_kept in ((3, False), (300, True)):
        insert = f"INSERT INTO {table.name}(target,payload) SELECT value,1 FROM json_each(?)"
        table.database.execute(insert, (str(list(range(rows))),))
        table.database.execute(f"ANALYZE {table.name}", ())
        async with table.feed() as feed:
            await take(feed)
        assert bool(table.database.sql("SELECT 1 FROM sqlite_stat1 WHERE tbl=?", (table.name,))) == are_kept


@on_loop
async def test_claims_with_the_optional_indexes(table: Table) -> None:
    parallel = table.box(fifo_group=None, group="target").prefix("b")
    table.make(DDL, None, CLAIM, LOCK, *optional_indexes(parallel).values())
    table.add("a0", "b0", retry_at=9e9)
    table.add("a", "b", "a", "b")
    for address, expected in ((parallel, ["b2", "b4"]), (table.box(), ["a1", "a3"])):
        async with table.feed(address) as feed:
            assert await drain(feed) == expected
