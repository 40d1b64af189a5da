"""Runs in the core: which leases belong to a run, and which settlements share a batch."""

from __future__ import annotations

import copy
import pickle
from typing import Any

import pytest

from rqfast import Lease
from rqfast._core import (
    ACK,
    DEAD,
    DEFER,
    EXTEND,
    MAX_RUNS,
    NACK,
    PARK,
    Batcher,
    Claim,
    ClaimOptions,
    ResultList,
    ResultSlot,
    Settlement,
    one_per_run,
    share_deadline,
)

RUN = "~w:lane.7.0+42"


def leases(*tokens: str) -> list[Lease[None]]:
    return [Lease(seq, "g", None, token) for seq, token in enumerate(tokens)]


def settle(seq: int, op: int, token: str = RUN) -> Settlement:
    call = Settlement(Lease(seq, "g", None, token), op)
    call.future = ResultSlot()
    share_deadline(call, 1e9)
    return call


def batches(*calls: Any) -> list[int]:
    """Return the number of operations in each batch."""
    batcher = Batcher(100, 10_000)
    for call in calls:
        batcher.add(call)
    found = []
    while (batch := batcher.next_batch()) is not None:
        found.append(len(batch))
        batcher.finish(batch)
    return found


def test_of_each_run_the_first() -> None:
    given = leases(RUN, "~w:lane.8.0", RUN, "~w:lane.8.0", "~w:lane.8.1+44", RUN)
    assert [lease.seq for lease in one_per_run(given)] == [0, 1, 3, 4]
    assert [lease.seq for lease in one_per_run(pickle.loads(pickle.dumps(given)))] == [0, 1, 3, 4]
    assert [lease.seq for lease in one_per_run(copy.copy(given))] == [0, 1, 3, 4]


@pytest.mark.parametrize(
    "token", ["", "+", "~a+5:lane.1.0", "~w:lane.1.0+", "~w:lane.1.0+4a", "~w:lane.1.0+٤", "+" + "9" * 30]
)
def test_what_is_no_token_of_a_run(token: str) -> None:
    assert len(one_per_run(leases(token, token))) == 2


@pytest.mark.parametrize("op", [EXTEND, DEAD])
def test_extensions_and_deaths_in_a_run_go_together(op: int) -> None:
    assert batches(*(settle(seq, op) for seq in range(5))) == [5]
    # Leases of different runs go one at a time, because only one of them can be current.
    assert batches(settle(0, op, "~w:lane.8.0"), settle(1, op, "~w:lane.9.0")) == [1, 1]
    assert batches(settle(0, op), settle(1, op, "~w:lane.8.0+44")) == [1, 1]
    assert batches(settle(0, EXTEND), settle(1, DEAD)) == [1, 1]


@pytest.mark.parametrize("op", [NACK, PARK, DEFER])
def test_what_is_put_back_goes_together_as_one_call(op: int) -> None:
    """If they are sent one by one, the first also returns the messages behind it, and their leases are lost."""
    assert batches(*(settle(seq, op) for seq in range(3))) == [1, 1, 1]
    calls = [settle(seq, op) for seq in range(3)]
    many = ResultList(ResultSlot(), 3)
    for position, call in enumerate(calls):
        call.report_to(many, position)
    assert batches(*calls) == [3]


def test_each_run_has_a_block_of_its_own() -> None:
    claims = [Claim("w", 30.0, ClaimOptions(run=run), 10, True) for run in (False, True, False, True)]
    for claim in claims:
        claim.future = ResultSlot()
        share_deadline(claim, 1e9)
    batcher = Batcher(100, 10_000)
    for claim in claims:
        batcher.add(claim)
    batch = batcher.next_batch()
    assert batch is not None
    # Claims without a run share one block, which comes first.
    assert batch.calls() == [claims[0], claims[2], claims[1], claims[3]]


def run_claim(seq: int | None = None) -> Claim:
    """Create a claim of a run. With `seq`, it has an `ack=`."""
    claim = Claim("w", 30.0, ClaimOptions(run=True), 10, True)
    claim.future = ResultSlot()
    share_deadline(claim, 1e9)
    if seq is not None:
        ack = Settlement(Lease(seq, f"g{seq}", None, "~w:lane.8.0"), ACK)
        share_deadline(ack, 1e9)
        ack.attach_claim(claim)
    return claim


def test_claims_with_acks_leave_room_for_those_without() -> None:
    batcher = Batcher(10_000, 1 << 20)
    waiting = [run_claim() for _ in range(3 * MAX_RUNS)]
    for claim in waiting:
        batcher.add(claim)
    for number in range(20):
        for seq in range(3 * MAX_RUNS):
            batcher.add(run_claim(number * 1000 + seq))
        batch = batcher.next_batch()
        assert batch is not None and len(batch.calls()) == MAX_RUNS
        waiting = [claim for claim in waiting if claim not in batch.calls()]
        batcher.finish(batch)
    assert waiting == []
