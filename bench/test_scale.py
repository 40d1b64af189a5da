"""Prefixes and limits in a large queue, against the same in a small one. All programs use the default options."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from itertools import count
from typing import Any, NamedTuple

import pytest

import rqfast

from .harness.claims import MS, add_claims, in_turn
from .harness.events import PREFIX, event_of, group_name
from .harness.ratio import Ratio
from .harness.report import Report, Row
from .harness.rounds import Pair, schedule
from .harness.servers import Server
from .harness.sizes import Sizes
from .harness.workload import queue_on

GROUP = "scale"
pytestmark = [pytest.mark.full(3), pytest.mark.timeout(3600)]
ON_FILES_TOO = True

LIMITED = "customer-big/"
DAY = 86_400
# Each round of the full limit publishes a new backlog.
MAX_BACKLOGS = 3

Queue = rqfast.Transport[Any]
_numbers = count()


def order() -> dict[str, Any]:
    """Return an event with a higher number than all before it."""
    return event_of(next(_numbers))


def publish(queue: Queue, groups: int, prefix: str = PREFIX, *, each: int = 1, delay: float = 0) -> float:
    """Publish to each group. Return the seconds, without those for making the names."""
    names = [group_name(n, prefix) for n in range(groups)] * each
    start = time.perf_counter()
    queue.publish_many(rqfast.Message(name, order(), delay=delay) for name in names)
    return time.perf_counter() - start


@contextmanager
def new_queue(server: Server) -> Iterator[tuple[str, Queue]]:
    with queue_on(server) as name, rqfast.connect(server.url, queue=name) as queue:
        yield name, queue


class Worked(NamedTuple):
    """The messages per second from the first message on, and the milliseconds from the start until then."""

    rate: float
    start: float


def run_worker(server: Server, name: str, messages: int, prefix: str | None = PREFIX) -> Worked:
    """Let the README's worker handle some messages. Then publish as many, so that the queue keeps its size."""
    worker = rqfast.Worker(server.url, queue=name)
    handled: list[tuple[str, int, float]] = []

    @worker.subscriber(prefix=prefix, max_attempts=5, dead_letter=True)
    async def ship(order: dict[str, Any], ctx: rqfast.Context) -> None:
        handled.append((ctx.group, order["number"], time.perf_counter()))
        if len(handled) == messages:
            worker.stop()

    start = time.perf_counter()
    assert worker.run().acked == len(handled)
    last: dict[str, int] = {}
    for group, number, _ in handled:
        assert number > last.get(group, -1), "a message was doubled or out of order"
        assert not group.startswith(LIMITED), "a limit was exceeded"
        last[group] = number
    with rqfast.connect(server.url, queue=name) as queue:
        queue.publish_many((group, order()) for group, _, _ in handled)
    first, end = handled[0][2], handled[messages - 1][2]
    return Worked((messages - 1) / (end - first), (first - start) * MS)


def test_worker(server: Server, report: Report, sizes: Sizes, rounds: int) -> None:
    """The worker without a prefix has its own queue, so that it does not pay for the index of the prefix."""
    few, *many = sizes.groups
    sides = [(few, PREFIX), *((groups, prefix) for groups in many for prefix in (PREFIX, None))]
    worked: dict[tuple[int, str | None], list[Worked]] = {side: [] for side in sides}
    pairs = [Pair((n, PREFIX), other, lambda one: one.rate) for n in many for other in ((few, PREFIX), (n, None))]
    # A round is short. A disk varies by a third from one to the next, and a node's snapshot can take longer than one.
    rounds *= 4 if server.nodes else 8

    def run() -> None:
        with ExitStack() as stack:
            names = {}
            for groups, prefix in sides:
                # The queues end with the server. Dropping them would take long.
                names[groups, prefix] = f"q{len(names)}"
                queue = stack.enter_context(rqfast.connect(server.url, queue=names[groups, prefix]))
                publish(queue, groups, each=sizes.handled // groups + 1)
            server.snapshot()
            for side in schedule.turns(rounds, worked, pairs):
                worked[side].append(run_worker(server, names[side], sizes.handled, side[1]))

    run()
    rates = {side: [one.rate for one in results] for side, results in worked.items()}
    for groups in many:
        what = f"the README's worker, {groups:,} groups"
        for against, other in ((f"{few:,} groups", rates[few, PREFIX]), ("without a prefix", rates[groups, None])):
            report.add(Row(GROUP, server.name, what, against, "/s", rates[groups, PREFIX], other, 0.8))
        what = f"its first start, which creates the index, {groups:,} groups"
        report.add(Row(GROUP, server.name, what, "", "ms", [worked[groups, PREFIX][0].start], [], None))


def delayed(queue: Queue, groups: int) -> None:
    publish(queue, groups, delay=DAY)


def retrying(queue: Queue, groups: int) -> None:
    publish(queue, groups)
    while leases := queue.claim_many(limit=1000):
        assert not queue.nack_many(leases, DAY)
    queue.limit(PREFIX, running=2)
    publish(queue, 1, f"{PREFIX}ready-")


def claim_ack_publish(queue: Queue) -> float:
    start = time.perf_counter()
    lease = queue.claim(prefix=PREFIX)
    assert lease is not None
    queue.ack(lease)
    queue.publish(lease.group_id, order())
    return time.perf_counter() - start


def empty_claim(queue: Queue) -> float:
    start = time.perf_counter()
    assert queue.claim(prefix=PREFIX) is None
    return time.perf_counter() - start


def claim(queue: Queue) -> float:
    start = time.perf_counter()
    lease = queue.claim()
    seconds = time.perf_counter() - start
    assert lease is not None
    queue.ack(lease, publish=[(lease.group_id, order())])
    return seconds


# The text of the row, how to fill the queue, and a call that returns its time.
CALLS: dict[str, tuple[str, Callable[[Queue, int], object], Callable[[Queue], float]]] = {
    "ready": ("claim with a prefix, ack and publish", publish, claim_ack_publish),
    "delayed": ("empty claim with a prefix", delayed, empty_claim),
    "retrying": ("claim under a limit", retrying, claim),
}


@pytest.mark.parametrize("state", CALLS)
def test_ten_times_the_groups(server: Server, report: Report, sizes: Sizes, state: str) -> None:
    what, fill, call = CALLS[state]
    many = sizes.groups[1]
    few = many // 10
    with new_queue(server) as (_, small), new_queue(server) as (_, large):
        fill(small, few)
        fill(large, many)
        theirs, ours = in_turn(sizes.claims, lambda: call(small), lambda: call(large))
    what = f"{what}, {many:,} {state} groups"
    add_claims(report, GROUP, server.name, what, f"{few:,} groups", ours, theirs)


def behind_a_full_limit(server: Server, sizes: Sizes, backlog: int) -> tuple[float, float, float]:
    """Return the milliseconds of publishing a backlog and of the first claim behind it, and then a worker's rate."""
    with new_queue(server) as (name, queue):
        queue.limit(LIMITED, running=2)
        publish(queue, 2, f"{LIMITED}running-")
        assert len(queue.claim_many(visibility=DAY, limit=2)) == 2

        publishing = publish(queue, backlog, LIMITED)
        publish(queue, sizes.groups[0], each=sizes.handled // sizes.groups[0] + 1)

        start = time.perf_counter()
        lease = queue.claim()
        claiming = time.perf_counter() - start
        assert lease is not None and not lease.group_id.startswith(LIMITED)
        queue.ack(lease)
        return publishing * MS, claiming * MS, run_worker(server, name, sizes.handled).rate


def test_full_limit(server: Server, report: Report, sizes: Sizes, rounds: int) -> None:
    backlog = sizes.groups[1]
    behind: list[tuple[float, float, float]] = []
    without: list[float] = []

    def ratios() -> tuple[Ratio, Ratio]:
        publishing, claiming, rates = map(list, zip(*behind, strict=True))
        return Ratio(claiming, publishing), Ratio(rates, without)

    for _ in schedule.rounds(min(rounds, MAX_BACKLOGS), ratios):
        without.append(behind_a_full_limit(server, sizes, 0)[2])
        behind.append(behind_a_full_limit(server, sizes, backlog))
    times, rates = ratios()
    what = f"first claim behind {backlog:,} groups of a full limit"
    report.add(Row(GROUP, server.name, what, "publishing them", "ms", *times, 1, at_most=True))
    what = "the README's worker for other customers after that"
    report.add(Row(GROUP, server.name, what, "without this backlog", "/s", *rates, 0.7))
