"""The async client copes with a slow or faulty link. `link_programs.py` has the rules."""

from __future__ import annotations

import multiprocessing
import os

import pytest

from tests.model import pipeline
from tests.model.link import MEGABIT, LinkScenario, random_scenario
from tests.model.link_faults import ENDLESS, FORGOTTEN, MOVED, REPEATED, STOPPED, TWO_ADDRESSES
from tests.model.link_programs import DOWNLOADS, UPLOADS

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

# `make model` plays more seeds.
SEEDS = int(os.environ.get("RQFAST_PIPELINE_SEEDS", "50"))
WRITES = ("publishes", "publish_many", "claim_many")
each = pytest.mark.parametrize


@pytest.fixture(scope="module")
def play():
    """Return a function that checks a scenario in another process, because that replaces the clocks."""

    def play(scenario):
        result = pool.apply_async(pipeline.play, [scenario]).get(120)
        assert not result.broken, "\n".join([*result.broken[:5], repr(scenario), *result.trace[-100:]])
        return result

    with multiprocessing.get_context("spawn").Pool(1) as pool:
        yield play


@pytest.fixture(params=[True, False], ids=["discover", "fixed"])
def passes(request, play):
    return lambda **settings: play(LinkScenario(discover=request.param, **settings))


def slowest(result):
    return max(seconds for _, seconds in result.latencies)


@each("call", UPLOADS)
@each(("rate", "hidden"), [(MEGABIT, True), (MEGABIT, False), (MEGABIT // 4, False), (5000, False)])
def test_a_slow_upload_succeeds_without_waste(passes, call, rate, hidden):
    result = passes(call=call, count=14, size=50_000, up=rate, down=rate, hidden=hidden)
    assert 1 < slowest(result) / (700_000 / rate) < 2


@each("call", UPLOADS)
def test_errors_are_true_if_a_tunnel_hides_a_very_slow_upload(passes, call):
    passes(call=call, count=10, size=50_000, up=MEGABIT // 8, hidden=True)


@each("call", UPLOADS)
def test_a_hidden_upload_is_not_repeated_at_the_other_addresses(passes, call):
    assert slowest(passes(call=call, count=14, size=50_000, up=MEGABIT, down=MEGABIT, hidden=True, url="all")) < 6.5


@each("call", UPLOADS)
def test_a_large_upload_leaves_a_silent_node_for_the_next_address(play, call):
    scenario = LinkScenario(call=call, count=18, size=50_000, url="all", discover=False, fault="its node is silent")
    assert 0.5 < slowest(play(scenario)) < 2.5


@each("call", DOWNLOADS)
@each("rate", [MEGABIT, 10_000])
def test_a_slow_download_succeeds_without_waste(passes, call, rate):
    assert slowest(passes(call=call, count=16, size=rate // 2, up=rate, down=rate)) > 8


@each("call", ["large", "claim_many", "peek"])
@each("fault", ["cut", "forgotten"])
def test_a_transfer_that_breaks_starts_again(passes, fault, call):
    """A claim then reads its results, and that read is just as slow."""
    result = passes(call=call, count=10, size=50_000, up=MEGABIT, down=MEGABIT, fault=fault, fault_at=1, timeout=30)
    assert slowest(result) > 5


@each("call", DOWNLOADS)
def test_a_download_ends_at_the_timeout(passes, call):
    passes(call=call, count=16, size=50_000, down=MEGABIT // 4)


@each("call", ["publishes", "claim_many", "peek"])
@each("fault", ENDLESS)
def test_a_reply_that_trickles_forever_ends(passes, fault, call):
    assert "trickles" in str(passes(call=call, fault=fault).trace)


@each(("idle", "call"), [(17, "publish_many"), (17, "claim_many"), (17, "stats"), (170, "publishes"), (170, "peek")])
@each("fault", FORGOTTEN)
def test_forgotten_connections_fail_no_call(passes, fault, idle, call):
    assert slowest(passes(call=call, fault=fault, idle=idle)) < LinkScenario.timeout


def test_silent_reads_share_their_probes_of_the_node(passes):
    def probes(reads):
        result = passes(call="peeks", idle=reads, fault="forgotten", up=MEGABIT, down=MEGABIT)
        return sum("level=weak" in line for line in result.trace)

    assert probes(100) < 2 * probes(10)


@each("call", ["publishes", "claim_many", "find"])
@each("fault", MOVED | TWO_ADDRESSES)
def test_a_client_finds_the_address_that_works(passes, fault, call):
    for idle, seconds in (17, 0), (0, 2):
        assert slowest(passes(call=call, fault=fault, idle=idle, seconds=seconds)) < LinkScenario.timeout


@each("fault", STOPPED | TWO_ADDRESSES)
def test_a_new_client_connects_or_says_why_not(passes, fault):
    passes(call="connect", fault=fault, seconds=60 * (fault in STOPPED))


@each(("call", "pause"), [*((call, 0) for call in WRITES), ("publishes", 3)])
@each("fault", STOPPED)
def test_a_call_that_was_never_written_is_unavailable(passes, fault, call, pause):
    assert "nothing was applied" in str(passes(call=call, pause=pause, fault=fault, seconds=40).trace)


@each("call", WRITES)
@each("fault", REPEATED)
def test_the_second_answer_of_a_follower_proves_nothing(passes, fault, call):
    for seconds in 1, 15:
        # Over a short link, no copy is open when the call times out.
        result = passes(call=call, count=1, fault=fault, seconds=seconds, url="follower", round_trip=0.001)
        assert "the follower repeats" in str(result.trace)


@each("first", range(0, SEEDS, 25))
def test_random_seeds(play, first):
    for seed in range(first, min(first + 25, SEEDS)):
        play(random_scenario(seed))
