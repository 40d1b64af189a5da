"""Workers keep the rules of `rules.py` in virtual time. Each simulation has its own process."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

import rqfast
from tests.simulation.scenarios import HOUR
from tests.support.older import ROOT, source_of

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

# `make model` plays 500. In seed 73, a last chance begins while starts are saved. In 261, an outage delays the last
# claim of a dead process. In the other three, a worker with `prefetch=` returns messages next to an idle one.
SEEDS = sorted({*range(int(os.environ.get("RQFAST_SIMULATIONS", "16"))), 73, 92, 107, 261, 272})
CURRENT = Path(rqfast.__file__).parents[1]

# The rules that a release breaks in each scenario, and how often at least.
KNOWN_FAULTS = [
    ("late_crash", "c8c9c74", "a_message_causes_few_crashes", 1),
    ("slow_neighbours", "c8c9c74", "no_ready_message_waits_next_to_a_free_slot", 300),
    ("failures_after_a_kill", "c8c9c74", "a_message_fails_alone_and_with_all_its_attempts", 80),
    ("one_broken_group", "aed4fd5", "a_good_message_fails_in_few_rounds", 8),
    ("one_moved_message", "aed4fd5", "each_group_keeps_its_order", 8),
    ("one_healthy_group", "aed4fd5", "a_good_message_fails_in_few_rounds", 1),
    ("target_is_down", "14fe935", "a_round_without_success_ends_soon", 20),
    ("target_is_down", "14fe935", "a_target_that_is_down_gets_three_calls_a_round", 20),
]


def play(scenario, source=CURRENT):
    command = [sys.executable, "-m", "tests.simulation", str(scenario)]
    return json.loads(subprocess.check_output(command, cwd=ROOT, env=os.environ | {"PYTHONPATH": str(source)}))


@pytest.mark.parametrize(
    "seed", [*SEEDS, "one_broken_group", "one_moved_message", "one_healthy_group", "target_is_down"]
)
def test_no_rule_is_broken(seed):
    result = play(seed)
    assert result["calls"] and not result["broken"], json.dumps(result, indent=2)


@pytest.mark.parametrize(
    ("name", "crashes", "dead_letters", "wait"),
    [
        ("late_crash", 3, 1, 0),
        ("slow_neighbours", 0, 0, 2),
        ("slow_neighbours_far_away", 0, 0, 15),
        ("failures_after_a_kill", 0, 0, 2),
        ("long_neighbour", 3, 1, 0),
        ("polling_neighbour", 7, 1, 0),
        ("last_chance_behind_a_video", 3, 1, 5),
        ("last_chance_that_hangs", 0, 0, HOUR),
    ],
)
def test_what_a_crash_costs(name, crashes, dead_letters, wait):
    """`wait` is how long the quick messages of users may wait, in virtual seconds."""
    result = play(name)
    assert (result["broken"], result["most_crashes"], result["dead_letters"]) == ({}, crashes, dead_letters)
    assert result["longest_waits"].get("user/", 0) <= wait


@pytest.mark.parametrize(
    ("name", "wait", "hold"),
    [
        ("busy_far_away", 12, 0.3),
        ("slow_far_away", 12, 0.05),
        ("slow_nearby", 11, 0.01),
        ("slow_with_stalls", 35, 0.01),
        ("slow_replies", 17, 0.8),
        ("quiet_queue", 0.1, 0.01),
    ],
)
def test_what_distance_and_polls_cost(name, wait, hold):
    """A message waits for at most `wait` virtual seconds, and `hold` of them after its claim. Hardly any goes back.

    The simulated database takes one request at a time, as a hub does. So a round trip counts up to twice.
    """
    result = play(name)
    assert result["broken"] == {} and result["claims"][0] <= 1.02
    assert result["longest_waits"]["user/"] <= wait and result["longest_hold"] <= hold


def test_quick_batches_of_runs_share_their_requests(tmp_path):
    command = [sys.executable, "-m", "tests.simulation.batch_requests", tmp_path / "queue.db", "100000"]
    acked, requests = map(int, subprocess.check_output(command, cwd=ROOT).split())
    assert acked == 100_000 and requests <= 130  # for 200 batches


def most_held(folder, messages, trip):
    command = [sys.executable, "-m", "tests.simulation.slow_handlers", folder / "queue.db", str(messages), str(trip)]
    acked, held = map(int, subprocess.check_output(command, cwd=ROOT).split())
    assert acked == messages
    return held


@pytest.mark.parametrize("messages", [50, 500])
@pytest.mark.parametrize("trip", [0.001, 0.015])
def test_slow_handlers_hold_nothing_extra(tmp_path, messages, trip):
    assert most_held(tmp_path, messages, trip) == 10


def test_handlers_of_fewer_than_five_round_trips_get_messages_ahead(tmp_path):
    assert most_held(tmp_path, 50, 0.04) > 10


@pytest.mark.parametrize("seed", range(4))
def test_a_seed_repeats_exactly(seed):
    assert play(seed) == play(seed)


@pytest.mark.parametrize(("name", "commit", "rule", "least"), KNOWN_FAULTS)
def test_it_finds_the_faults_of_a_release(name, commit, rule, least):
    assert play(name, source_of(commit))["broken"][rule]["count"] >= least
