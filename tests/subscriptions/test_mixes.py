"""The rules that hold for any mix of steps, sleeps, runs, prefetch, limits, if_waiting, expiry and failures."""

from __future__ import annotations

import logging
import os
from itertools import pairwise
from math import inf

import pytest

from tests.subscriptions.mixes import GROUPS, LIMITED, Mix
from tests.subscriptions.place import run

# Set RQFAST_MIXES for a longer search.
SEEDS = range(int(os.environ.get("RQFAST_MIXES", "16")))
# Each commit moves the queue's time a little.
MOMENT = 0.01
COUNTED = ("error", "retry", "defer")


def every_message_ends_once_and_for_its_own_reason(mix):
    assert mix.left == []
    for _, job, _ in mix.messages():
        results = [call.result for call in job.calls]
        assert not {"done", "dead"} & set(results[:-1]), job
        assert (job.id in mix.dead) == ("done" not in results), job
        if job.id in mix.dead:
            assert mix.dead[job.id].event == job.number, job
            assert (mix.dead[job.id].reason == "expired") == (not results), job
            if results and results[-1] != "dead":
                assert sum(result in COUNTED for result in results) == mix.options.get("max_attempts"), job


def each_value_has_attempts_of_its_own(mix):
    for job in mix.jobs:
        for n, call in enumerate(job.calls):
            assert call.attempt == 1 + sum(before.result in COUNTED for before in job.calls[:n]), call


def a_group_is_handled_in_order(mix):
    moved = {job.id for job in mix.jobs if job.delay or any(call.result == "defer" for call in job.calls)}
    for group in GROUPS:
        calls = [call for call in mix.calls if call.job.group == group]
        assert all(first.ended < second.began for first, second in pairwise(calls)), group
        ids = [call.job.id for call in calls if call.job.id not in moved]
        assert ids == sorted(ids), group


def concurrency_and_limits_hold(mix):
    limited = [call for call in mix.calls if call.job.group.startswith(LIMITED)]
    for calls, most in ((mix.calls, mix.options["concurrency"]), (limited, mix.limit.get("running", inf))):
        for call in calls:
            assert sum(other.began <= call.began < other.ended for other in calls) <= most, call
    # A run counts once, and a clock that jumps during a commit hides when a message was claimed.
    if "rate" in mix.limit and not mix.options["run"] and not mix.work_seconds:
        count, seconds = mix.limit["rate"]
        for first, last in zip(limited, limited[count:], strict=False):
            assert last.at - first.at > seconds - MOMENT, last


def a_step_that_succeeds_runs_once(mix):
    for job in mix.jobs:
        assert set(job.steps_done.values()) <= {1}, job
        if job.steps and any(call.result == "done" for call in job.calls):
            assert set(job.steps_done) == {"charge", "reserve"}, job


def nothing_happens_before_its_time(mix):
    for first, job, _ in mix.messages():
        assert all(call.at > first.earliest + first.delay - MOMENT for call in job.calls), job
        assert not job.woke_at or job.woke_at > job.appointment - MOMENT, job
        for call, following in pairwise(job.calls):
            delay = {"error": mix.options["backoff"] or 0, "asleep": 0}.get(call.result, 5)
            assert following.at > call.at + delay - MOMENT, following


def nothing_spins(mix):
    for job in mix.jobs:
        failures = [call for call in job.calls if call.result == "error"]
        for call, following in pairwise(failures[9:]):
            assert following.at > call.at + 0.1, following


def no_older_value_follows_a_replacement(mix):
    for n, call in enumerate(mix.calls):
        if call.job.if_waiting == "replace":
            later = [other.job.number for other in mix.calls[n:] if other.job.key == call.job.key]
            assert min(later) == call.job.number, call


def no_message_expires_early(mix):
    """Not before it was due, and not while a message that was skipped for it would still wait."""
    for first, job, skipped in mix.messages():
        if not job.calls:
            for one in (job, *skipped):
                due = max(first.earliest + first.delay, one.earliest + one.delay)
                assert mix.dead[job.id].died_at > due + (one.expires or inf) - MOMENT, one


def no_handler_gets_an_expired_message(mix):
    for first, _, _ in mix.messages():
        call = next((call for call in mix.calls if call.job.id == first.id), None)
        if call is not None:
            publishes = [one for one in mix.jobs[call.job.number :] if one.id == first.id]
            ends = [max(first.latest + first.delay, one.latest + one.delay) + (one.expires or inf) for one in publishes]
            assert call.at < max(ends) + MOMENT, call


RULES = [
    every_message_ends_once_and_for_its_own_reason,
    each_value_has_attempts_of_its_own,
    a_group_is_handled_in_order,
    concurrency_and_limits_hold,
    a_step_that_succeeds_runs_once,
    nothing_happens_before_its_time,
    nothing_spins,
    no_older_value_follows_a_replacement,
    no_message_expires_early,
    no_handler_gets_an_expired_message,
]


@pytest.fixture(autouse=True)
def no_tracebacks(caplog):
    caplog.set_level(logging.CRITICAL, "rqfast.worker")


def check(seeds, rules):
    for seed in seeds:
        mix = Mix(seed)
        print(mix.options, mix.limit)
        run(mix.play())
        for rule in rules:
            rule(mix)


@pytest.mark.parametrize("seed", SEEDS)
def test_the_rules_hold(seed):
    check([seed], RULES)


async def leave_steps_open(*_):
    return None


# What each mutant replaces, and the rule that must notice it.
MUTANTS = {
    "an attempt ends before its steps": (
        "worker.attempt.Attempt._end_steps",
        leave_steps_open,
        a_step_that_succeeds_runs_once,
    ),
    "failures are retried at once": ("worker.failures.default_delay", lambda _: 0.0, nothing_spins),
    "claimed messages do not expire": (
        "dispatch.holding.has_expired",
        lambda _: False,
        no_handler_gets_an_expired_message,
    ),
}


@pytest.mark.parametrize("mutant", MUTANTS)
def test_the_rules_notice_a_fault(mutant, monkeypatch):
    name, replacement, rule = MUTANTS[mutant]
    monkeypatch.setattr(f"rqfast.{name}", replacement)
    with pytest.raises(AssertionError) as failure:
        check(SEEDS, [rule])
    assert failure.traceback[-1].name == rule.__name__
