"""`rqfast bench` prints figures and removes its queue."""

from __future__ import annotations

import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

from tests.cli.place import Place
from tests.support.command import COMMAND, SECONDS, call, environment

pytestmark = pytest.mark.slow


def queues_of(url: str) -> list[str]:
    """Return the queues of bench."""
    return [one["queue"] for one in call("queues", "--url", url, "--json").ok.json if one["queue"].startswith("bench_")]


def test_it_measures_in_a_queue_of_its_own(place: Place) -> None:
    ran = call("bench", "--url", place.url, "--seconds", "0.15", "--size", "40", "--groups", "50", "--json").ok
    assert [figure["what"] for figure in ran.json] == [
        "publish, 1 caller",
        "publish, 256 callers",
        "publish_many",
        "claim and ack, 1 worker",
        "claim and ack, 64 workers",
    ]
    for figure in ran.json:
        assert figure["messages"] > 0 and figure["a_second"] > 0
        assert (figure["median_ms"] is None) == (figure["what"] == "publish_many")
    assert queues_of(place.url) == []


def test_for_people(folder: Path) -> None:
    shown = call("bench", "--url", "q.db", "--seconds", "0.1").ok.lines
    assert shown[0] == "Running 5 measurements of 0.1 s each in a new queue of q.db"
    assert shown[1].split() == ["per", "second", "median", "99th", "percentile"]
    assert shown[2].startswith("publish, 1 caller ") and shown[2].endswith(" ms")
    assert list(folder.iterdir()) == []  # bench also removed the file that it created


@pytest.mark.skipif(sys.platform == "win32", reason="sends signals")
def test_interrupted_it_leaves_nothing(place: Place) -> None:
    process = subprocess.Popen(
        [*COMMAND, "bench", "--url", place.url, "--seconds", "60"],
        env=environment(place.folder),
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    end = time.monotonic() + SECONDS
    while not queues_of(place.url):
        assert time.monotonic() < end, f"waited {SECONDS:g} s for its queue"
        time.sleep(0.05)
    process.send_signal(signal.SIGINT)
    _, err = process.communicate(timeout=SECONDS)
    assert (process.returncode, err) == (130, "rqfast: interrupted, removing the queue\n")
    assert queues_of(place.url) == []
