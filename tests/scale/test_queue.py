"""A call needs as many steps of SQLite in a large queue as in a small one, whatever its backlog looks like.

`shapes.py` has the backlogs, and `calls.py` the calls. Each call is counted with all its requests.
"""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from rqfast import Database, Message, connect
from rqfast._core import for_prefix
from rqfast.sql import Statements
from rqfast.testing import Clock

from .calls import CALLS, Counted, from_another_queue
from .meter import Meter, Statistics, Work, growth, statistics_of
from .shapes import NEVER, SHAPES, SOON, Queue, mixed

pytestmark = pytest.mark.slow

# Some statements handle a few hundred groups at a time. The small queue has enough for all counted calls.
SMALL, LARGE = 2500, 6000
STATEMENTS = Statements(None)
NAMES = {text: name for name, text in (STATEMENTS.operate | STATEMENTS.queue).items()}
# Statements that use the index of a prefix contain its length.
NAMES |= {for_prefix(text, '["a/"]'): name for name, text in STATEMENTS.queue.items()}

# The next statements are known to grow. docs/reference/guarantees.md says when they matter.
# These read all leased and parked messages. They do so only after a lost reply, or after a minute without a write.
READ_LOCKED = {"claim_read", "claim_read_bare", "run_read", "run_read_bare", "other_time"}
MANY_LOCKED = {"running", "just expired", "retrying", "retrying under a limit", "many full limits"}


def name_of(text: str) -> str:
    return NAMES.get(text, text[:200])


class Queues:
    """Builds queues in a folder, and counts the work of calls on them."""

    def __init__(self, folder: Path, patch: pytest.MonkeyPatch) -> None:
        self._folder = folder
        self._meter = Meter(patch)
        self._clock = Clock()
        # Some upkeep runs once a second. With this clock, the same calls do it, however fast the machine is.
        self._monotonic = Clock(time.monotonic())
        patch.setattr(time, "monotonic", self._monotonic)

    def _open(self, path: Path, name: str | None = None) -> Queue:
        return connect(path, queue=name, clock=self._clock, synchronous="OFF", hub=False, dedup_window=NEVER)

    def _build(self, shape: str, size: int) -> Path:
        path = self._folder / f"{shape}-{size}.db"
        if not path.exists():
            self._clock = Clock()
            with self._open(path) as queue:
                SHAPES[shape](queue, size)
                later = [Message(f"b/later/{n}", n, delay=NEVER) for n in range(250)]
                queue.publish_many(later, atomic=True, with_statements=[["CREATE TABLE orders(number)"]])
        return path

    def statistics(self, size: int) -> Statistics:
        """Return what ANALYZE finds in a queue with about `size` groups."""
        path = self._folder / "analyzed.db"
        with self._open(path) as queue:
            mixed(queue, size)
        return statistics_of(path)

    @contextmanager
    def _counted(self, kind: str, name: str) -> Iterator[None]:
        self._clock.advance(2)
        if name in ("poll", "claim"):
            self._monotonic.advance(2)
        with self._meter.call(f"{kind}: {name}"):
            yield

    def work(self, shape: str, size: int, statistics: Statistics) -> Work:
        """Count all calls on a copy of the queue."""
        self._meter.work = {}
        # A backlog becomes due only once, so each kind of call then needs its own copy.
        for kinds in [[kind] for kind in CALLS] if shape.startswith("just") else [list(CALLS)]:
            path = shutil.copyfile(self._build(shape, size), self._folder / "copy.db")
            self._clock = Clock()
            with self._open(path) as queue:
                self._meter.mislead(statistics)
                for kind in kinds:
                    # The first pass may do work that is needed once, such as creating an index.
                    CALLS[kind](queue, partial(self._counted, kind))
                    self._clock.advance(SOON)
                    CALLS[kind](queue, partial(self._counted, kind))
        with self._open(path, "other") as other:
            self._clock.advance(SOON)
            from_another_queue(other, partial(self._counted, "another queue"))
        return self._meter.work

    def work_after(self, fill: Callable[[Queue, int], None], size: int, count: Callable[..., None]) -> Work:
        """Fill a new queue, and return what `count` counts in it."""
        self._meter.work, self._clock = {}, Clock()
        with self._open(self._folder / f"{size}.db") as queue:
            fill(queue, size)
            count(queue, self._meter.call, self._clock)
        return self._meter.work


@pytest.fixture
def queues(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Queues:
    return Queues(tmp_path, monkeypatch)


@pytest.mark.normal_run(
    *(f"{shape}-3" for shape in SHAPES), "ready-0", "paused-1", "line of all groups-0", "delayed-50"
)
@pytest.mark.parametrize("analyzed_at", [0, 1, 3, 50])
@pytest.mark.parametrize("shape", SHAPES)
def test_the_work_of_a_request_does_not_grow_with_the_queue(queues: Queues, shape: str, analyzed_at: int) -> None:
    statistics = queues.statistics(analyzed_at) if analyzed_at else []
    small, large = (queues.work(shape, size, statistics) for size in (SMALL, LARGE))
    known = READ_LOCKED if shape in MANY_LOCKED else set()
    for steps in (*small.values(), *large.values()):
        for name in known:
            del steps[STATEMENTS.queue[name]]
    grown = growth(small, large, LARGE - SMALL, name_of)
    assert not grown, "\n".join(f"{call}: {steps}" for call, steps in grown.items())


def grown(queues: Queues, fill: Callable[[Queue, int], None], count: Callable[..., None]) -> dict[str, str]:
    """Return the calls that need more steps after `fill` with the large size than with the small one."""
    small, large = (queues.work_after(fill, size, count) for size in (SMALL, LARGE))
    return growth(small, large, LARGE - SMALL, name_of)


def test_a_page_of_groups_by_name_does_not_read_the_others(queues: Queues) -> None:
    def pages(queue: Queue, counted: Counted, clock: Clock) -> None:
        with counted("first page"):
            page = queue.groups(order="name")
        with counted("a page further on"):
            assert len(queue.groups(order="name", after="a/old/2000/x")) == len(page) == 100

    assert not grown(queues, SHAPES["ready"], pages)


@pytest.mark.parametrize("shape", ["ready", "delayed"])
def test_a_page_of_a_rare_state_does_not_read_the_other_groups(queues: Queues, shape: str) -> None:
    def pages(queue: Queue, counted: Counted, clock: Clock) -> None:
        queue.publish_many((f"z/{state}", 0) for state in ("running", "failing", "paused"))
        queue.claim(group_id="z/running")
        queue.nack(queue.claim(group_id="z/failing"), 60)
        queue.pause("z/paused")
        for state, count in {"running": 1, "retrying": 1, "failing": 1, "sleeping": 0, "paused": 1}.items():
            for order in ("name", "oldest"):
                with counted(f"{state} by {order}"):
                    assert len(queue.groups(state=state, order=order)) == count

    assert not grown(queues, SHAPES[shape], pages)


@pytest.mark.parametrize("state", ["running", "retrying", "paused"])
def test_a_page_by_name_does_not_read_all_groups_of_its_state(queues: Queues, state: Any) -> None:
    def page(queue: Queue, counted: Counted, clock: Clock) -> None:
        with counted("a page"):
            assert len(queue.groups(state=state, order="name", after="a/old/1000/x")) == 100

    assert not grown(queues, SHAPES[state], page)


def test_an_ack_does_not_read_the_rest_of_its_run(queues: Queues) -> None:
    def acks(queue: Queue, counted: Counted, clock: Clock) -> None:
        run = queue.claim_run(limit=LARGE)
        for place in range(3):
            with counted(f"ack {place}"):
                queue.ack(run[place])
        with counted("extend"):
            queue.extend(run[3], 60)

    assert not grown(queues, SHAPES["one group"], acks)


def test_the_acks_of_a_run_do_not_read_the_messages_that_have_passed_it(queues: Queues) -> None:
    def passed(queue: Queue, size: int) -> None:
        queue.publish_many(("g", n) for n in range(50))

    def acks(size: int, queue: Queue, counted: Counted, clock: Clock) -> None:
        run = queue.claim_run(limit=50)
        queue.publish_many(Message("g", n, rank=-1) for n in range(size))
        queue.ack(run[0])
        with counted("acks"):
            assert not queue.ack_many(run[1:40])

    small, large = (queues.work_after(passed, size, partial(acks, size)) for size in (SMALL, LARGE))
    assert not growth(small, large, LARGE - SMALL, name_of)


def shared_key(queue: Queue, size: int) -> None:
    """Many groups use one key. One group is deep with that key, and another with other keys."""
    queue.publish_many(Message(f"customer/{n}", n, key="profile") for n in range(size))
    queue.publish_many(Message("same keys", n, key="profile") for n in range(size))
    queue.publish_many(Message("other keys", n, key=f"{n}") for n in range(size))


@pytest.mark.parametrize("if_waiting", ["skip", "replace"])
def test_if_waiting_reads_neither_other_groups_nor_its_whole_group(queues: Queues, if_waiting: Any) -> None:
    def publishes(queue: Queue, counted: Counted, clock: Clock) -> None:
        for group in ("customer/0", "new", "same keys", "other keys"):
            for turn in ("first", "second"):
                with counted(f"{turn} to {group}"):
                    queue.publish(group, 0, key="profile", if_waiting=if_waiting)

    assert not grown(queues, shared_key, publishes)


def test_cancel_does_not_read_the_rest_of_a_key_in_each_step(queues: Queues) -> None:
    def cancel(queue: Queue, counted: Counted, clock: Clock) -> None:
        with counted("cancel"):
            assert queue.cancel("profile") >= 2 * SMALL

    small, large = (queues.work_after(shared_key, size, cancel)["cancel"].total() / size for size in (SMALL, 4 * LARGE))
    assert large < 1.1 * small


def test_tenants_that_nobody_serves_do_not_slow_down_other_claims(queues: Queues) -> None:
    def tenants(queue: Queue, size: int) -> None:
        for n in range(size // 25):
            queue.limit(f"tenant-{n}/", running=1)
        queue.publish_many((f"tenant-{n}/{order}", 0) for order in range(3) for n in range(size // 25))
        assert not queue.ack_many(queue.claim_many(limit=size))

    def mails(queue: Queue, counted: Counted, clock: Clock) -> None:
        for only in ({"prefix": "mail/"},) * 3 + ({"group_id": "mail/1"}, {"min_priority": 4}):
            clock.advance(5)
            queue.publish("mail/1", 0, priority=4)
            with counted(f"claim {only}"):
                lease = queue.claim(**only)
            queue.ack(lease)

    assert not grown(queues, tenants, mails)


def test_setting_a_limit_does_not_read_the_others(queues: Queues) -> None:
    def change(queue: Queue, counted: Counted, clock: Clock) -> None:
        with counted("set"):
            queue.limit("b/new/0000/", running=1)
        with counted("remove"):
            queue.limit("b/new/0000/", None)

    assert not grown(queues, SHAPES["many limits"], change)


def test_opening_does_not_read_the_lanes_of_all_recent_clients(queues: Queues) -> None:
    def clients(queue: Queue, size: int) -> None:
        numbers = f"WITH RECURSIVE c(n) AS (SELECT 1 UNION ALL SELECT n+1 FROM c WHERE n<{size})"
        # No random name comes after these, so each opening reads the same number of rows.
        Database(queue).execute(f"INSERT INTO rqfast_5_lane(lane,n,at) {numbers} SELECT 'z'||n,0,2e9 FROM c")

    def opening(queue: Queue, counted: Counted, clock: Clock) -> None:
        inside: Any = queue
        with counted("open"):
            connect(inside._dispatcher._database.path, clock=clock, hub=False).close()

    assert not grown(queues, clients, opening)


@pytest.mark.parametrize("shape", ["ready", "many limits", "full running limit", "line of all groups"])
def test_stats_does_not_test_each_ready_group(queues: Queues, shape: str) -> None:
    """A scan of an index takes about 6 steps for each row. The test of a group takes ten times as many."""

    def stats(queue: Queue, counted: Counted, clock: Clock) -> None:
        with counted("stats"):
            assert queue.stats().groups >= SMALL - 1

    small, large = (queues.work_after(SHAPES[shape], size, stats)["stats"].total() for size in (SMALL, LARGE))
    assert large - small < 20 * (LARGE - SMALL)


def test_every_statement_is_counted(queues: Queues) -> None:
    """A new statement needs a call in `calls.py` that runs it."""
    missing = {name for name, text in STATEMENTS.queue.items() if not text.startswith(("CREATE ", "DROP "))}
    # These run when a transport opens, and when it creates an index.
    missing -= {"lane_open", "prefix_guard"}
    for shape in reversed(SHAPES):
        missing -= {name_of(text) for steps in queues.work(shape, SMALL, []).values() for text in steps}
        if not missing:
            break
    assert not missing, sorted(missing)
