"""If one process of `rqfast work` runs, several do too, however the program was started."""

import os
import subprocess
import sys
import tempfile
import venv

import pytest

import rqfast
from tests.support.command import SECONDS, environment

pytestmark = pytest.mark.slow

JOBS = """
import rqfast.backends.hub.connection
rqfast.backends.hub.connection.MAX_SILENCE = 60  # As in `use_hub`.
worker = rqfast.Worker()
@worker.subscriber(max_attempts=5, dead_letter=True)
def ship(order: int): ...
"""
# On a busy machine, the processes would start before their hub, and warn.
MAIN = """
import rqfast.cli.work.hub_process
rqfast.cli.work.hub_process.WAIT_SECONDS = 60
raise SystemExit(rqfast.cli.main())
"""


def work(folder, start, target="jobs:worker", python=sys.executable, **variables):
    """Let a script handle 20 messages in two processes. Return its log."""
    (folder / "jobs.py").write_text(JOBS)
    (folder / "start.py").write_text(start + MAIN)
    with rqfast.connect("q.db") as queue:
        queue.publish_many((f"customer-{n}", n) for n in range(20))
        command = [python, "start.py", "work", target, "--url", "q.db", "--burst", "--processes", "2"]
        # The path of the hub's socket would be too long in the folder of the test.
        env = environment(folder) | {"TMPDIR": tempfile.gettempdir()} | variables
        ran = subprocess.run(command, env=env, capture_output=True, text=True, timeout=SECONDS)
        assert (ran.returncode, queue.stats().messages) == (0, 0), ran.stderr
    assert ran.stderr.count("has finished") == 2 and "restarting" not in ran.stderr
    return ran.stderr


def check_hub(log):
    """The hub has started. The only warning is that of a burst that ends while the other one holds messages."""
    assert "the hub listens" in log or os.name == "nt", log
    assert log.count("WARNING") == log.count("the burst has left"), log


def test_a_script_that_adds_rqfast_to_the_path_as_an_archive_does(folder):
    venv.create("bare", symlinks=os.name != "nt")
    path = [os.path.dirname(os.path.dirname(rqfast.__file__)), *sys.path]
    python = "bare/Scripts/python.exe" if os.name == "nt" else "bare/bin/python"
    log = work(folder, f"import sys; sys.path += {path!r}", python=python, PYTHONPATH="")
    check_hub(log)


def test_a_script_that_declares_its_own_worker(folder):
    check_hub(work(folder, JOBS, "__main__:worker"))


@pytest.mark.skipif(os.name == "nt", reason="Windows has no hub")
@pytest.mark.parametrize("temporary", ["missing", "long" * 40])
def test_the_processes_run_without_a_hub_that_cannot_start(folder, temporary):
    (folder / ("long" * 40)).mkdir()
    log = work(folder, f"import tempfile; tempfile.tempdir = {temporary!r}")
    assert "cannot start a hub" in log and "Traceback" not in log
