"""Operations of a group or a dedup id take effect once and in order, whatever the input, and none waits forever."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from rqfast import Lease
from rqfast._core import (
    ACK,
    NACK,
    AdminOperation,
    Batch,
    Batcher,
    Claim,
    ClaimOptions,
    Operation,
    Publish,
    Settlement,
    Transaction,
    make_publish,
    share_deadline,
)
from rqfast.errors import TransactionRefused

GROUPS, DEDUP_IDS = "abc", "12"
LIMIT = 500

groups = st.sampled_from(GROUPS)
dedup_ids = st.sampled_from([None, None, None, *DEDUP_IDS])
additions = st.one_of(
    st.tuples(st.just("publish"), groups, dedup_ids),
    st.tuples(st.just("publish"), groups, dedup_ids),
    st.tuples(st.just("settle"), groups, st.sampled_from([ACK, ACK, NACK])),
    st.tuples(st.just("claim")),
    st.tuples(st.just("operate")),
    st.tuples(
        st.just("bundle"),
        st.lists(groups, max_size=2, unique=True),
        st.lists(st.tuples(groups, dedup_ids), max_size=3),
        st.booleans(),
    ),
)
steps = st.lists(
    st.one_of(additions, additions, st.tuples(st.just("take")), st.tuples(st.sampled_from(["end", "refuse"]))),
    max_size=60,
)


class Run:
    """A batcher, its input, and the operations that took effect."""

    def __init__(self, window: int, max_rows: int) -> None:
        self.batcher = Batcher(max_rows, 1 << 20, overlaps=window > 1)
        self.window = window
        self.flight: list[Batch] = []
        # By the id() of an operation: when it was made, and for which groups and dedup ids (None: for all).
        self.made: dict[int, tuple[int, set[str] | None]] = {}
        self.calls: list[Operation] = []
        self.done: list[Operation] = []
        self.seqs = 0

    def add(self, kind: str, *how: Any) -> None:
        call: Operation
        if kind == "publish":
            call = self._publish(*how)
        elif kind == "settle":
            call = self._settle(*how)
        elif kind == "operate":
            call = self._note(AdminOperation("pause_queue", int), None)
        elif kind == "claim":
            call = Claim("w", 30.0, ClaimOptions(), 1, False)
            share_deadline(call, 1e9)
        else:
            acks = [self._settle(group, ACK) for group in how[0]]
            publishes = [self._publish(*one) for one in how[1]]
            if not acks and not publishes:
                return
            call = Transaction(acks, publishes, [("own", ["SELECT 1"])] if how[2] else [])
            share_deadline(call, 1e9)
        self.batcher.add(call)

    def _publish(self, group: str, dedup_id: str | None) -> Publish:
        call = make_publish(group, 1, dedup_id=dedup_id)
        self._note(call, {group, dedup_id or group})
        return call

    def _settle(self, group: str, op: int) -> Settlement:
        self.seqs += 1
        call = Settlement(Lease(self.seqs, group, None, "~w:1"), op)
        self._note(call, {group})
        return call

    def _note(self, call: Operation, names: set[str] | None) -> Operation:
        share_deadline(call, 1e9)
        self.made[id(call)] = len(self.calls), names
        self.calls.append(call)
        return call

    def take(self) -> None:
        batch = self.batcher.next_batch() if len(self.flight) < self.window else None
        if batch is None:
            return
        calls = batch.calls()
        if any(isinstance(call, AdminOperation) for call in calls):
            assert len(calls) == 1 and not self.flight, "an operating call goes alone"
        if batch.exclusive:
            assert not any(isinstance(call, Claim) for call in calls)
        self.flight.append(batch)

    def end(self) -> None:
        """Apply the first batch."""
        if not self.flight:
            return
        batch = self.flight.pop(0)
        self.done += [call for call in batch.calls() if id(call) in self.made]
        self.batcher.finish(batch)

    def refuse(self, error: Exception) -> None:
        """Roll back the first batch, and those that depend on it."""
        for place in range(len(self.flight)):
            batch = self.flight.pop(0)
            if place or not self.batcher.separate(batch, error):
                self.batcher.put_back(batch)

    def finish(self) -> None:
        for _ in range(LIMIT):
            for _ in range(self.window):
                self.take()
            if not self.flight and not self.batcher.waiting():
                return
            self.end()
        raise AssertionError(f"{self.batcher.waiting()} calls still wait")

    def check(self) -> None:
        assert sorted(map(id, self.done)) == sorted(map(id, self.calls)), "each takes effect once"
        for name in GROUPS + DEDUP_IDS:
            order = [
                made for made, names in (self.made[id(call)] for call in self.done) if names is None or name in names
            ]
            assert order == sorted(order), name


@pytest.mark.slow
@settings(max_examples=300, deadline=None, derandomize=True)
@given(steps, st.sampled_from([1, 3, 8]), st.sampled_from([3, 100]))
def test_each_groups_calls_keep_their_order(plan: list[Any], window: int, max_rows: int) -> None:
    run = Run(window, max_rows)
    for kind, *how in plan:
        if kind == "take":
            run.take()
        elif kind == "refuse":
            run.refuse(TransactionRefused())
        elif kind == "end":
            run.end()
        else:
            run.add(kind, *how)
    run.finish()
    run.check()
