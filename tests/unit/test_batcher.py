"""Which operations share a batch: order within a group, limits, deadlines."""

from typing import Any

import pytest

from rqfast import Lease
from rqfast._core import (
    ACK,
    NACK,
    AdminOperation,
    Batcher,
    Claim,
    ClaimOptions,
    Operation,
    Publish,
    Settlement,
    make_publish,
    share_deadline,
    unclaim,
)


class Slot:
    """The minimum that the core needs of a future."""

    def __init__(self) -> None:
        self.outcome: Any = None

    def done(self) -> bool:
        return self.outcome is not None

    def set_result(self, value: Any) -> None:
        self.outcome = value

    def set_exception(self, error: Exception) -> None:
        self.outcome = error


def publish(group: str, event: Any = 1, *, deadline: float = 1e9, **options: Any) -> Publish:
    call = make_publish(group, event, **options)
    call.future = Slot()
    share_deadline(call, deadline)
    return call


def settle(group: str, seq: int, op: int = ACK, deadline: float = 1e9) -> Settlement:
    call = Settlement(Lease(seq, group, None, "~w:1"), op)
    call.future = Slot()
    share_deadline(call, deadline)
    return call


def test_a_large_call_that_waits_is_not_overtaken_by_a_small_one_of_its_group() -> None:
    batcher = Batcher(100, 1000)
    ids = [publish("c", dedup_id="1"), publish("g", dedup_id="2")]
    # `ahead` and `large` wait for their priorities. Then `large` does not fit, and `small` must stay behind it.
    ahead, large, small = publish("c", "x" * 500, priority=1), publish("g", "x" * 600, priority=1), publish("g")
    filler = publish("d", "x" * 970)
    for call in (*ids, ahead, large, filler, small):
        batcher.add(call)
    assert list(iter(lambda: taken(batcher), None)) == [ids, [ahead], [large], [filler], [small]]


def test_a_lease_given_back_does_not_keep_calls_behind_it_from_expiring() -> None:
    batcher = Batcher(100, 1000)
    back, ack, later = unclaim(Lease(1, "g", None, "~w:1")), settle("h", 2, deadline=5.0), settle("i", 3)
    for call in (back, ack, later):
        batcher.add(call)
    assert batcher.expire(6.0) == [ack]
    batch = batcher.next_batch()
    assert batch is not None
    assert batch.calls() == [later, back]


def test_the_calls_of_a_group_follow_those_in_flight() -> None:
    batcher = Batcher(100, 1000, overlaps=True)
    first, second, ack = publish("g"), publish("g"), settle("g", 7)
    batcher.add(first)
    assert taken(batcher) == [first]
    batcher.add(second)
    batcher.add(ack)
    # The ack was made after the publish. In the same batch it would run first.
    assert [taken(batcher), taken(batcher), taken(batcher)] == [[second], [ack], None]


def test_acks_and_claims_pass_the_messages_of_other_groups() -> None:
    batcher = Batcher(4, 1000, overlaps=True)
    backlog, ack, own_ack, asked = [publish("g", "x" * 20) for _ in range(10)], settle("h", 1), settle("g", 2), claim()
    for call in backlog:
        batcher.add(call)
    assert taken(batcher) == backlog[:4]
    for call in (own_ack, ack, asked):
        batcher.add(call)
    assert list(iter(lambda: taken(batcher), None)) == [[ack, *backlog[4:6], asked], backlog[6:], [own_ack]]


def test_one_settlement_of_a_lease_in_a_batch() -> None:
    batcher = Batcher(100, 1000)
    first, second = settle("g", 1), settle("g", 1, NACK)
    batcher.add(first)
    batcher.add(second)
    batch = batcher.next_batch()
    assert batch is not None
    assert batch.calls() == [first]


def test_a_call_larger_than_the_bound_goes_alone() -> None:
    batcher = Batcher(100, 1000)
    small, huge, after = publish("a"), publish("b", "x" * 5000), publish("c")
    for call in (small, huge, after):
        batcher.add(call)
    batches = []
    while (batch := batcher.next_batch()) is not None:
        batches.append(batch.calls())
        batcher.finish(batch)
    assert batches == [[small], [huge], [after]]


# -- admin operations ------------------------------------------------------------------------------


def operate(operation: str = "purge_queue", deadline: float = 1e9) -> AdminOperation:
    call = AdminOperation(operation, int)
    call.future = Slot()
    share_deadline(call, deadline)
    return call


def claim(deadline: float = 1e9) -> Claim:
    call = Claim("w", 60.0, ClaimOptions(), 1, False)
    call.future = Slot()
    share_deadline(call, deadline)
    return call


def taken(batcher: Batcher) -> list[Operation] | None:
    batch = batcher.next_batch()
    return None if batch is None else batch.calls()


@pytest.mark.parametrize("is_of_worker", [False, True])
def test_an_operating_call_waits_for_all_before_it_and_holds_all_after_it(is_of_worker: bool) -> None:
    batcher = Batcher(2, 1000, overlaps=True)
    first, ack, asked = publish("a"), settle("b", 1), claim()
    asked.may_overtake = is_of_worker
    barrier = operate()
    later, claimed = publish("c"), claim()
    for call in (first, ack, asked, barrier, later, claimed):
        batcher.add(call)
    assert batcher.waiting() == 6
    sent, settled = batcher.next_batch(), batcher.next_batch()
    # The claim must see the earlier message, and a second try would come after the purge.
    assert sent.calls() == [ack, first] and settled.calls() == [asked]
    for batch in (sent, settled):
        assert batcher.next_batch() is None
        batcher.finish(batch)
    alone = batcher.next_batch()
    assert alone is not None and alone.calls() == [barrier] and not alone.claims_only
    assert batcher.next_batch() is None
    barrier.resolve(3)
    batcher.finish(alone)
    assert taken(batcher) == [later, claimed]


def test_operating_calls_keep_their_order() -> None:
    batcher = Batcher(100, 1000, overlaps=True)
    calls = [operate("pause_queue"), publish("a"), operate("resume_queue"), operate("purge_queue"), publish("a")]
    for call in calls:
        batcher.add(call)
    order: list[Operation] = []
    while batcher.waiting():
        for batch in list(iter(batcher.next_batch, None)):
            order += batch.calls()
            for call in batch.calls():
                call.resolve(0)
            batcher.finish(batch)
    assert order == calls


def test_an_operating_call_that_was_not_applied_comes_first_again() -> None:
    batcher = Batcher(100, 1000)
    barrier, later = operate(), publish("a")
    batcher.add(barrier)
    batcher.add(later)
    batch = batcher.next_batch()
    assert batch is not None
    batcher.put_back(batch)
    assert taken(batcher) == [barrier]


def test_an_operating_call_that_nobody_waits_for_holds_nobody() -> None:
    batcher = Batcher(100, 1000)
    gone, later = operate(), publish("a")
    gone.resolve(1)
    batcher.add(gone)
    batcher.add(later)
    assert taken(batcher) == [later]
    assert batcher.waiting() == 0


def test_held_calls_expire_and_let_the_others_go() -> None:
    batcher = Batcher(100, 1000)
    barrier, early, later = operate(deadline=5.0), publish("a", deadline=4.0), publish("b")
    for call in (barrier, early, later):
        batcher.add(call)
    assert batcher.expire(4.5) == [early]
    assert batcher.expire(5.5) == [barrier]
    assert taken(batcher) == [later]


def test_all_that_is_held_is_drained() -> None:
    batcher = Batcher(100, 1000)
    calls = [publish("a"), operate(), publish("a"), claim()]
    for call in calls:
        batcher.add(call)
    assert batcher.drain() == calls
    assert batcher.waiting() == 0
    batcher.add(later := publish("b"))
    assert taken(batcher) == [later]
