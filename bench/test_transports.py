"""rqfast against the pure-Python transport. A bare `pytest bench/` runs this file.

Each kind of work is a group of pytest-benchmark. Its two entries run the same code on as many messages.
The plugin runs one entry after the other. Lone calls differ too little for that, so they also run in turns.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from operator import itemgetter
from typing import Any

import pytest
from pytest_benchmark.fixture import BenchmarkFixture

import rqfast

from .harness.compare import LEGACY, PER_SECOND, RQFAST
from .harness.entry import MIN_MESSAGES, TASKS, WRITE_TIME, Entry
from .harness.report import Report, Row
from .harness.rounds import Pair, schedule
from .harness.servers import Server
from .harness.sizes import QUICK, Sizes
from .harness.summary import OURS, THEIRS
from .harness.target import Target
from .harness.workload import HOLDER, VISIBILITY, Work
from .reference import Event
from .sides import lone
from .sides.encoding import ROWS
from .sides.transports import GROUPS, PurePython, Rows, Rqfast, rows_of

pytestmark = pytest.mark.timeout(1800)

# Each side with its rounds where calls share commits. Those of rqfast are short, so it needs more for a steady figure.
SIDES = {OURS: (Rqfast, 50), THEIRS: (PurePython, 4)}
BLOCKING_ROUNDS = 8
BLOCKING, IN_TASKS = "blocking", f"{TASKS}-tasks"
LONE_MESSAGES, LONE_ROUNDS = 24, 7
# The goals on one node and on three.
LONE_GOALS = {lone.PUBLISH: (1.35, 0.88), lone.NACK: (1, 0.8), lone.CLAIM_AND_ACK: (2.3, 1.7), lone.IN_TURN: (1.7, 1.3)}

each_side = pytest.mark.parametrize("side", SIDES)
each_mode = pytest.mark.parametrize("mode", [BLOCKING, IN_TASKS])


@pytest.fixture
def entry(
    benchmark: BenchmarkFixture, target: Target, sizes: Sizes, side: str, request: pytest.FixtureRequest
) -> Iterator[Entry]:
    kind, rounds = SIDES[side]
    if request.node.callspec.params.get("mode") == BLOCKING:
        rounds = BLOCKING_ROUNDS
    elif target.round_trip:
        rounds = min(rounds, BLOCKING_ROUNDS)
    with ExitStack() as stack:
        yield Entry(
            benchmark, target, sizes, request.config.option.rounds or (2 if sizes is QUICK else rounds), kind, stack
        )


def check_stored(entry: Entry, rows: Rows, *, in_order: bool = False) -> None:
    """Fail unless the queue has each of these messages once, and none is claimed."""
    stored = sorted(entry.stored(), key=lambda row: row[:1] if in_order else row)
    assert stored == sorted((group, event.number, False) for group, event in rows), "lost, doubled or misplaced"


def measure_publishes(entry: Entry, title: str, messages: int, work: Callable[[Rows], object], in_order: bool) -> None:
    def prepare(count: int) -> Rows:
        entry.side.reset([])
        return rows_of(count, GROUPS)

    entry.measure(title, messages, prepare, work, lambda rows: check_stored(entry, rows, in_order=in_order))


@each_side
@each_mode
def test_publish(entry: Entry, mode: str) -> None:
    def loop(rows: Rows) -> None:
        for group, event in rows:
            entry.side.blocking.publish(group, event)

    if mode == BLOCKING:
        measure_publishes(entry, f"publish, {mode}", 200, loop, in_order=True)
    else:
        # The requests of the pure-Python transport's tasks overtake each other.
        work = entry.in_tasks(lambda queue, row: queue.publish(*row))
        measure_publishes(entry, f"publish, {mode}", 512, work, in_order=False)


@each_side
def test_publish_many(entry: Entry) -> None:
    measure_publishes(entry, "publish_many", 3000, entry.side.publish_many, in_order=True)


@each_side
@each_mode
def test_claim_and_ack(entry: Entry, mode: str) -> None:
    handled: list[int] = []

    def prepare(count: int) -> Rows:
        # Each message has its own group, so that no claim is empty.
        entry.side.reset(rows := rows_of(count, count))
        handled.clear()
        return rows

    def loop(rows: Rows) -> None:
        queue = entry.side.blocking
        for _ in rows:
            lease = queue.claim(HOLDER, VISIBILITY)
            handled.append(lease.event.number)
            queue.ack(lease)

    async def handle_one(queue: Any, _: object) -> None:
        lease = await queue.claim(HOLDER, VISIBILITY)
        handled.append(lease.event.number)
        await queue.ack(lease)

    def check(rows: Rows) -> None:
        assert sorted(handled) == [event.number for _, event in rows], "lost or doubled"
        check_stored(entry, [])

    messages, work = (64, loop) if mode == BLOCKING else (192, entry.in_tasks(handle_one))
    entry.measure(f"claim and ack, {mode}", messages, prepare, work, check)


@each_side
@each_mode
def test_nack(entry: Entry, mode: str) -> None:
    def prepare(count: int) -> list[Any]:
        entry.side.reset(rows_of(count, count))
        return entry.side.claim_all(count)

    def loop(leases: list[Any]) -> None:
        for lease in leases:
            entry.side.blocking.nack(lease)

    def check(leases: list[Any]) -> None:
        check_stored(entry, rows_of(len(leases), len(leases)))

    messages, work = (128, loop) if mode == BLOCKING else (512, entry.in_tasks(lambda queue, lease: queue.nack(lease)))
    entry.measure(f"nack, {mode}", messages, prepare, work, check)


def test_lone_calls(server: Server, report: Report, sizes: Sizes, pytestconfig: pytest.Config) -> None:
    """rqfast has the default queue, and the other side has tables of its own."""
    option, target = pytestconfig.option, Target(server.name, server.leader_url)
    delay = option.rtt + option.node_rtt
    messages = max(MIN_MESSAGES, round(LONE_MESSAGES * sizes.factor / (1 + delay / WRITE_TIME)))
    rounds = option.rounds or (2 if sizes is QUICK or delay else LONE_ROUNDS)
    pairs = {work: Pair(RQFAST, LEGACY, itemgetter(work)) for work in LONE_GOALS}
    rates: dict[str, list[dict[str, float]]] = {RQFAST: [], LEGACY: []}
    with ExitStack() as stack:
        queues = {
            RQFAST: stack.enter_context(rqfast.connect(server.url, decode=Event.model_validate_json)),
            LEGACY: PurePython(target, stack.enter_context(target.scratch_queue()), stack).blocking,
        }
        for side in schedule.turns(rounds, rates, list(pairs.values())):
            rates[side].append(lone.rates_of(queues[side], messages))
    for work, pair in pairs.items():
        ours, theirs = map(list, pair.ratio(rates))
        goal = None if delay else LONE_GOALS[work][server.nodes > 1]
        report.add(Row("one call at a time", server.name, work, LEGACY, PER_SECOND, ours, theirs, goal))


@each_side
@pytest.mark.parametrize("row", ROWS)
def test_core(benchmark: BenchmarkFixture, row: str, side: str, sizes: Sizes, pytestconfig: pytest.Config) -> None:
    """Build one request and read its reply. A database has answered it once, before the rounds."""
    title, messages = f"core alone, {row}", sizes.scaled(1000)
    benchmark.group = f"{title}, {messages} messages"
    benchmark.extra_info.update(work=title, messages=messages)
    run, check = ROWS[row]("core" if side == OURS else "python", Work(messages, GROUPS))
    check(benchmark.pedantic(run, rounds=pytestconfig.option.rounds or sizes.scaled(1000), warmup_rounds=10))
