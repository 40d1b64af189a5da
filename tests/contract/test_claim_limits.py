"""Limits for all workers together: how many groups run at once, and how many claims there are in some time."""

from __future__ import annotations

from datetime import timedelta

import pytest

import rqfast
from rqfast import InvalidMessage, LeaseLost
from tests.support.views import Clock, Lease, Queue, View


def claimed(view: View, most: int = 100, **options: object) -> dict[str, Lease]:
    """Claim messages one by one until there are none. Return the leases by group."""
    found: dict[str, Lease] = {}
    while len(found) < most and (lease := view.claim("w", 60)) is not None:
        found[lease.group_id] = lease
    return found


def fill(view: View, *groups: str) -> None:
    for group in groups:
        view.publish(group, group)


def usage(view: View) -> list[tuple[str, int, int]]:
    return [(limit.prefix, limit.running_now, limit.waiting) for limit in view.limits()]


def test_only_so_many_groups_run_at_once(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.limit("a/", running=2)
    fill(view, "a/1", "a/2", "a/3", "a/4", "b/1")
    leases = claimed(view)
    assert list(leases) == ["a/1", "a/2", "b/1"]
    assert usage(view) == [("a/", 2, 2)]
    view.ack(leases["a/2"])
    assert list(claimed(view)) == ["a/3"]
    view.nack(leases["a/1"], 30)
    assert list(claimed(view)) == ["a/4"]
    clock.advance(31)
    assert claimed(view) == {}


def test_a_batch_takes_other_groups_instead(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.limit("a/", running=3)
    fill(view, *(f"a/{n}" for n in range(300)), "b/1", "b/2")
    found: list[str] = []
    while leases := view.claim_many("w", 60, limit=200):
        found += [lease.group_id for lease in leases]
    assert sorted(found) == ["a/0", "a/1", "a/2", "b/1", "b/2"]


def test_a_waiting_group_goes_on_when_a_lease_ends(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.limit("a/", running=1)
    fill(view, "a/1", "a/2")
    lease = claimed(view)["a/1"]
    clock.advance(61)
    # The message that waits longest is first. The other one is tried again later.
    assert list(claimed(view)) == ["a/2"]
    with pytest.raises(LeaseLost):
        view.extend(lease, 60)
    assert usage(view) == [("a/", 1, 1)]


def test_only_so_many_claims_in_any_period(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.limit("a/", rate=(2, timedelta(seconds=60)))
    fill(view, *(f"a/{n}" for n in range(5)))
    view.ack(claimed(view, 1)["a/0"])
    clock.advance(40)
    assert list(claimed(view)) == ["a/1"]
    clock.advance(21)
    assert list(claimed(view)) == ["a/2"]
    clock.advance(38)
    assert claimed(view) == {}
    [limit] = view.limits()
    assert (limit.rate, limit.claimed_now) == ((2, 60.0), 2)
    clock.advance(2)
    assert list(claimed(view)) == ["a/3"]


def test_all_limits_of_a_group_apply(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.limit("", running=3)
    view.limit("a/", running=2)
    view.limit("a/b/", running=1)
    fill(view, "a/b/1", "a/b/2", "a/1", "a/2", "c", "d")
    leases = claimed(view)
    assert list(leases) == ["a/b/1", "a/1", "c"]
    view.ack(leases["a/1"])
    assert list(claimed(view)) == ["a/2"]
    view.ack(leases["a/b/1"])
    assert list(claimed(view)) == ["a/b/2"]
    view.ack(leases["c"])
    assert list(claimed(view)) == ["d"]


def test_a_limit_can_be_changed_and_removed(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    assert view.limits() == []
    view.limit("a/", 1)
    fill(view, *(f"a/{n}" for n in range(6)))
    assert len(claimed(view)) == 1
    view.limit("a/", 3)
    assert len(claimed(view)) == 2
    view.limit("a/", 2)
    assert claimed(view) == {}
    assert view.limits() == [rqfast.Limit("a/", 2, None, 3, 0, 3)]
    view.limit("a/", None)
    assert view.limits() == []
    assert len(claimed(view)) == 3


def test_a_waiting_group_keeps_its_place_and_its_messages(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.limit("a/", 1)
    fill(view, "a/1", "a/2", "a/3")
    lease = claimed(view)["a/1"]
    fill(view, "a/3", "a/2", "a/1")
    order = ["a/1"]
    for _ in range(5):
        view.ack(lease)
        [lease] = claimed(view).values()
        order.append(lease.group_id)
    assert order == ["a/1", "a/2", "a/3", "a/1", "a/2", "a/3"]
    view.ack(lease)
    assert view.stats().groups == 0


def test_a_paused_or_purged_group_holds_up_no_other(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.limit("a/", 1)
    fill(view, *(f"a/{n}" for n in range(5)))
    lease = claimed(view)["a/0"]
    view.pause("a/1")
    view.purge("a/2")
    view.ack(lease)
    lease = claimed(view)["a/3"]
    view.resume("a/1")
    assert claimed(view) == {}
    view.release("a/3")
    assert list(claimed(view)) == ["a/1"]


def test_a_group_that_is_paused_while_it_runs_gives_its_place_back(q: Queue, clock: Clock) -> None:
    view = q.open(clock=clock)
    view.limit("a/", 1)
    fill(view, "a/1", "a/2")
    lease = claimed(view)["a/1"]
    view.pause("a/1")
    assert claimed(view) == {}
    view.ack(lease)
    assert list(claimed(view)) == ["a/2"]


def test_a_client_that_knows_of_no_waiting_group_finds_the_next_one(q: Queue, clock: Clock) -> None:
    holder, other = q.open(clock=clock), q.open(clock=clock)
    holder.limit("a/", 1)
    fill(holder, "a/1")
    lease = claimed(holder)["a/1"]
    fill(other, "a/2")
    assert claimed(other) == {}
    holder.ack(lease)
    assert list(claimed(holder)) == ["a/2"]


def test_a_limit_is_checked(q: Queue) -> None:
    view = q.open()
    for wrong in ({"running": 0}, {"rate": (0, 60)}, {"rate": (1, 0)}, {"rate": (100_001, 60)}):
        with pytest.raises(InvalidMessage):
            view.limit("a/", **wrong)  # type: ignore[arg-type]
    for strange in ({"running": "5"}, {"rate": 100}, {"rate": (1, 2, 3)}):
        with pytest.raises(TypeError):
            view.limit("a/", **strange)  # type: ignore[arg-type]
    assert view.limits() == []
