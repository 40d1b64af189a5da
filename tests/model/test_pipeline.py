"""The async client keeps its guarantees over a faulty network. `pipeline.py` has the simulation."""

from __future__ import annotations

import multiprocessing
import os
import re
from functools import partial

import pytest

from tests.model import pipeline
from tests.model.pipeline import PROGRAMS, Scenario, random_scenario
from tests.support.network import FAULTS, PROXIES, SNAPSHOT
from tests.support.selection import RUN_ALL

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

# `make model` plays more seeds, and every program and duration at every place.
SEEDS = int(os.environ.get("RQFAST_PIPELINE_SEEDS", "50"))
IS_FULL = RUN_ALL or "RQFAST_PIPELINE_SEEDS" in os.environ
# Two large events make a request of more than 16 kB.
sizes = pytest.mark.parametrize("size", [0, 9000], ids=["small", "large"])


@pytest.fixture(scope="module")
def play():
    """Return a function that plays a scenario in another process, because that replaces the clocks."""
    with multiprocessing.get_context("spawn").Pool(1) as pool:
        yield lambda scenario: pool.apply_async(pipeline.play, [scenario]).get(60)


def passes(play, scenario):
    result = play(scenario)
    assert not result.broken, "\n".join([repr(scenario), *result.broken[:5], *result.trace[-200:]])
    return result


def places(shift):
    """Return each place of the first window with a program. In a normal run, the programs take turns."""
    pairs = [(place, n) for place in range(1, 9) for n in range(len(PROGRAMS))]
    return [(place, PROGRAMS[n]) for place, n in pairs if IS_FULL or (place + shift) % len(PROGRAMS) == n]


@sizes
@pytest.mark.parametrize("fault", FAULTS)
def test_a_fault_at_each_place(play, fault, size):
    durations = {"late": (0.03, 3, 15), "doubled": (0.03, 0.3, 15), "outage": (1, 15)}.get(fault.split()[0], (1,))
    for place, program in places(FAULTS.index(fault) + bool(size)):
        for seconds in durations if IS_FULL else [durations[(place + bool(size)) % len(durations)]]:
            assert passes(play, Scenario(program=program, size=size, faults={place: (fault, seconds)})).faults


@sizes
@pytest.mark.parametrize("seconds", [3, 15])
def test_a_snapshot_at_each_place(play, seconds, size):
    for place, program in places(bool(size)):
        assert passes(play, Scenario(program=program, size=size, faults={place: (SNAPSHOT, seconds)})).faults


@sizes
@pytest.mark.parametrize("flaw", ["bad statement", "poison"])
@pytest.mark.parametrize("then", [None, "late cut", "doubled"])
def test_a_rollback_at_each_place(play, flaw, then, size):
    """A late copy of the next request must not follow another request that took the same number."""
    for place, program in places(bool(size)):
        faults = {place + 1: (then, 0.3)} if then else {}
        passes(play, Scenario(program=program, size=size, flaws={2 * place - 2: flaw}, faults=faults))


@sizes
@pytest.mark.parametrize("program", PROGRAMS)
def test_proxies_and_jitter_fail_no_call(play, program, size):
    passes(play, Scenario(program=program, size=size, jitter=2))
    for proxy in PROXIES:
        passes(play, Scenario(program=program, size=size, proxy=proxy, per_commit=0.02))


@pytest.mark.parametrize("first", range(0, SEEDS, 25))
def test_random_seeds(play, first):
    for seed in range(first, min(first + 25, SEEDS)):
        passes(play, random_scenario(seed))


def test_an_import_stops_behind_a_message_that_fails_after_it_has_begun(play):
    assert not play(Scenario(program="import_behind_poison")).broken


@pytest.mark.parametrize("discover", [False, True])
@pytest.mark.parametrize("timeout", [0.1, 0.3, 0.5])
def test_a_short_timeout_is_enough_after_an_outage(play, timeout, discover):
    scenario = partial(Scenario, program="calls_after_outage", timeout=timeout, discover=discover, round_trip=0.002)
    for tenths in range(5, 20):
        passes(play, scenario(faults={1: ("outage dead", tenths / 10)}))


def test_a_seed_repeats_exactly(play):
    for seed in range(4):
        assert play(random_scenario(seed)) == play(random_scenario(seed))


def test_the_model_notices_a_database_that_accepts_any_number(play):
    rewrite = partial(re.sub, r"=(\?\d*)-1 THEN", r"<=\1 THEN")
    result = play(Scenario(faults={12: ("reply cut", 0)}, rewrite=rewrite))
    assert any(line.startswith("twice") for line in result.broken)


@sizes
@pytest.mark.parametrize("check", ["?5", "n>=?5"], ids=["no check", "any later request counts"])
def test_the_model_notices_a_weaker_check_of_the_previous_request(play, size, check):
    """The second request is given up, and a copy of the third arrives at some time after that."""
    faults = [{2: ("413", 0), 3: ("doubled", n / 25)} for n in range(1, 8)]
    scenarios = [
        partial(Scenario, program=program, size=size, faults=one) for one in faults for program in ("publish", "many")
    ]
    for scenario in scenarios:
        passes(play, scenario())
    assert any(play(scenario(rewrite=partial(re.sub, r"n=\?5", check))).broken for scenario in scenarios)


@pytest.mark.parametrize("seed", [102])
def test_seeds_that_have_found_a_fault(play, seed):
    passes(play, random_scenario(seed))


def seconds(result, kind):
    return [seconds for its_kind, seconds in result.latencies if its_kind == kind]


@sizes
@pytest.mark.parametrize("program", ["many", "import", "soon"])
def test_the_window_follows_the_round_trip(play, program, size):
    scenario = partial(Scenario, program=program, size=size, count=100)
    near, far = passes(play, scenario(round_trip=0.001)), passes(play, scenario())
    assert near.max_in_flight == 2 and far.max_in_flight >= 6
    assert bool(far.pipelined) == bool(size) and not far.refusals


@sizes
def test_the_window_grows_for_a_new_leader_that_is_further_away(play, size):
    faults = {5: ("leader dead", 1)}
    result = passes(play, Scenario(program="move_away", size=size, count=200, round_trip=0.001, faults=faults))
    assert result.max_in_flight >= 6


def test_the_wait_at_a_busy_node_does_not_widen_the_window(play):
    assert passes(play, Scenario(program="publish", count=200, round_trip=0.004, per_write=0.008)).max_in_flight == 2


def test_large_requests_do_not_pile_up_before_a_slow_node(play):
    result = passes(play, Scenario(program="publishes_next_to_import", size=400_000, count=30, per_byte=4e-7))
    # A request takes 0.32 seconds, and the import has fifteen.
    assert max(seconds(result, "publish")) < 4 * 0.32


@pytest.mark.parametrize("rate", [250e3, 500e3])
def test_a_slow_link_gets_nothing_twice_and_little_at_once(play, rate):
    result = passes(
        play, Scenario(program="publishes_next_to_import", size=10_000, count=500, max_batch=5000, per_byte=1 / rate)
    )
    assert result.duration < 1.15 * 5e6 / rate and max(seconds(result, "publish")) < 1.5e6 / rate


def test_a_publish_passes_the_rows_of_an_import(play):
    result = passes(play, Scenario(program="publishes_next_to_import", size=3000, count=1000, max_batch=8))
    assert max(seconds(result, "publish")) < 3 * 0.08


def test_a_caller_who_always_fails_leaves_an_import_its_rate(play):
    scenario = partial(Scenario, size=3000, count=1000, max_batch=8)
    alone, disturbed = (passes(play, scenario(program=one)) for one in ("import", "failures_next_to_import"))
    [duration], failures = seconds(disturbed, "import"), seconds(disturbed, "publish")
    # No request overtakes another, so the import and the failing calls each get every second round trip.
    assert duration < 2.2 * seconds(alone, "import")[0]
    # The failing calls do not wait for the end of the import either.
    assert failures[4] < duration / 2


def test_an_ack_does_not_time_out_behind_the_messages_of_its_group(play):
    result = passes(play, Scenario(program="ack_behind_import", size=9000, count=80, per_byte=2e-5))
    assert seconds(result, "ack")[0] > 10


@pytest.mark.parametrize("proxy", PROXIES)
def test_a_client_stops_pipelining_through_a_proxy_that_cannot_take_it(play, proxy):
    result = passes(play, Scenario(size=9000, count=200, proxy=proxy, per_commit=0.02))
    assert 0 < result.pipelined < 20


@pytest.mark.parametrize("stall", [1.5, 3, 8])
def test_a_node_that_stalls_once_is_not_taken_for_such_a_proxy(play, stall):
    scenario = partial(Scenario, size=9000, count=300)
    calm, stalled = passes(play, scenario()), passes(play, scenario(faults={12: (SNAPSHOT, stall)}))
    assert stalled.pipelined > 0.8 * calm.pipelined
    assert stalled.duration < calm.duration + stall + 1
