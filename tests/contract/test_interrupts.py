"""Ctrl-C in a thread of a sync transport does not affect other calls and leaves nothing half-done."""

from __future__ import annotations

import contextlib
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

import rqfast
from tests.contract.at_line import LAST_LINES, interrupt, run_at_each_line, run_at_line
from tests.contract.interrupted import HAS_TIMER, HUNG_SECONDS, STREAM, Report, run_interrupted
from tests.support.backends import ENGINES
from tests.support.cluster import wait_until
from tests.support.processes import CONTEXT, ChildProcess, join_all
from tests.support.views import Queue, View, queue_name

pytestmark = [pytest.mark.slow, pytest.mark.skipif(not HAS_TIMER, reason="Windows has no setitimer")]

SECONDS = 2.0


@pytest.fixture(params=["embedded", pytest.param("one node", marks=pytest.mark.cluster("one node"))])
def sq(request: pytest.FixtureRequest) -> Iterator[Queue]:
    q = Queue(request.param, "sync", ENGINES[request.param](request), queue_name())
    yield q
    q.close()


def report_of(q: Queue, within: float) -> Report:
    ours, theirs = CONTEXT.Pipe()
    process = ChildProcess(target=run_interrupted, args=(theirs, q.address, SECONDS, within), daemon=True)
    process.start()
    theirs.close()
    assert ours.poll(HUNG_SECONDS + SECONDS), "the process does not report"
    report: Report = ours.recv()
    join_all([process], 30)
    return report


@pytest.mark.parametrize("within", [100e-6, 2e-3], ids=["early", "late"])
def test_a_thread_is_interrupted_while_others_work(sq: Queue, within: float) -> None:
    q = sq
    report = report_of(q, within)
    assert report.errors == []
    assert report.interrupts > 10
    left = q.sql(f"SELECT group_id, event, seq, token FROM {q.table('queued')} ORDER BY seq")
    # Only the interrupted thread may have leases left.
    holders = {token.partition(":")[0] for *_, token in left if token}
    assert all("main" in holder for holder in holders)
    seen: dict[str, list[tuple[int, int]]] = defaultdict(list)
    for group, claims in report.claimed.items():
        seen[group] += claims
    for group, event, seq, _ in left:
        if (int(event), seq) not in seen[group]:
            seen[group].append((int(event), seq))
    # Each message was stored once.
    for group, found in seen.items():
        if not group.startswith("m"):
            assert len({event for event, _ in found}) == len(found), group
        assert len({event for event, _ in found}) == len(set(found)), group
    # No confirmed message is lost.
    there = {seq for *_, seq, _ in left}
    assert {*report.published.values()} <= there.union(report.acked, report.perhaps_acked)
    # The other threads' messages are in order.
    for group in ("p", "b"):
        assert [event for event, _ in seen[group]] == list(range(len(seen[group])))
    # An interrupted publish_many stored a prefix.
    for number in range(report.streams):
        events = [event for event, _ in seen[f"s{number}"]]
        assert events == list(range(STREAM if number in report.whole_streams else len(events)))


@pytest.mark.parametrize("place", [0, 1, 40, 41, 60, 99])
def test_an_iterable_that_is_interrupted(sq: Queue, place: int) -> None:
    def items() -> Iterator[tuple[str, int]]:
        for n in range(100):
            if n == place:
                raise KeyboardInterrupt
            yield f"g{n % 2}", n // 2

    view = sq.open(max_batch=4, max_in_flight=40)
    with pytest.raises(KeyboardInterrupt):
        view.publish_many(items())
    for group in ("g0", "g1"):
        view.publish(group, 100)
        rows = sq.sql(f"SELECT event FROM {sq.table('messages')} WHERE group_id=? ORDER BY seq", group)
        events = [int(event) for (event,) in rows]
        assert events == [*range(len(events) - 1), 100]
        assert len(events) <= place // 2 + 2


CALLS: dict[str, Callable[[View], object]] = {
    "publish": lambda view: view.publish("g", 1),
    "publish_soon": lambda view: view.publish_soon("g", 1),
    "publish_many": lambda view: view.publish_many([("g", 1), ("h", 1), ("g", 1)]),
    "claim": lambda view: view.claim("interrupted"),
    "stats": lambda view: view.stats(),
}


@pytest.mark.parametrize("name", CALLS)
def test_an_interrupt_at_any_line(tmp_path: Path, name: str) -> None:
    """Later calls of all threads work, and the interrupted call leaves nothing half-done."""
    transport = rqfast.connect(f"sqlite:///{tmp_path.as_posix()}/queue.db", synchronous="OFF")
    with transport as view, ThreadPoolExecutor(1) as other:
        for n in range(20):
            view.publish(f"group {n}", n)

        def interrupted() -> None:
            with contextlib.suppress(KeyboardInterrupt):
                CALLS[name](view)

        confirmed = []
        for line in run_at_each_line(interrupted, interrupt):
            confirmed.append(view.publish("after", line))
            confirmed.append(other.submit(view.publish, "after", line).result(HUNG_SECONDS))
            assert view.stats().messages > 0
        assert len(set(confirmed)) == len(confirmed) > 20
        # An interrupt on the last lines of a claim leaves a lease that no caller received.
        for group in view.groups(state="running"):
            view.release(group.group_id)
        claimed = []
        while (lease := view.claim()) is not None:
            claimed.append(lease.seq)
            view.ack(lease)
        assert len(set(claimed)) == len(claimed)
        assert set(confirmed) <= set(claimed)
        assert view.stats().messages == 0


def test_an_interrupted_claim_returns_its_message_without_another_call(tmp_path):
    path = str(tmp_path / "queue.db")
    with rqfast.connect(path, synchronous="OFF") as queue, rqfast.connect(path) as other:
        # A list, because a generator starts a timer. Its thread could run one of the claims, whose lines are counted.
        queue.publish_many([(f"group {n}", n) for n in range(5000)])

        def lines_of_a_claim():
            return len(list(run_at_each_line(lambda: queue.claim("counted", 3600), bool)))

        lines = min(lines_of_a_claim() for _ in range(3))
        held = other.stats().running
        assert lines > 5 * LAST_LINES
        for line in range(lines - LAST_LINES):
            with pytest.raises(KeyboardInterrupt):
                run_at_line(line, lambda: queue.claim("interrupted", 3600), interrupt)
            wait_until(f"the message of line {line}", lambda: other.stats().running == held)
