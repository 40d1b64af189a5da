"""The rules that hold for any mix of crashes, outages, periodic jobs and changes of speed."""

from __future__ import annotations

from collections import Counter, defaultdict
from datetime import datetime
from itertools import pairwise
from math import inf

from tests.subscriptions.mix_crashes import LIMITED, SHOP
from tests.subscriptions.mix_process import CRASHED, JOB_SECONDS, JOBS

MAX_UNUSED_CLAIMS = 1000


def by_group(calls):
    groups = defaultdict(list)
    for call in calls:
        groups[call.group].append(call)
    return groups.values()


def crashes_that_held(mix, call):
    """Return the processes that died while they held the message of this call, or a run that may have had it."""

    def has_message(group):
        if "run" in mix.options:
            return group.group_id == call.group and group.head_seq <= call.id
        return group.head_seq == call.id

    return [process for process in mix.processes if any(map(has_message, process.held))]


def only_a_crash_ends_a_worker_early(mix):
    for process in mix.processes:
        has_crashed = any(call.process is process and call.result == "crash" for call in mix.calls)
        assert process.exit_code == (CRASHED if has_crashed else 0), process


def a_burst_leaves_nothing_that_is_ready(mix):
    for process in mix.processes:
        if process.exit_code == 0:
            left = [one for one in process.groups if one.group_id.startswith(SHOP)]
            assert not process.held, (process, process.held)
            assert all(one.state == "paused" or one.limited_by for one in left), (process, left)


def no_message_is_claimed_and_returned_in_a_loop(mix):
    """The fence counts the claims. Between two calls, each group may go back a few times."""
    for call, following in pairwise(sorted(mix.calls, key=lambda call: call.fence)):
        assert following.fence - call.fence < MAX_UNUSED_CLAIMS, (call, following)


def no_message_is_lost(mix):
    assert [group for group in mix.processes[-1].groups if group.group_id not in JOBS] == []
    for seq in mix.plans:
        assert seq in mix.dead or [call.result for call in mix.calls_of[seq]][-1:] == ["done"], mix.calls_of[seq]


def a_crash_makes_no_other_message_a_dead_letter(mix):
    """No message here fails in its last attempt, so only its own crash can end it."""
    for seq, letter in mix.dead.items():
        calls = mix.calls_of[seq]
        assert calls and calls[-1].result == "crash", (letter, calls)
        assert calls[-1].attempt >= mix.options["max_attempts"], (letter, calls)


def a_message_that_always_crashes_becomes_a_dead_letter(mix):
    for seq, plan in mix.plans.items():
        assert plan.get("crashes") != "always" or seq in mix.dead, mix.calls_of[seq]


def the_last_crash_of_a_message_is_alone(mix):
    for calls in mix.calls_of.values():
        for call in [one for one in calls if one.result == "crash"][mix.options["max_attempts"] :]:
            others = [other for other in mix.calls if other.began < call.ended and call.began < other.ended]
            assert others == [call] and call is calls[-1], calls


def an_attempt_never_repeats(mix):
    for calls in mix.calls_of.values():
        for call, following in pairwise(calls):
            assert following.attempt > call.attempt or call.result == "Unavailable", calls


def only_failures_and_crashes_cost_an_attempt(mix):
    """An outage costs none, and neither does a message that goes back unseen."""
    for calls in mix.calls_of.values():
        for call in calls:
            failed = {one.attempt for one in calls if one.began < call.began and one.result == "Failure"}
            crashes = [one for one in crashes_that_held(mix, call) if one.number < call.process.number]
            if "run" in mix.options:
                assert call.attempt <= 1 + len(failed) + len(crashes), calls
            else:
                interrupted = {
                    group.head_attempts for one in crashes for group in one.held if group.head_seq == call.id
                }
                assert failed | interrupted == set(range(1, call.attempt)), (calls, crashes)


def only_a_crash_repeats_a_message_that_was_done(mix):
    for calls in mix.calls_of.values():
        for call, following in pairwise(calls):
            if call.result == "done":
                assert following.process is not call.process and call.process in crashes_that_held(mix, call), calls


def a_crash_repeats_one_message_of_a_group_or_one_run(mix):
    for calls in by_group(mix.calls):
        for process in mix.processes:
            before = {call.id for call in calls if call.process is process}
            after = {call.id for call in calls if call.process.number > process.number}
            assert len(before & after) <= mix.options.get("run", 1), calls


def each_group_keeps_its_order(mix):
    for calls in by_group(mix.calls):
        first_calls = list(dict.fromkeys(call.id for call in calls))
        assert first_calls == sorted(first_calls), calls
        for call, following in pairwise(calls):
            assert call.ended < following.began, calls
            # A crash takes a run back to its first message.
            if "run" not in mix.options or call.process is following.process:
                assert call.id <= following.id, calls
            if following.id > call.id:
                assert call.result == "done" or call.id in mix.dead, calls


def an_outage_fails_no_handler(mix):
    for call in mix.calls:
        # Only this handler makes a call of its own to the queue.
        own = ["Unavailable"] if "resumes" in mix.plans.get(call.id, ()) else []
        assert call.result in ("done", "Failure", "crash", "interrupted", *own), call
    for process in mix.processes:
        if process.counts:
            raised = sum(call.process is process and call.result != "done" for call in mix.calls)
            assert (process.counts["failed"], process.counts["lost"], process.counts["discarded"]) == (raised, 0, 0)


def only_a_crash_repeats_a_step(mix):
    for seq, plan in mix.plans.items():
        calls = mix.calls_of[seq]
        for n, call in enumerate(calls):
            if {step for later in calls[n + 1 :] for step in later.steps} & set(call.steps):
                assert call.result == "interrupted", calls
            assert len(call.steps) == len(set(call.steps)), call
        if plan.get("steps") and seq not in mix.dead:
            assert {step for call in calls for step in call.steps} == {"charge", "reserve"}, calls


def each_run_reaches_only_its_job(mix):
    for call in mix.calls:
        assert call.handler == call.headers.get("schedule", "orders"), call
    for job in JOBS:
        done = [call for call in mix.calls if call.handler == job and call.result == "done"]
        times = sorted({datetime.fromisoformat(call.headers["run_at"]).timestamp() for call in done})
        assert len(times) >= mix.setup.skew // JOB_SECONDS, done
        assert {second - first for first, second in pairwise(times)} == {JOB_SECONDS}, done


def concurrency_and_limits_hold_through_crashes(mix):
    orders = [call for call in mix.calls if call.handler == "orders"]
    limited = [call for call in orders if call.group.startswith(LIMITED)]
    for calls, most in ((orders, mix.options["concurrency"]), (limited, mix.limit.get("running", inf))):
        running = []
        for call in calls:
            running = [other for other in running if other.ended > call.began] + [call]
            assert len(running) <= most, running
    if "rate" in mix.limit:
        periods = Counter(call.process.skew for call in limited)
        assert max(periods.values()) <= mix.limit["rate"][0] * mix.options.get("run", 1), periods


def a_message_that_goes_back_unseen_uses_no_rate(mix):
    """If a worker ends because of the rate, calls, crashes and dead letters have used all of it."""
    for process in mix.processes:
        if "rate" in mix.limit and process.exit_code == 0 and any(group.limited_by for group in process.groups):
            period = [one for one in mix.processes if one.skew == process.skew]
            used = [call.group for call in mix.calls if call.process in period]
            used += [group.group_id for one in period for group in one.held]
            used += [letter.group_id for letter in mix.dead.values()]
            assert sum(group.startswith(LIMITED) for group in used) >= mix.limit["rate"][0], process


CRASH_RULES = [
    only_a_crash_ends_a_worker_early,
    a_burst_leaves_nothing_that_is_ready,
    no_message_is_claimed_and_returned_in_a_loop,
    no_message_is_lost,
    a_crash_makes_no_other_message_a_dead_letter,
    a_message_that_always_crashes_becomes_a_dead_letter,
    the_last_crash_of_a_message_is_alone,
    an_attempt_never_repeats,
    only_failures_and_crashes_cost_an_attempt,
    only_a_crash_repeats_a_message_that_was_done,
    a_crash_repeats_one_message_of_a_group_or_one_run,
    each_group_keeps_its_order,
    an_outage_fails_no_handler,
    only_a_crash_repeats_a_step,
    each_run_reaches_only_its_job,
    concurrency_and_limits_hold_through_crashes,
    a_message_that_goes_back_unseen_uses_no_rate,
]
