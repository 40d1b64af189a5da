"""What must hold in every simulation. Each rule yields its violations."""

from __future__ import annotations

from bisect import bisect
from collections import Counter, defaultdict
from itertools import pairwise, product, takewhile
from math import inf

from tests.simulation.scenarios import HOUR, RETRY_SECONDS
from tests.simulation.world import VISIBILITY
from tests.support.machine import REQUEST_TIMEOUT

RULES = []


def rule(function):
    RULES.append(function)
    return function


def by_group(records):
    groups = defaultdict(list)
    for record in records:
        groups[record.job.group].append(record)
    return groups.values()


def calls_of(records):
    return sorted({call for record in records for call in record.calls}, key=lambda call: call.began)


def may_have_lost_its_lease(world, call):
    return any(call.began < end + VISIBILITY and begin < call.ended for begin, end in world.outages)


def counted_crashes(record):
    """Return the interruptions that count for a message: its first one, and those that found it in a slot."""
    return [one for n, one in enumerate(record.interruptions) if not n or record in one.charged]


def is_to_blame(record):
    """Return whether a message has failed alone, or in a batch that must not be split."""
    is_whole = record.job.service.max_attempts == 1
    return any(call.result == "failed" and (is_whole or len(call.attempts) == 1) for call in record.calls)


def may_be_moved(record):
    return record.job.service.on_error in ("move", "move forever") and is_to_blame(record)


def was_dropped(record):
    return (
        record.job.service.on_error in ("ack", "drop") and is_to_blame(record) and record.calls[-1].result == "failed"
    )


# -- order, loss and effects ------------------------------------------------------------------------------


@rule
def no_worker_fails(world):
    yield from world.machine.errors


@rule
def no_message_is_lost(world):
    for record in world.records.values():
        is_done = any(call.result == "done" for call in record.calls)
        if record.ended == inf or not (record.reason or is_done or was_dropped(record)):
            yield record


@rule
def each_group_keeps_its_order(world):
    for records in by_group(one for one in world.records.values() if one.calls and one.reason != "expired"):
        for record, following in pairwise(one for one in records if not may_be_moved(one)):
            earliest = record.calls[0].began if "run" in record.job.service.options else record.ended - 0.001
            if following.calls[0].began < earliest or following.ended < record.ended:
                yield record, following
        for call, following in pairwise(calls_of(records)):
            if following.began < call.ended and not may_have_lost_its_lease(world, call):
                yield call, following


@rule
def effects_commit_once_and_in_order(world):
    done = [one for one in world.records.values() if one.job.service.has_effects and not one.reason]
    done = [one for one in done if not was_dropped(one)]
    yield from (Counter(done) - Counter(world.effects)) + (Counter(world.effects) - Counter(done))
    for records in by_group(one for one in world.effects if not may_be_moved(one)):
        yield from ((record, following) for record, following in pairwise(records) if following.seq < record.seq)


@rule
def only_an_interruption_repeats_finished_work(world):
    for record in world.records.values():
        done = [call for call in record.calls if call.result == "done" and not may_have_lost_its_lease(world, call)]
        if max(len(done), record.steps) > 1 + len(record.interruptions):
            yield record


@rule
def every_call_gets_the_published_events(world):
    yield from range(world.changed_payloads)


@rule
def concurrency_and_limits_hold(world):
    running = []
    for call in world.calls:
        running = [one for one in (*running, call) if one.ended > call.began]
        same = [one for one in running if one.service is call.service]
        if sum(one.process is call.process for one in same) > call.service.slots:
            yield same
        if sum(not may_have_lost_its_lease(world, one) for one in same) > call.service.limit.get("running", inf):
            yield same


@rule
def messages_keep_their_expiry(world):
    for record in world.records.values():
        job, options = record.job, record.job.service.options
        end = job.at + (job.expires or inf)
        holds_nothing = options.get("prefetch") == 0 or options.get("concurrency") == 1
        was_in_a_slot = any(record in one.charged or holds_nothing for one in record.interruptions)
        if record.calls and record.calls[0].began > end + 0.01 and not was_in_a_slot:
            yield record
        has_begun = any(call.ended - call.began > 2 + 3 * world.scenario.reply for call in record.calls)
        if record.reason == "expired" and (record.ended < end or (has_begun and not world.outages)):
            yield record


# -- crashes and failures ---------------------------------------------------------------------------------


@rule
def a_message_causes_few_crashes(world):
    for record in world.records.values():
        limit = record.job.service.max_attempts
        if record.crashes > limit + (limit > 1):
            yield record


@rule
def a_kill_counts_only_for_the_slots(world):
    for interruption in world.interruptions:
        for service, count in Counter(one.job.service for one in interruption.charged).items():
            if interruption.process and count > service.slots * service.batch:
                yield interruption, count


@rule
def the_attempt_shows_repeated_work(world):
    for record in world.records.values():
        for call, following in pairwise(record.calls):
            was_held = any(one.process is call.process for one in record.interruptions)
            if call.result == "interrupted" and was_held and following.attempts[record] <= call.attempts[record]:
                yield record


@rule
def a_message_fails_alone_and_with_all_its_attempts(world):
    for record in world.records.values():
        limit, failed = record.job.service.max_attempts, [call for call in record.calls if call.result == "failed"]
        if (record.reason or "").startswith(("failed", "not done", "refused")) and limit > 1:
            needed = 1 if record.reason == "refused" else limit
            if len(failed) < needed or all(len(call.attempts) > 1 for call in failed):
                yield record


@rule
def a_good_message_fails_in_few_rounds(world):
    """Two rounds may retry a batch whole. Then each process tries at least two more of the failing groups in each."""
    failing = Counter(
        each[0].job.service for each in by_group(one for one in world.records.values() if not one.job.is_good)
    )
    for records in by_group(one for one in world.records.values() if one.job.service.max_attempts > 1):
        first_since = 0.0
        for record in records:
            calls = [call for call in record.calls if call.began >= first_since]
            rounds = Counter({bisect(record.claims, call.began): call.result for call in calls}.values())
            processes = len({call.process for call in calls}) + len(world.outages)
            if record.job.is_good and rounds["failed"] > 2 + processes * (1 + failing[record.job.service] // 2):
                yield rounds, record
            first_since = max(first_since, record.ended)


@rule
def a_crash_makes_no_other_message_a_dead_letter(world):
    """That ends where the message could have caused all these crashes, and was no suspect in the last one."""
    for record in world.records.values():
        limit, crashes = record.job.service.max_attempts, counted_crashes(record)
        if not (record.reason or "").endswith("not tried again"):
            continue
        if len(record.interruptions if world.outages else crashes) < limit + (limit > 1):
            yield record
        elif limit > 1 and crashes[-1].culprit not in (None, record.seq):
            since = [call for call in record.calls if call.began > crashes[-2].at]
            had_outcome = any(call.result in ("failed", "waits", "asleep") for call in since)
            if not had_outcome and max(record.job.seconds, world.records[crashes[-1].culprit].job.seconds) < HOUR:
                yield record


# -- costs ------------------------------------------------------------------------------------------------


def claims_per_delivery(world, service):
    """Return the claims for each message that went to a handler, was interrupted or became a dead letter."""
    records = [one for one in world.records.values() if one.job.service is service]
    used = sum(len(one.calls) + len(one.interruptions) + bool(one.reason) for one in records)
    return sum(len(one.claims) for one in records) / used


@rule
def a_message_needs_few_claims(world):
    for service in world.scenario.services:
        # By design, slow handlers return the rest of each run, and what `prefetch=` holds.
        most = 3 * service.options.get("run", 1) + service.options.get("prefetch", 0)
        if (claims := claims_per_delivery(world, service)) > most:
            yield service, claims


def batch_rounds(world):
    """Yield the rounds of each process for each service. A round has the calls for one claim of a batch."""
    for process, service in product(world.processes, world.scenario.services):
        rounds, latest = [], {}
        for call in (one for one in world.calls if one.process is process and one.service is service):
            if call.claims[0] not in latest:
                rounds.append([])
                latest |= dict.fromkeys(call.claims, rounds[-1])
            latest[call.claims[0]].append(call)
        yield rounds


def has_no_success(calls):
    return all(call.result == "failed" for call in calls)


def failed_alone(calls):
    return sum(len(call.attempts) == 1 for call in calls)


@rule
def a_round_without_success_ends_soon(world):
    for rounds in batch_rounds(world):
        for calls in rounds:
            first_failures = list(takewhile(lambda call: call.result == "failed", calls))
            if len(calls[: len(first_failures) + 1]) > 20 or failed_alone(first_failures[: len(calls) - 1]) >= 5:
                yield calls


@rule
def a_target_that_is_down_gets_three_calls_a_round(world):
    for rounds in batch_rounds(world):
        ended = [calls[-1].ended for calls in rounds if has_no_success(calls) and failed_alone(calls) >= 5]
        successes = [call.ended for calls in rounds for call in calls if call.result != "failed"]
        for calls in (one for one in rounds if has_no_success(one[:3])):
            since = max([-inf, *(end for end in successes if end <= calls[0].ended)])
            is_down = any(since < end < calls[0].began for end in ended)
            if is_down and (len(calls) > 3 or failed_alone(calls[1:]) < len(calls[1:])):
                yield calls


def is_suspect(record, call):
    """Return whether a call may have to wait, because a second crash has found the message in a slot."""
    crashes = [one for one in counted_crashes(record) if one.at < call.began]
    since = [one.result for one in record.calls if crashes and crashes[-1].at < one.began < call.began]
    had_outcome = {"failed", "waits", "asleep"} & set(since)
    return len(crashes) > 1 and (not had_outcome or len(crashes) >= record.job.service.max_attempts)


def default_backoff(record, call):
    return min(2 ** (call.attempts[record] - 1), 300) if call.result == "failed" else 0


def waits(world, service):
    """Yield each message that was ready for a call, since when it was, and when the call began."""
    for records in by_group(one for one in world.records.values() if one.job.service is service):
        free_at = 0.0
        for record in records:
            ready = max(free_at, record.job.at)
            for call in record.calls:
                leased = [one.at + VISIBILITY for one in record.interruptions if one.at < call.began]
                if not is_suspect(record, call) and (call is record.calls[0] or not may_be_moved(record)):
                    yield record, max([ready, *leased]), call.began
                # A batch keeps its messages while it is split.
                is_split = call.result == "failed" and service.batch > 1
                delay = max(RETRY_SECONDS, service.options.get("backoff", default_backoff(record, call)))
                ready = inf if is_split else max(free_at, call.ended + max(delay, record.job.sleep))
            free_at = max(free_at, record.ended)


def excuses(world):
    """Return the periods in which workers may start nothing: outages, and last chances until their outcome."""
    periods = [(begin, end + REQUEST_TIMEOUT) for begin, end in world.outages]
    for record in world.records.values():
        limit = record.job.service.max_attempts
        for crash in counted_crashes(record)[limit - 1 :] if 1 < limit < inf else ():
            ends = [one.ended for one in record.calls if one.began > crash.at and one.result != "cancelled"]
            is_clear = not any(crash.at < one.stopped < record.ended for one in world.processes)
            periods.append((crash.at, min([record.ended, *(ends if is_clear else ())])))
    return periods


def idle_periods(world, service, process):
    """Yield the periods in which a process had a free slot, and nothing happened."""
    calls = [call for call in world.calls if call.process is process and call.service is service]
    busy = [(call.began, call.ended, 1) for call in calls]
    busy += [(one.ended, one.ended, 1) for one in world.records.values() if one.reason and one.job.service is service]
    busy += [(*period, service.slots) for period in ((-inf, process.began), (process.stopped, inf), *excuses(world))]
    running = 0
    changes = sorted(change for begin, end, size in busy for change in ((begin, size), (end, -size)))
    for (moment, size), (following, _) in pairwise(changes):
        running += size
        if running < service.slots:
            yield moment, following


def patience(world, service):
    """Return how long polls, requests and `prefetch=` can take, in seconds."""
    return 2 + 15 * world.scenario.reply + VISIBILITY * bool(service.options.get("prefetch"))


@rule
def no_ready_message_waits_next_to_a_free_slot(world):
    for service in (one for one in world.scenario.services if not one.limit):
        most = patience(world, service)
        idle = [one for each in world.processes for one in idle_periods(world, service, each) if one[1] - one[0] > most]
        for record, ready, began in waits(world, service):
            if periods := [(begin, end) for begin, end in idle if min(end, began) - max(begin, ready) > most]:
                yield ready, periods, record


@rule
def a_burst_leaves_nothing_that_is_ready(world):
    ends = [one.stopped for one in world.processes if one.has_finished and world.scenario.processes == 1]
    ends = [end for end in ends if not any(begin < end < over for begin, over in excuses(world))]
    for service in (one for one in world.scenario.services if not one.limit):
        for record, ready, began in waits(world, service):
            if any(ready + patience(world, service) < end < began for end in ends):
                yield record
