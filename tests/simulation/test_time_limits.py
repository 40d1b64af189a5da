"""An outage does not count for a handler's `timeout=`, whenever it begins. All seconds are virtual."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from tests.simulation.time_limits import OUTAGE, TIMEOUT
from tests.support.older import ROOT

pytestmark = pytest.mark.slow


def play(folder, **case):
    command = [sys.executable, "-m", "tests.simulation.time_limits", folder / "queue.db", json.dumps(case)]
    return json.loads(subprocess.check_output(command, cwd=ROOT))


@pytest.mark.parametrize("left", [5, 0.4, 0.01])
@pytest.mark.parametrize("call", ["step", "extend"])
def test_a_handler_with_time_left_outlasts_an_outage(tmp_path, call, left):
    result = play(tmp_path, work=TIMEOUT - left, call=call, outage=OUTAGE, after="ends")
    assert (result["acked"], result["dead"]) == (1, 0)


@pytest.mark.parametrize("outage", [0, OUTAGE])
@pytest.mark.parametrize("after", ["hangs", "keeps calling"])
def test_a_handler_that_does_not_end_still_times_out(tmp_path, outage, after):
    result = play(tmp_path, work=TIMEOUT - 0.01, call="extend", outage=outage, after=after)
    assert (result["acked"], result["dead"]) == (0, 1)
    assert -0.01 < result["ended"] - TIMEOUT - outage < 0.5


def test_a_clean_up_has_two_seconds_apart_from_an_outage(tmp_path):
    result = play(tmp_path, work=2 * TIMEOUT, call="step", outage=OUTAGE, after="hangs")
    assert (result["acked"], result["dead"]) == (0, 1)
    assert result["ended"] - result["answered"] == pytest.approx(2, abs=0.01)
