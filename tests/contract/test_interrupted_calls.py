"""An operating call that is interrupted after any of its steps leaves a queue that works, and a repetition finishes it.

A trigger refuses the request of the next step. For the database, that is the same as a process that dies there.
"""

from __future__ import annotations

import itertools
from collections import Counter
from collections.abc import Callable
from typing import NamedTuple

import pytest

from rqfast import Message, RqfastError
from rqfast.sql import Statements
from tests.contract.operating import ALWAYS, ending_after
from tests.support.command import call

# Three steps.
COUNT = 4500
LIMITED = "customer/"


def command(q, *words):
    return call(*words, "--url", q.url, "--queue", q.queue)


def drain(view, **only):
    """Handle all that can be claimed, in order. Return the events."""
    last, events = {}, []
    while leases := view.claim_many(limit=1000, **only):
        for lease in leases:
            assert lease.seq > last.get(lease.group_id, 0)
            last[lease.group_id] = lease.seq
        events += [lease.event for lease in leases]
        assert not view.ack_many(leases)
    return events


def backlog(view):
    view.publish_many(Message(f"g{n % 900}", n, key="k", dedup_id=f"{n}") for n in range(COUNT))


def one_group(view):
    view.keep_history(600)
    view.publish_many(("g", n) for n in range(COUNT))


def dead(view, groups=900):
    view.publish_many((f"g{n % groups}", n) for n in range(COUNT))
    while leases := view.claim_run(limit=COUNT) if groups == 1 else view.claim_many(limit=1000):
        assert not view.dead_letter_many(leases, "no address")


def handled(view):
    view.keep_history(600)
    backlog(view)
    drain(view)


def line(view):
    view.limit(LIMITED, running=2)
    view.publish_many((f"{LIMITED}{n}", n) for n in range(COUNT))
    running = view.claim_many(limit=2)
    assert view.claim() is None
    assert not view.nack_many(running)


class Case(NamedTuple):
    fill: Callable
    run: Callable
    # How many messages are left to handle when the call is done.
    left: int


CASES = {
    "purge_queue": Case(backlog, lambda view: view.purge(everything=True), 0),
    "purge": Case(one_group, lambda view: view.purge("g"), 0),
    "purge_history": Case(one_group, lambda view: view.purge("g", history=True), 0),
    "cancel": Case(backlog, lambda view: view.cancel("k"), 0),
    "redrive": Case(dead, lambda view: view.redrive(), COUNT),
    "redrive_group": Case(lambda view: dead(view, 1), lambda view: view.redrive("g0"), COUNT),
    "redrive_seqs": Case(dead, lambda view: view.redrive(seqs=range(1, COUNT + 1)), COUNT),
    "replay": Case(handled, lambda view: view.replay(**ALWAYS), COUNT),
    "drop": Case(dead, lambda view: view.drop_dead_letters(range(1, COUNT + 1)), 0),
    "end_limit": Case(line, lambda view: view.limit(LIMITED, None), COUNT),
}
SINGLE_STEP = {
    "pause", "resume", "pause_queue", "resume_queue", "release", "delete", "dead_letter", "keep_history", "end_history",
    "limit", "limit_rate", "schedule", "unschedule", "pause_schedule", "resume_schedule", "correct_day", "run_timers",
    "forget_import", "prune", "release_held",
}  # fmt: skip


def test_each_call_with_steps_has_a_case():
    assert Statements(None).operations.keys() - SINGLE_STEP == CASES.keys()


def interrupt(q, clock, name, steps):
    view = q.open(clock=clock)
    CASES[name].fill(view)
    with ending_after(q, steps), pytest.raises(RqfastError, match="interrupted"):
        CASES[name].run(view)
    view.close()
    return q.open(clock=clock)


each_interruption = pytest.mark.parametrize(("name", "steps"), list(itertools.product(CASES, (1, 2))))


@pytest.mark.slow
@each_interruption
def test_the_queue_works_after_an_interruption(q, clock, name, steps):
    view = interrupt(q, clock, name, steps)
    assert command(q, "verify").ok
    stats = view.stats()
    assert stats.ready == stats.groups
    if stats.groups == 1:
        events = [lease.event for lease in view.claim_run(limit=COUNT)]
        assert events == sorted(events)
    else:
        events = drain(view)
    assert len(set(events)) == len(events) == stats.messages
    assert command(q, "verify").ok


@pytest.mark.slow
@each_interruption
def test_a_repetition_finishes_the_job(q, clock, name, steps):
    view = interrupt(q, clock, name, steps)
    CASES[name].run(view)
    stats = view.stats()
    assert (stats.messages, stats.ready, stats.dead, view.limits()) == (CASES[name].left, stats.groups, 0, [])
    assert bool(view.history()) == (name == "purge")
    assert q.sql(f"SELECT count(*) FROM {q.table('limits')}") == [(0,)]
    assert command(q, "verify").ok


def test_a_claim_of_the_last_group_finds_it_after_an_interrupted_removal(q, clock):
    view = interrupt(q, clock, "end_limit", 1)
    assert view.claim(group_id=f"{LIMITED}{COUNT - 1}", wait=30) is not None


@pytest.mark.slow
def test_a_limit_that_is_set_again_after_an_interrupted_removal_holds_and_moves(q, clock):
    view = interrupt(q, clock, "end_limit", 1)
    view.limit(LIMITED, running=500)
    handled = Counter()
    while leases := view.claim_many(limit=1000):
        assert len(leases) <= 500
        handled.update(lease.event for lease in leases)
        view.ack_many(leases)
    assert handled == Counter(range(COUNT))


def test_the_command_finishes_an_interrupted_removal(q):
    line(q.open())
    with ending_after(q, 1):
        assert command(q, "limits", "remove", LIMITED).status
    assert command(q, "limits", "remove", LIMITED).ok.lines == [f"Removed the limit of {LIMITED}*."]
    assert q.sql(f"SELECT count(*) FROM {q.table('groups')} WHERE waits_for IS NOT NULL") == [(0,)]
    assert "has no limit" in command(q, "limits", "remove", LIMITED).err


@pytest.mark.slow
@pytest.mark.parametrize(("words", "left"), [(["redrive"], COUNT), (["drop", "--yes"], 0)])
def test_a_command_with_an_example_can_be_repeated(q, words, left):
    view = q.open()
    dead(view)
    with ending_after(q, 1):
        assert command(q, "dead", *words, "--like", "1").status
    assert 0 < view.stats().dead < COUNT
    assert command(q, "dead", *words, "--like", "1").ok.lines
    assert view.stats().dead == 0
    assert len(drain(view)) == left
