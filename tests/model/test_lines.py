"""Workers with different groups share limits: random histories that check order and progress as users see them."""

from __future__ import annotations

import random
import sqlite3
from contextlib import ExitStack, closing
from dataclasses import dataclass, field

import pytest

import rqfast
from rqfast.sql.loader import FILES
from tests.support.selection import RUN_ALL
from tests.support.views import Clock

pytestmark = pytest.mark.slow

KINDS = ("a/x/", "a/y/", "a/z/", "b/x/", "c")
FILTERS = (
    {}, {"min_priority": 2}, {"prefix": "a/"}, {"prefix": "a"}, {"prefix": "a/x/"}, {"prefix": "a/y/"},
    {"prefix": "a/y/", "min_priority": 1}, {"prefix": "b/x/"}, {"group_id": "a/x/0"}, {"group_id": "a/z/1"},
)  # fmt: skip
LIMITS = (
    {"a/": 1}, {"a/": 2}, {"": 1}, {"": 3}, {"a/": 1, "b/": 2}, {"": 2, "a/": 1}, {"": 3, "a/": 2, "a/x/": 1},
    {"": 1, "a/": 2, "a/y/": 1, "b/": 1},
)  # fmt: skip
# How long a place is held for a worker that is gone, and a little more.
HOLD = 2.2


@dataclass
class Worker:
    queue: rqfast.Transport
    wants: dict
    slots: int
    leases: list = field(default_factory=list)
    # The groups that were ready when its last claim found nothing.
    asked: set = field(default_factory=set)


class Fleet:
    """Some workers, each with a transport of its own. No worker may want some of the groups."""

    def __init__(self, seed, path, stack):
        self.choose = choose = random.Random(seed)
        self.clock = Clock()

        def connect():
            return stack.enter_context(rqfast.connect(str(path), clock=self.clock, synchronous="OFF"))

        self.queue = connect()
        self.db = stack.enter_context(closing(sqlite3.connect(path)))
        self.limits = LIMITS[seed % len(LIMITS)]
        for prefix, running in self.limits.items():
            self.queue.limit(prefix, running)
        if choose.random() < 0.5:
            # These make the prefixes large enough for indexes.
            self.queue.publish_many(rqfast.Message(f"a/x/later{n}", 0, delay=1e7) for n in range(200))
            assert self.queue.claim(prefix="a/x/") is None
        self.workers = [Worker(connect(), wants, choose.choice((1, 2, 5))) for wants in choose.sample(FILTERS, 3)]
        self.priority = {f"{kind}{n}": choose.choice((0, 0, 0, 1, 3)) for kind in KINDS for n in range(4)}
        self.depth = dict.fromkeys(self.priority, 0)
        # The number of the claim since which each group waits. A new group goes before the one that was served last.
        self.since = {}
        self.claims = 0

    def running(self):
        return {lease.group_id for worker in self.workers for lease in worker.leases}

    def places(self, group):
        used = {prefix: sum(one.startswith(prefix) for one in self.running()) for prefix in self.limits}
        return min((self.limits[prefix] - used[prefix] for prefix in used if group.startswith(prefix)), default=99)

    def ready_for(self, worker):
        wants = worker.wants
        return {
            group
            for group, depth in self.depth.items()
            if depth
            and group.startswith(wants.get("prefix", ""))
            and group == wants.get("group_id", group)
            and self.priority[group] >= wants.get("min_priority", 0)
        } - self.running()

    def publish(self):
        for group in self.choose.sample(sorted(self.depth), 2):
            self.queue.publish(group, None, priority=self.priority[group])
            if not self.depth[group]:
                self.since[group] = self.claims
            self.depth[group] += 1

    def claim(self, worker, ack=None):
        lease = worker.queue.claim("w", 1e6, ack=ack, **worker.wants)
        worker.asked = set() if lease else self.ready_for(worker)
        if lease is None:
            return False
        group = lease.group_id
        assert group in self.ready_for(worker) and self.places(group) > 0, f"{group} was claimed"
        self.check_order(group, worker)
        self.claims += 1
        self.since[group] = self.claims
        worker.leases.append(lease)
        return True

    def check_order(self, group, taker):
        """The last place of a limit does not go to a group behind one that only another worker wants and waits for."""
        [prefix, *others] = self.limits
        for worker in self.workers:
            # It has asked for its first group. If somebody else has taken one, it must ask again.
            if group in worker.asked:
                worker.asked = set()
            if others or self.places(group) > 1:
                continue
            waiting = [one for one in worker.asked if one.startswith(prefix)]
            if waiting and not set(waiting) & self.ready_for(taker) and self.is_narrow(worker, prefix):
                assert self.place_of(group) <= min(map(self.place_of, waiting)), f"{group} went before {waiting}"

    def is_narrow(self, worker, prefix):
        return len(worker.wants.get("prefix", worker.wants.get("group_id", ""))) > len(prefix)

    def place_of(self, group):
        return -self.priority[group], self.since[group]

    def finish(self, worker, refill=False):
        """Acknowledge a message, mostly together with the next claim."""
        if worker.leases:
            lease = worker.leases.pop(0)
            self.depth[lease.group_id] -= not refill
            if refill:
                self.queue.publish(lease.group_id, None)
            if refill or self.choose.random() < 0.7:
                self.claim(worker, lease)
            else:
                worker.queue.ack(lease)

    def poll(self, workers):
        """Let the workers that have a free slot claim until none gets more."""
        while sum(self.claim(one) for one in workers * 2 if len(one.leases) < one.slots):
            pass

    def settle_down(self):
        """Some workers are away. The others soon use all places, and then wait without writing."""
        workers = self.choose.sample(self.workers, self.choose.choice((1, 2, 3)))
        for worker in self.workers:
            worker.asked = set()
        quiet = 0
        while quiet < 4:
            before = self.claims
            self.poll(workers)
            quiet = quiet + 1 if self.claims == before else 0
            self.clock.advance(HOLD / 3)
        self.poll(workers)
        for worker in workers:
            if len(worker.leases) < worker.slots:
                assert not [group for group in self.ready_for(worker) if self.places(group)], worker.wants
        before = self.db.execute("PRAGMA data_version").fetchall()
        self.poll(workers)
        assert self.db.execute("PRAGMA data_version").fetchall() == before, "a waiting claim has written"

    def run(self):
        for _ in range(150):
            worker, step = self.choose.choice(self.workers), self.choose.random()
            if step < 0.2:
                self.publish()
            elif step < 0.6:
                self.finish(worker)
            elif step < 0.93:
                self.poll([worker])
            else:
                self.settle_down()

    def run_endless_groups(self):
        """All groups have the same priority and never become empty. Each that has a worker is served in every round."""
        self.priority = dict.fromkeys(self.priority, 2)
        while not all(self.depth.values()):
            self.publish()
        wanted = set().union(*map(self.ready_for, self.workers))
        served_in = dict.fromkeys(wanted, 0)
        for turn in range(100):
            self.poll(self.workers)
            served_in |= dict.fromkeys(self.running(), turn)
            for worker in [one for one in self.workers if one.leases]:
                self.finish(worker, refill=True)
            self.clock.advance(HOLD / 3)
            assert turn - min(served_in.values()) <= 3 * len(wanted), served_in


def run_fleet(seed, folder, history):
    with ExitStack() as stack:
        history(Fleet(seed, folder / f"{seed}-{history.__name__}.db", stack))


@pytest.mark.parametrize("seed", range(64 if RUN_ALL else 24))
def test_places_go_in_order_and_none_stays_empty(seed, tmp_path):
    run_fleet(seed, tmp_path, Fleet.run)


@pytest.mark.parametrize("seed", range(48 if RUN_ALL else 16))
def test_a_group_that_a_worker_asks_for_is_served_within_three_rounds(seed, tmp_path):
    run_fleet(seed, tmp_path, Fleet.run_endless_groups)


# Mistakes in the SQL as it is sent: the statement, old text, new text.
MUTANTS = {
    "a place is held forever": ("ask_end", "+2.0", "+9e9"),
    "the line ignores priorities": ("opening_do", "priority DESC,", ""),
    "a worker for all groups is passed forever": ("leaving_do", "NEW.asked", "NULL"),
}


@pytest.mark.parametrize("name", MUTANTS)
def test_the_histories_find_a_mutant(name, tmp_path, monkeypatch):
    statement, old, new = MUTANTS[name]
    texts = FILES.templates("queue/")
    assert old in texts[statement], "the SQL has changed: this mutant is none"
    monkeypatch.setitem(texts, statement, texts[statement].replace(old, new))
    with pytest.raises(AssertionError):  # noqa: PT012
        for seed in range(40):
            run_fleet(seed, tmp_path, Fleet.run)
            run_fleet(seed, tmp_path, Fleet.run_endless_groups)
