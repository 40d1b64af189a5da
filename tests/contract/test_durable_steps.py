"""Finished steps are saved under the lease, survive the process, and disappear with their message."""

from __future__ import annotations

import pytest

from rqfast import InvalidMessage, LeaseLost
from rqfast.arguments.validation import MAX_STEP_RESULT
from tests.support.views import Clock, Lease, Queue, View


def claimed(view: View, worker: str = "w") -> Lease:
    lease = view.claim(worker, 60)
    assert lease is not None
    return lease


def saved(queue: Queue) -> list[tuple[int, str]]:
    return [(seq, name) for seq, name in queue.sql(f"SELECT seq, name FROM {queue.table('steps')} ORDER BY seq, name")]


def test_the_next_holder_finds_the_steps(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.publish("a", 1)
    lease = claimed(view)
    assert view.steps(lease) == {}
    view.save_step(lease, "charge", {"id": "ch_1", "texts": ["\x00", "x'61'"]}, 60)
    clock.advance(1)
    view.save_step(lease, "x'61'", None, 60)
    view.nack(lease)
    steps = view.steps(claimed(view))
    assert {name: step.result for name, step in steps.items()} == {
        "charge": {"id": "ch_1", "texts": ["\x00", "x'61'"]}, "x'61'": None,
    }  # fmt: skip
    assert list(steps) == ["charge", "x'61'"]
    assert [step.done_at for step in steps.values()] == pytest.approx([clock.now - 1, clock.now], abs=0.1)


def test_a_lost_lease_saves_nothing(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.publish("a", 1)
    old = claimed(view, "old")
    clock.advance(61)
    new = claimed(view, "new")
    with pytest.raises(LeaseLost):
        view.save_step(old, "charge", 1)
    assert view.steps(new) == {} and saved(q) == []
    view.save_step(new, "charge", 2)
    assert view.steps(new)["charge"].result == 2


def test_a_step_extends_the_lease_and_can_be_replaced(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.publish("a", 1)
    lease = claimed(view)
    view.save_step(lease, "charge", 1, 100)
    assert lease.expires_at == pytest.approx(clock.now + 100, abs=0.1)
    view.save_step(lease, "charge", 2, 100)
    assert [step.result for step in view.steps(lease).values()] == [2]


def test_steps_disappear_with_their_message(q: Queue) -> None:
    view = q.open()
    seqs = [view.publish(f"g{n}", n) for n in range(6)]
    leases = {lease.seq: lease for lease in view.claim_many("w", 60, 6)}
    for lease in leases.values():
        view.save_step(lease, "charge", lease.event)
    assert saved(q) == [(seq, "charge") for seq in seqs]
    view.ack(leases[seqs[0]])
    for seq in seqs[1:3]:
        view.nack(leases[seq])
    view.delete(seqs[1])
    view.purge("g2")
    view.dead_letter(leases[seqs[3]], "no")
    view.dead_letter(leases[seqs[4]], "no")
    assert saved(q) == [(seq, "charge") for seq in seqs[3:]], "dead letters keep them"
    view.drop_dead_letters([seqs[3]])
    assert saved(q) == [(seq, "charge") for seq in seqs[4:]]
    view.redrive()
    view.nack(leases[seqs[5]])
    again = {lease.seq: lease for lease in view.claim_many("w", 60, 6)}
    assert {seq: view.steps(lease)["charge"].result for seq, lease in again.items()} == {seqs[4]: 4, seqs[5]: 5}
    assert view.ack_many(again.values()) == [] and saved(q) == []


def test_operators_see_the_steps(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    seq = view.publish("a", 1, key="order-7")
    lease = claimed(view)
    view.save_step(lease, "charge", "ch_1")
    steps = view.steps(lease)
    assert [message.steps for message in [*view.peek("a"), *view.find("order-7"), *view.find(seq=seq)]] == [steps] * 3
    view.dead_letter(lease, "no")
    assert [message.steps for message in [*view.dead_letters(), *view.dead_letters("a"), *view.find(seq=seq)]] == [
        steps
    ] * 3


def test_a_step_of_a_run(q: Queue) -> None:
    view = q.open()
    view.publish_many([("a", 1), ("a", 2)])
    run = view.claim_run("w", 60, 2)
    view.save_step(run[1], "charge", 2)
    assert [list(view.steps(lease)) for lease in run] == [[], ["charge"]]
    assert view.ack_many(run) == [] and saved(q) == []


def test_what_cannot_be_saved(embedded_q: Queue) -> None:
    view = embedded_q.open()
    view.publish("a", 1)
    lease = claimed(view)
    with pytest.raises(InvalidMessage, match="'report' must have at most 262,144 bytes, got 262,145; store it else"):
        view.save_step(lease, "report", "x" * (MAX_STEP_RESULT - 1))
    with pytest.raises(TypeError, match="the result of step 'report' must be JSON"):
        view.save_step(lease, "report", {1, 2})
    with pytest.raises(InvalidMessage, match="name must have 1 to 1,024 bytes"):
        view.save_step(lease, "", 1)
    assert view.steps(lease) == {}


def test_a_queue_without_steps_has_no_trigger(embedded_q: Queue) -> None:
    view = embedded_q.open()
    view.publish("a", 1)
    triggers = (
        "SELECT count(*) FROM sqlite_master WHERE type='trigger' AND sql NOT LIKE '%INSTEAD OF%' "
        "AND name NOT GLOB '*_message_*ed' AND name NOT GLOB '*_interrupted'"
    )
    assert embedded_q.sql(triggers) == [(0,)]
    view.save_step(claimed(view), "charge", 1)
    assert embedded_q.sql(triggers) == [(1,)]
