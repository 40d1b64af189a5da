"""The async client keeps its guarantees over a faulty network. `pipeline.py` has the simulation."""

from __future__ import annotations

import multiprocessing
import os
import re
from functools import partial

import pytest

from tests.model import pipeline
from tests.model.network import FAULTS, PROXIES
from tests.model.pipeline import PROGRAMS, Scenario, random_scenario
from tests.model.producers import IMPORT_GAP
from tests.selection import RUN_ALL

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
    broken = [line for line in result.broken if not line.startswith(IMPORT_GAP)]
    assert not broken, "\n".join([repr(scenario), *broken[:5], *result.trace[-200:]])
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


@pytest.mark.xfail(strict=True, reason="a known bug, which `passes` ignores until it is fixed")
def test_an_import_stops_behind_a_message_that_fails_after_it_has_begun(play):
    assert not play(Scenario(program="import_behind_poison")).broken


def test_a_seed_repeats_exactly(play):
    for seed in range(4):
        assert play(random_scenario(seed)) == play(random_scenario(seed))


def test_the_model_notices_a_database_that_accepts_any_number(play):
    rewrite = partial(re.sub, r"=(\?\d*)-1 THEN", r"<=\1 THEN")
    result = play(Scenario(faults={12: ("reply cut", 0)}, rewrite=rewrite))
    assert any(line.startswith("twice") for line in result.broken)
