"""Limits for all workers together: random histories, checked against a model in a few dictionaries."""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable
from itertools import groupby
from typing import Any

import pytest

import rqfast
from rqfast import Lease, LeaseLost
from rqfast._core import Batcher, Claim, ClaimOptions, ResultSlot
from rqfast.sql.loader import FILES
from tests.support.selection import RUN_ALL
from tests.support.views import Clock

GROUPS = ("a/b/1", "a/b/2", "a/1", "a/2", "a/3", "b/1", "b/2", "c")
PREFIXES = ("", "a/", "a/b/", "b/", "c")
STEPS = 300


class Model:
    """A queue without priorities. It answers each question by looking at all groups."""

    def __init__(self, clock: Clock) -> None:
        self.clock = clock
        self.depth: Counter[str] = Counter()
        self.leases: dict[str, Lease[Any]] = {}
        self.blocked: dict[str, float] = {}
        self.paused: set[str] = set()
        self.limits: dict[str, tuple[int | None, tuple[int, float] | None]] = {}
        # When each claim was made, and how many there were when the limit was last set.
        self.claims: dict[str, list[float]] = {prefix: [] for prefix in PREFIXES}
        self.before: Counter[str] = Counter()

    def running(self, prefix: str) -> int:
        """Count the groups with a live lease."""
        live = (group for group in self.leases if self.blocked.get(group, 0) >= self.clock.now)
        return sum(group.startswith(prefix) for group in live)

    def is_allowed(self, group: str, counts_all: bool) -> bool:
        """Return True if no limit forbids a claim of the group.

        A rate counts the claims since it was set, and may count earlier ones.
        """
        for prefix, (running, rate) in self.limits.items():
            if not group.startswith(prefix):
                continue
            if running is not None and self.running(prefix) >= running:
                return False
            claims = self.claims[prefix][0 if counts_all else self.before[prefix] :]
            if rate is not None and sum(at > self.clock.now - rate[1] for at in claims) >= rate[0]:
                return False
        return True

    def claimable(self, counts_all: bool = True) -> list[str]:
        """Return the groups that a claim must find, or those that it may take."""
        return [
            group
            for group, depth in self.depth.items()
            if depth
            and group not in self.paused
            and self.blocked.get(group, 0) < self.clock.now
            and self.is_allowed(group, counts_all)
        ]

    def claim(self, lease: Lease[Any], visibility: float) -> None:
        """Check and record a claim."""
        group = lease.group_id
        may = self.claimable(counts_all=False)
        assert group in may, f"{group} was claimed, allowed are {may}"
        self.leases[group], self.blocked[group] = lease, self.clock.now + visibility
        for prefix, claims in self.claims.items():
            if group.startswith(prefix):
                claims.append(self.clock.now)

    def limit(self, prefix: str, running: int | None, rate: tuple[int, float] | None) -> None:
        """Set or remove a limit."""
        self.limits[prefix] = running, rate
        self.before[prefix] = len(self.claims[prefix])


class History:
    """Random steps on a queue and its model."""

    def __init__(self, seed: int, has_runs: bool = False) -> None:
        self.has_runs = has_runs
        # The messages behind the head of each run, by its token.
        self.followers: dict[str, list[Lease[Any]]] = {}
        self.choose = random.Random(seed)
        self.clock = Clock()
        self.queue: rqfast.Transport[Any] = rqfast.SqliteTransport(":memory:", clock=self.clock)
        self.model = Model(self.clock)

    def run(self) -> None:
        """Take the steps, then handle all messages that are left."""
        steps: list[Callable[[], None]] = [
            self.publish, self.publish, self.claim, self.claim, self.claim_many, self.settle, self.settle, self.settle,
            self.wait, self.pause, self.limit,
        ]  # fmt: skip
        if self.has_runs:
            steps += [self.publish, self.claim_run, self.claim_runs]
        with self.queue:
            for _ in range(STEPS):
                self.choose.choice(steps)()
            self.finish()

    def publish(self) -> None:
        for group in self.choose.sample(GROUPS, self.choose.choice((1, 1, 5))):
            self.queue.publish(group, None)
            self.model.depth[group] += 1

    def claim(self) -> None:
        visibility = self.choose.choice((5.0, 30.0))
        lease = self.queue.claim("w", visibility)
        assert lease or not self.model.claimable(), f"nothing was claimed, allowed are {self.model.claimable()}"
        if lease is not None:
            self.model.claim(lease, visibility)

    def claim_many(self) -> None:
        for lease in self.queue.claim_many("w", 30.0, limit=self.choose.choice((2, 10))):
            self.model.claim(lease, 30.0)

    def claim_run(self) -> None:
        run = self.queue.claim_run("w", 5.0, limit=3)
        assert run or not self.model.claimable(), f"no run was claimed, allowed are {self.model.claimable()}"
        self._took_runs(run, 5.0)

    def claim_runs(self) -> None:
        """Claim the runs of several groups, as a worker does."""
        inside: Any = self.queue
        claim = Claim("w", 30.0, ClaimOptions(run=True), 9, True, runs=3, depth=3)
        claim.future = ResultSlot()
        batcher = Batcher(100, 10_000)
        batcher.add(claim)
        batch, database = batcher.next_batch(), inside._dispatcher._database
        database.resolve(batch, database.run(batch))
        self._took_runs(claim.future.leases(), 30.0)

    def _took_runs(self, leases: list[Lease[Any]], visibility: float) -> None:
        """Record each run as one claim."""
        for _, (head, *followers) in groupby(leases, key=lambda lease: lease.group_id):
            self.model.claim(head, visibility)
            self.followers[head.token] = followers

    def ack(self, lease: Lease[Any]) -> None:
        """Acknowledge a message, or the whole run that begins with it."""
        run = [lease, *self.followers.pop(lease.token, [])]
        if len(run) == 1:
            self.queue.ack(lease)
        else:
            assert not self.queue.ack_many(run)
        self.model.depth[lease.group_id] -= len(run)

    def settle(self) -> None:
        if not self.model.leases:
            return
        group = self.choose.choice(sorted(self.model.leases))
        lease, now = self.model.leases[group], self.clock.now
        how = self.choose.choice(("ack", "ack", "ack", "nack", "park", "extend", "release"))
        if how == "extend":
            # A lease that has expired may have lost its place.
            is_live = self.model.blocked[group] >= now
            has_limit = any(group.startswith(prefix) for prefix, some in self.model.limits.items() if any(some))
            try:
                self.queue.extend(lease, 30.0)
            except LeaseLost:
                assert not is_live and has_limit
            else:
                assert is_live or not has_limit
                self.model.blocked[group] = now + 30.0
            return
        del self.model.leases[group]
        self.model.blocked[group] = now + 7.0 if how == "park" else 0.0
        if how == "ack":
            self.ack(lease)
        elif how == "release":
            self.queue.release(group)
        else:
            self.queue.nack(lease, 7.0 if how == "park" else 0.0)

    def wait(self) -> None:
        self.clock.advance(self.choose.choice((0.3, 1.7, 6.1, 31.3)))

    def pause(self) -> None:
        if self.model.paused and self.choose.random() < 0.7:
            group = self.model.paused.pop()
            self.queue.resume(group)
        else:
            group = self.choose.choice(GROUPS)
            self.model.paused.add(group)
            self.queue.pause(group)

    def limit(self) -> None:
        prefix = self.choose.choice(PREFIXES)
        running, rate = self.choose.choice(((1, None), (2, None), (None, (2, 10.0)), (3, (4, 20.0)), (None, None)))
        self.queue.limit(prefix, running, rate=rate)
        self.model.limit(prefix, running, rate)

    def finish(self) -> None:
        """Handle all messages. No group may wait forever."""
        for group in self.model.paused:
            self.queue.resume(group)
        self.model.paused.clear()
        for _ in range(20 * sum(self.model.depth.values()) + 100):
            self.clock.advance(5.1)
            self.claim()
            for group, lease in list(self.model.leases.items()):
                if self.model.blocked[group] >= self.clock.now:
                    self.ack(lease)
                    self.model.blocked[group] = 0.0
                    del self.model.leases[group]
        assert not +self.model.depth and self.queue.stats().messages == 0
        assert all(limit.waiting == 0 for limit in self.queue.limits())


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(100 if RUN_ALL else 12))
@pytest.mark.parametrize("has_runs", [False, True])
def test_no_limit_is_exceeded_and_no_group_waits_forever(seed: int, has_runs: bool) -> None:
    History(seed, has_runs).run()


# Mistakes in the SQL as it is sent, with the tables in braces: old text, new text.
MUTANTS = {
    "claims of one request are not counted": ("excluded.prefix)))-1", "excluded.prefix)))"),
    "one claim too many in a period": ("c.number DESC LIMIT 1)+1-", "c.number DESC LIMIT 1)-"),
    "a period is too short": ("c.at>(SELECT t FROM {state})-l.seconds", "c.at>(SELECT t FROM {state})-l.seconds/2"),
    "only one limit of a group applies": ("s.size<=length(", "s.size=1 AND length("),
    "groups that are retried later take a place": (
        "{g_running} WHERE lease_end>=(SELECT t FROM {state})",
        "{g_running} WHERE lease_end>=(SELECT t FROM {state}) UNION ALL "
        "SELECT group_id,parked_until FROM {notes} WHERE parked_until>=(SELECT t FROM {state})",
    ),
    "no group continues when another one ends": ("AND +again>", "AND 0 AND again>"),
    "no group continues when time has passed": ("0.001+min(", "9e9+min("),
    "groups wait for a limit that was removed": (
        "SET waits_for=NULL, ready_at=iif(ready_at=7e15,0,ready_at) WHERE",
        "SET waits_for=NULL WHERE",
    ),
    "an expired lease takes a place again": ("s.size<=length(g.group_id)", "0"),
}


def run_histories() -> None:
    """Run more histories than a normal test, because some mistakes are rare."""
    for seed in range(40):
        History(seed).run()


@pytest.mark.parametrize("name", MUTANTS)
def test_the_model_finds_a_mutant(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    old, new = MUTANTS[name]
    sources = [FILES.templates(source) for source in ("queue/", "operate/", "schema")]
    places = [(texts, statement) for texts in sources for statement in texts if old in texts[statement]]
    assert places, "the SQL has changed: this mutant is none"
    for texts, statement in places:
        monkeypatch.setitem(texts, statement, texts[statement].replace(old, new))
    with pytest.raises((AssertionError, LeaseLost)):
        run_histories()
