"""The rules that hold for any mix of steps, sleeps, runs, prefetch, limits, if_waiting, expiry and failures.

`mix_crash_rules.py` has the rules for mixes with crashes, outages, periodic jobs and changes of speed.
"""

from __future__ import annotations

import asyncio
import logging
import os
import pkgutil
import threading
from datetime import timedelta
from itertools import pairwise
from math import inf

import pytest

from rqfast import Context, Exponential
from tests.subscriptions import mix_crash_rules, mix_process
from tests.subscriptions.crashing import make_suspects
from tests.subscriptions.mix_crashes import CrashMix
from tests.subscriptions.mixes import GROUPS, LIMITED, Mix
from tests.support.place import SECONDS, run, serving, until

# Set RQFAST_MIXES for a longer search.
SEEDS = range(int(os.environ.get("RQFAST_MIXES", "24")))
CRASH_SEEDS = SEEDS[: len(SEEDS) * 3 // 8]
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
        # A batch is split without a delay.
        for call, following in pairwise(failures[9 if "batch" in mix.options else 0 :]):
            assert following.at > call.at + 0.7, following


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


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_the_rules_hold(seed):
    check([seed], RULES)


async def leave_steps_open(*_):
    return None


# What each mutant replaces, and the rule that must notice it.
MUTANTS = {
    "an attempt ends before its steps": (
        "worker.call.attempt.Attempt._end_steps",
        leave_steps_open,
        a_step_that_succeeds_runs_once,
    ),
    "failures are retried at once": ("worker.backoff.DEFAULT_BACKOFF", Exponential(first=0), nothing_spins),
    "claimed messages do not expire": (
        "dispatch.claims.holding.has_expired",
        lambda _: False,
        no_handler_gets_an_expired_message,
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("mutant", MUTANTS)
def test_the_rules_notice_a_fault(mutant, monkeypatch):
    name, replacement, rule = MUTANTS[mutant]
    monkeypatch.setattr(f"rqfast.{name}", replacement)
    with pytest.raises(AssertionError) as failure:
        check(SEEDS, [rule])
    assert failure.traceback[-1].name == rule.__name__


def check_crashes(seeds, rules, folder, mutant=None):
    for seed in seeds:
        (folder / str(seed)).mkdir()
        mix = CrashMix(seed, folder / str(seed), mutant)
        print(mix)
        mix.play()
        for rule in rules:
            rule(mix)


@pytest.mark.slow
@pytest.mark.parametrize("seed", CRASH_SEEDS)
def test_the_rules_hold_through_crashes_and_outages(seed, tmp_path):
    check_crashes([seed], mix_crash_rules.CRASH_RULES, tmp_path)


def test_a_last_chance_follows_a_plain_handler_in_the_same_slot(embedded_place):
    """The mixes only meet this by chance. The suspect waits for the ack before it, so the worker must send that."""
    seen, may_end = [], threading.Event()
    worker = embedded_place.worker()

    @worker.subscriber(concurrency=1, prefetch=4, max_attempts=2, dead_letter=True)
    def handle(name: str, ctx: Context):
        seen.append((name, ctx.attempt))
        may_end.wait(SECONDS)

    async def scenario():
        async with embedded_place.connect() as queue:
            await make_suspects(embedded_place, ["suspect"])
            await queue.pause("suspect")
            await queue.publish("healthy", "healthy")
            async with serving(worker):
                await until(lambda: seen, "the healthy message")
                await queue.resume("suspect")
                attempts = f"SELECT 1 FROM {embedded_place.table('queued')} WHERE attempts=3"
                await until(lambda: embedded_place.sql(attempts), "the claim of the suspect")
                await asyncio.sleep(0.05)  # The worker is probably waiting for the slot after this.
                may_end.set()
                await until(lambda: worker.counts.acked == 2, "the last chance")

    run(scenario())
    assert seen == [("healthy", 1), ("suspect", 3)]


@pytest.mark.slow
def test_runs_that_are_due_during_a_suspect_are_not_claimed_in_a_loop(embedded_place):
    """The mixes only meet this by chance. The subscription of all groups gets runs whose jobs must wait."""
    fences = {}
    worker = embedded_place.worker()

    @worker.every(timedelta(seconds=1), name="job 1")
    @worker.every(timedelta(seconds=1), name="job 2")
    async def job(_: None, ctx: Context):
        if "suspect" in fences:
            fences.setdefault("job", ctx.fence)

    @worker.subscriber(max_attempts=2, dead_letter=True)
    async def handle(name: str, ctx: Context):
        async def are_runs_ready():
            await worker.transport.claim(group_id="another worker's group")  # Any client runs the timers.
            return "job" in fences or len(await worker.transport.groups(prefix="job")) == 2

        fences[name] = ctx.fence
        await until(are_runs_ready, "a run of each job")

    async def scenario():
        await make_suspects(embedded_place, ["suspect"])
        async with serving(worker):
            await until(lambda: "job" in fences, "the job")

    run(scenario())
    assert fences["job"] - fences["suspect"] < 100


# The child processes make these replacements.
CRASH_MUTANTS = {
    "an interrupted last attempt is final": (
        "worker.settle.failures.FailurePolicy.attempts_exhausted",
        mix_process.give_up_after_deliveries,
        mix_crash_rules.a_crash_makes_no_other_message_a_dead_letter,
    ),
    "held messages go back with an attempt": (
        "worker.claim.held.HeldMessages._return",
        mix_process.return_as_failed,
        mix_crash_rules.only_failures_and_crashes_cost_an_attempt,
    ),
    "a step does not wait for the database": (
        "worker.delivery.Delivery.call_queue",
        mix_process.call_once,
        mix_crash_rules.an_outage_fails_no_handler,
    ),
    "a subscription keeps the runs of jobs": (
        "worker.claim.job_routes.JobRoutes.keep_own",
        mix_process.keep_all,
        mix_crash_rules.each_run_reaches_only_its_job,
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("mutant", CRASH_MUTANTS)
def test_the_rules_for_crashes_notice_a_fault(mutant, tmp_path):
    name, replacement, rule = CRASH_MUTANTS[mutant]
    pkgutil.resolve_name(f"rqfast.{name}")
    with pytest.raises(AssertionError) as failure:
        # Even seeds have the default prefetch. The search ends at the first one that breaks the rule.
        check_crashes(range(0, 24, 2), [rule], tmp_path, (name, replacement))
    assert failure.traceback[-1].name == rule.__name__
