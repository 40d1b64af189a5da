"""Workers keep the rules of `rules.py` in virtual time. Each simulation has its own process."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

import rqfast
from tests.moving.test_released_workers import ROOT, source_of

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

CURRENT = Path(rqfast.__file__).parents[1]

# The rule that 0.2.0 breaks in each scenario, and for how many messages at least.
KNOWN_FAULTS = {
    "late_crash": ("a_message_causes_few_crashes", 1),
    "slow_neighbours": ("no_ready_message_waits_next_to_a_free_slot", 300),
    "failures_after_a_kill": ("a_message_fails_alone_and_with_all_its_attempts", 80),
}


def play(scenario, source=CURRENT):
    command = [sys.executable, "-m", "tests.simulation", str(scenario)]
    return json.loads(subprocess.check_output(command, cwd=ROOT, env=os.environ | {"PYTHONPATH": str(source)}))


@pytest.mark.parametrize("name", KNOWN_FAULTS)
def test_it_finds_the_faults_of_a_release(name):
    rule, least = KNOWN_FAULTS[name]
    assert play(name, source_of("c8c9c74"))["broken"][rule]["count"] >= least
