"""The alert rules fire for a queue that is stuck, and not for one that a loop of `claim` and `ack` serves."""

import json
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.docs.pages import DOCS

RISING, ZERO, THREE, JUMPING = "0+60x30", "0x30", "3x30", "2 1 " * 15 + "2"
# The series of ready and waiting messages, their two ages, and whether RqfastNothingHandled fires after half an hour.
QUEUES = {
    "no consumer": (THREE, "0+5x30", RISING, ZERO, True),
    "a hung handler": (THREE, "0+5x30", RISING, RISING, True),
    "a loop that keeps up": (THREE, ZERO, "1x30", ZERO, False),
    "a loop that works off a backlog": (THREE, "900-5x30", RISING, ZERO, False),
    "a loop that falls behind": (THREE, "0+5x30", RISING, JUMPING, False),
}
SERIES = (
    'rqfast_messages{queue="q",state="ready"}',
    'rqfast_messages{queue="q",state="waiting"}',
    'rqfast_oldest_ready_age_seconds{queue="q"}',
    'rqfast_oldest_running_age_seconds{queue="q"}',
)


@pytest.mark.skipif(not shutil.which("promtool"), reason="needs promtool, which comes with Prometheus")
def test_nothing_handled(tmp_path: Path) -> None:
    firing = 'count(ALERTS{alertname="RqfastNothingHandled",alertstate="firing"})'
    tests = [
        {
            "name": name,
            "interval": "1m",
            "input_series": [{"series": series, "values": one} for series, one in zip(SERIES, values, strict=True)],
            "promql_expr_test": [
                {"expr": firing, "eval_time": "30m", "exp_samples": [{"labels": "{}", "value": 1}] if fires else []}
            ],
        }
        for name, (*values, fires) in QUEUES.items()
    ]
    file = tmp_path / "tests.json"
    file.write_text(json.dumps({"rule_files": [str(DOCS / "monitoring" / "alerts.yaml")], "tests": tests}))
    ran = subprocess.run(["promtool", "test", "rules", file], capture_output=True, text=True, timeout=60, check=False)
    assert ran.returncode == 0, ran.stdout + ran.stderr
