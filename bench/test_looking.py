"""Looking at a large queue, and claiming next to many tenants. `--against` also times `stats` on an older commit."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

import rqfast
from rqfast.testing import Clock
from rqfast.transport.operating.backlogs import count_backlogs
from tests.support.older import Older

from .harness.claims import MS, WARM, add_claims, blocks_of, in_turn
from .harness.events import event_of, group_name
from .harness.launch import CURRENT, ROOT
from .harness.ratio import Ratio
from .harness.report import Report, Row
from .harness.rounds import schedule
from .harness.servers import Server
from .harness.sizes import Sizes

GROUP = "looking"
pytestmark = [pytest.mark.only(0, 1), pytest.mark.timeout(1800)]
ON_FILES_TOO = True

TENANTS = 1000
DAY = 86_400

Queue = rqfast.Transport[Any]


def fill(queue: Queue, clock: Clock, groups: int) -> None:
    """Publish one message for each group. The tenants take turns, and time passes."""
    for start in range(0, groups, 10_000):
        numbers = range(start, min(groups, start + 10_000))
        queue.publish_many((group_name(n, f"tenant-{n % TENANTS}/"), event_of(n)) for n in numbers)
        clock.advance(1)


def look(source: Path, server: Server, clock: Clock, what: str) -> tuple[float, Any]:
    command = [sys.executable, "-m", "bench.programs.looking", server.url, "large", str(clock()), what]
    output = subprocess.check_output(command, cwd=ROOT, env=os.environ | {"PYTHONPATH": str(source)})
    seconds, figures = json.loads(output)
    return seconds * MS, figures


def first_page(queue: Queue) -> float:
    start = time.perf_counter()
    assert len(queue.groups(order="name")) == 100
    return time.perf_counter() - start


def test_large_queue(server: Server, report: Report, sizes: Sizes, rounds: int, older: Older | None) -> None:
    groups, clock = sizes.groups[2], Clock()
    few = max(100, groups // 100)

    def compare(limits: str) -> None:
        for what in ("stats", "scrape"):
            ours: list[float] = []
            theirs: list[float] = []
            for _ in range(rounds):
                milliseconds, figures = look(CURRENT, server, clock, what)
                ours.append(milliseconds)
                if older is not None:
                    milliseconds, old = look(older.source, server, clock, what)
                    assert figures == old
                    theirs.append(milliseconds)
            title = f"{'`stats()`' if what == 'stats' else 'a scrape of the metrics'}, {groups:,} groups{limits}"
            report.add(Row(GROUP, server.name, title, "", "ms", ours, [], None))
            if older is not None:
                # The goal is that against 60f7fc7.
                report.add(Row("older", server.name, title, older.name, "ms", ours, theirs, 0.1, True))

    def run() -> None:
        with (
            rqfast.connect(server.url, queue="large", clock=clock) as large,
            rqfast.connect(server.url, queue="small", clock=clock) as small,
        ):
            fill(small, clock, few)
            fill(large, clock, groups)
            ours, theirs = in_turn(sizes.claims, lambda: first_page(large), lambda: first_page(small))
            title = f"first page of groups by name, {groups:,} groups"
            add_claims(report, GROUP, server.name, title, f"{few:,} groups", ours, theirs, goal=2)
            compare("")
            for tenant in range(TENANTS):
                large.limit(f"tenant-{tenant}/", running=1)
            assert large.claim_many(visibility=DAY, limit=TENANTS // 2)
            compare(f", {TENANTS:,} limits of which half are reached")

    run()


def serve_each_once(queue: Queue, tenants: int) -> None:
    for tenant in range(tenants):
        queue.limit(f"tenant-{tenant}/", running=1)
    queue.publish_many((group_name(n, f"tenant-{tenant}/"), event_of(n)) for n in range(3) for tenant in range(tenants))
    for _ in range(tenants // 20):
        assert not queue.ack_many(queue.claim_many(limit=20, prefix="tenant-"))


def claim_a_mail(queue: Queue, clock: Clock) -> float:
    clock.advance(0.25)
    queue.publish("mail/1", event_of(0))
    start = time.perf_counter()
    lease = queue.claim(prefix="mail/")
    seconds = time.perf_counter() - start
    assert lease is not None
    queue.ack(lease)
    return seconds


def test_claim_next_to_tenants(server: Server, report: Report, sizes: Sizes) -> None:
    clock = Clock()

    def run() -> None:
        with (
            rqfast.connect(server.url, queue="many", clock=clock) as many,
            rqfast.connect(server.url, queue="few", clock=clock) as few,
        ):
            serve_each_once(many, 2000)
            serve_each_once(few, 20)
            ours, theirs = in_turn(sizes.claims, lambda: claim_a_mail(many, clock), lambda: claim_a_mail(few, clock))
        title = "an unrelated claim next to 2,000 limited tenants with a backlog"
        add_claims(report, GROUP, server.name, title, "20 tenants", ours, theirs, goal=2)

    run()


SUBSCRIPTIONS: dict[str, dict[str, Any]] = {
    "billing": {"prefix": "billing/"},
    "search": {"prefix": "search/"},
    "some": {"groups": [group_name(n, "billing/") for n in range(0, 100, 2)]},
    "urgent": {"min_priority": 3},
    "all": {},
}


@pytest.mark.parametrize("size", [0, 2], ids=["deep", "wide"])
def test_subscriptions(server: Server, report: Report, sizes: Sizes, rounds: int, size: int) -> None:
    messages, groups, clock = sizes.groups[2], sizes.groups[size], Clock()
    worker = rqfast.Worker(server.url, queue="large", clock=clock)
    for name, selection in SUBSCRIPTIONS.items():
        worker.subscriber(name=name, **selection)(repr)
    worker.run(burst=True)
    times: list[float] = []
    beside: list[float] = []
    alone: list[float] = []
    with rqfast.connect(server.url, queue="large", clock=clock) as queue, ThreadPoolExecutor(1) as pool:
        queue.publish_many(
            (group_name(n % groups, "search/" if n % 2 else "billing/"), event_of(n), 0 if n % 100 else 3)
            for n in range(messages)
        )
        for _ in schedule.rounds(rounds, lambda: [Ratio(blocks_of(beside), blocks_of(alone))]):
            milliseconds, backlogs = look(CURRENT, server, clock, "subscriptions")
            assert (backlogs["all"], backlogs["search"], backlogs["urgent"]) == (messages, messages / 2, messages / 100)
            times.append(milliseconds)
            alone.extend([claim_a_mail(queue, clock) for _ in range(WARM + sizes.claims)][WARM:])
            counting = pool.submit(count_backlogs, queue)
            beside.append(claim_a_mail(queue, clock))
            while not counting.done():
                beside.append(claim_a_mail(queue, clock))
            counting.result()
    title = f"{len(SUBSCRIPTIONS)} subscriptions, {messages:,} messages in {groups:,} groups"
    report.add(Row(GROUP, server.name, f"counting {title}", "", "ms", times, [], 1000, True))
    add_claims(report, GROUP, server.name, f"a claim while counting {title}", "no count", beside, alone, goal=2)
    for when, seconds in (("while", beside), ("without", alone)):
        what = f"longest claim {when} counting {title}"
        report.add(Row(GROUP, server.name, what, "", "ms", [max(seconds) * MS], [], None))
