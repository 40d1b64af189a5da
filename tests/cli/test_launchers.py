"""If one process of `rqfast work` runs, several do too, however the program was started."""

import json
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


def test_a_script_under_a_debugger_that_has_emptied_main(folder):
    check_hub(work(folder, "del __spec__"))


def test_a_script_that_declares_its_own_worker(folder):
    check_hub(work(folder, JOBS, "__main__:worker"))


@pytest.mark.skipif(os.name == "nt", reason="Windows has no hub")
@pytest.mark.parametrize("temporary", ["missing", "long" * 40])
def test_the_processes_run_without_a_hub_that_cannot_start(folder, temporary):
    (folder / ("long" * 40)).mkdir()
    log = work(folder, f"import tempfile; tempfile.tempdir = {temporary!r}")
    assert "cannot start a hub" in log and "Traceback" not in log


LOOKING = """
import json, multiprocessing, sys, rqfast, __main__ as main
at_import = list(sys.argv)
worker = rqfast.Worker("q.db")
@worker.subscriber()
def look(_):
    spawned = multiprocessing.get_context("spawn").Process(target=int)
    spawned.start()
    spawned.join()
    seen = {
        "main": [main.__file__, main.__package__, main.__spec__ and main.__spec__.name],
        # The last argument is the number of processes.
        "arguments": [at_import[:-1], sys.argv[:-1], sys.orig_argv[:-1]],
        "python": [sys.path, str(sys.flags), sys._xoptions, sys.warnoptions],
        "spawned": spawned.exitcode,
    }
    with open("seen", "w") as file:
        json.dump(seen, file)
"""


@pytest.mark.parametrize(
    "start",
    ["-m rqfast", "bin/start.py", "bin", "-P -O -X int_max_str_digits=0 -X pycache_prefix=cache -X utf8 bin/start.py"],
    ids=["module", "script", "folder", "options"],
)
def test_a_process_is_the_same_program_as_a_single_one(folder, start):
    (folder / "bin").mkdir()
    for name in ("start.py", "__main__.py"):
        (folder / "bin" / name).write_text("from rqfast.cli import main\nif __name__ == '__main__':\n    main()")
    (folder / "jobs.py").write_text(LOOKING)
    seen = []
    for processes in ("1", "2"):
        with rqfast.connect("q.db") as queue:
            queue.publish("g", None)
        command = [sys.executable, *start.split(), "work", "jobs:worker", "--burst", "--processes", processes]
        ran = subprocess.run(command, env=environment(folder), capture_output=True, text=True, timeout=SECONDS)
        assert (folder / "seen").exists(), ran.stderr
        seen.append(json.loads((folder / "seen").read_text()))
        (folder / "seen").unlink()
    assert seen[1] == seen[0] and seen[0]["spawned"] == 0
