"""Claims, polls and settlements need as many steps of SQLite in a large user table as in a small one."""

from __future__ import annotations

import asyncio
import random
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from rqfast import Address, Column, Inbox, connect_async
from rqfast.inbox.publish import stored_time
from rqfast.inbox.statements import optional_indexes, required_indexes
from rqfast.inbox.statistics import CHECK_INTERVAL
from rqfast.testing import Clock
from rqfast.worker.sources.inbox_source import InboxSource

from .meter import Meter, Statistics, Work, growth, statistics_of

pytestmark = pytest.mark.slow

SMALL, LARGE = 300, 3000
NOW = Clock().now
LATER = NOW + 1e6

KINDS = ("fifo_group", "exclusive_group", "group")
SELECTIONS: dict[str, Callable[[Inbox], Address]] = {
    "all": Address,
    "prefix": lambda inbox: inbox.prefix("a/"),
    "prefix outside": lambda inbox: inbox.prefix("a/new"),
    "one group": lambda inbox: inbox.group("a/new"),
    "list": lambda inbox: inbox.groups(["a/0", "a/new"]),
}
# The group, priority, retry_at, locked_until and processed_at of row n.
SHAPES: dict[str, Callable[[int], tuple[Any, ...]]] = {
    "ready": lambda n: (f"a/{n}", n % 3, None, None, None),
    "one group": lambda n: ("a/0", 0, None, None, None),
    "just due": lambda n: (f"a/{n}", 0, NOW - 1, NOW - 1, None),
    "finished": lambda n: (f"a/{n}", 0, None, None, NOW),
    "delayed": lambda n: (f"a/{n}", -(n % 3), LATER, None, None),
    "delayed in one group": lambda n: ("a/0", 0, LATER, None, None),
    "retrying": lambda n: (f"a/{n}", 0, None, LATER, None),
}
WAITING = ("delayed", "delayed in one group", "retrying")


def describe(kind: str, *, iso_text: bool = False, deletes: bool = False) -> Inbox:
    roles: dict[str, Any] = {role: role for role in ("priority", "attempt", "token", "payload", "headers")}
    roles |= {role: Column(role, iso_text=iso_text) for role in ("retry_at", "locked_until")}
    roles |= {kind: "target", "processed_at": None if deletes else "processed_at"}
    return Inbox.describe("jobs", id=Column("id", generated=True), **roles)


def create(path: Path, address: Address, rows: list[tuple[Any, ...]], *optional: str) -> Path:
    with closing(sqlite3.connect(path)) as db, db:
        db.execute("PRAGMA synchronous=OFF")
        db.execute(
            "CREATE TABLE jobs(id INTEGER PRIMARY KEY, target TEXT, priority INT, retry_at, locked_until,"
            " processed_at REAL, attempt INT, token TEXT, headers TEXT, payload TEXT DEFAULT '1')"
        )
        db.executemany("INSERT INTO jobs(target,priority,retry_at,locked_until,processed_at) VALUES(?,?,?,?,?)", rows)
        for index in required_indexes(address, True).values():
            db.execute(index.create)
        for kind, text in optional_indexes(address).items():
            if kind in optional:
                db.execute(text)
    return path


async def work(meter: Meter, path: Path, address: Address, statistics: Statistics) -> Work:
    """Count the calls that a subscription makes. A worker would make them in no fixed order."""
    meter.work = {}
    clock = Clock()
    async with connect_async(path, clock=clock, synchronous="OFF", hub=False) as queue:
        source = InboxSource(address, queue, worker_id="w", visibility=30, dead_letter="dead")
        await source.check()
        meter.mislead(statistics)
        clock.advance(CHECK_INTERVAL + 1)
        with meter.call("poll"):
            await source.has_work()
        settlements: dict[str, Callable[[Any], Any]] = {
            "ack": source.ack,
            "ack and publish": lambda row: source.ack(row, [("mails", 1)]),
            "nack": source.nack,
            "park": lambda row: source.nack(row, 1, count=False),
            "defer": lambda row: source.defer(row, 1),
            "unclaim": source.unclaim,
            "dead letter": lambda row: source.dead_letter(row, "no address", None),
        }
        # There are enough claims to visit the groups in both directions.
        for number, (name, settle) in enumerate([*settlements.items()] * 2):
            clock.advance(2)
            with meter.call(f"publish {number}"):
                await queue.publish_to(address.inbox.group("a/new"), 1, priority=0)
            with meter.call(f"claim {number}"):
                [row] = await source.claim(1, waits=False)
            with meter.call(f"extend {number}"):
                assert not await source.extend([row], 30)
            with meter.call(f"{name} with a claim {number}"):
                settled = settle(row)
                rows = await source.claim(3, waits=False)
                await settled
            await asyncio.gather(*map(source.unclaim, rows))
        await source.drain()
    return meter.work


@pytest.mark.normal_run(
    *(f"fifo_group-prefix-{shape}" for shape in SHAPES),
    *(f"group-{selection}-ready" for selection in SELECTIONS),
    *(f"{kind}-all-delayed" for kind in KINDS),
    "exclusive_group-list-delayed in one group",
)
@pytest.mark.parametrize("shape", SHAPES)
@pytest.mark.parametrize("selection", SELECTIONS)
@pytest.mark.parametrize("kind", KINDS)
def test_the_work_of_a_request_does_not_grow_with_the_table(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, kind: str, selection: str, shape: str
) -> None:
    address = SELECTIONS[selection](describe(kind, deletes=shape == "just due"))
    optional = ("prefix", "due") if shape in WAITING else ("prefix",)
    statistics = statistics_of(create(tmp_path / "few.db", address, [*map(SHAPES["retrying"], range(3))], *optional))
    paths = [create(tmp_path / f"{n}.db", address, [*map(SHAPES[shape], range(n))], *optional) for n in (SMALL, LARGE)]
    meter = Meter(monkeypatch)
    small, large = (asyncio.run(work(meter, path, address, statistics)) for path in paths)
    grown = growth(small, large, LARGE - SMALL, str)
    assert not grown, "\n".join(f"{call}: {steps}" for call, steps in grown.items())


@pytest.mark.parametrize("selection", ["all", "prefix", "list"])
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("iso_text", [False, True])
def test_optional_indexes_do_not_change_the_order(tmp_path: Path, kind: str, selection: str, iso_text: bool) -> None:
    address = SELECTIONS[selection](describe(kind, iso_text=iso_text))
    choice = random.Random(1).choice
    times = [None, None, *(stored_time(address.inbox, "retry_at", NOW + delay) for delay in (-5, 3.5, 20.5))]
    groups = [None, "dead", "a", "b", "a/new", *(f"a/{n}" for n in range(5))]
    rows = [(choice(groups), choice([None, 0, 1]), choice(times), choice(times), None) for _ in range(300)]

    async def claimed(*optional: str) -> list[list[int]]:
        clock, found = Clock(), []
        path = create(tmp_path / f"{len(optional)}.db", address, rows, *optional)
        async with connect_async(path, clock=clock, synchronous="OFF", hub=False) as queue:
            source = InboxSource(address, queue, worker_id="w", visibility=30, dead_letter="dead")
            for _ in range(40):
                clock.advance(3)
                some = await source.claim(6, waits=False)
                found.append([row.id for row in some])
                await asyncio.gather(*map(source.ack, some))
            await source.drain()
        return found

    plain = asyncio.run(claimed())
    assert sum(map(len, plain)) > 40
    assert asyncio.run(claimed("due", "prefix")) == plain
