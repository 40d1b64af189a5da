"""Every user of a machine can read the arguments of a process, so those that rqfast starts have no password."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.cli.workers import wait
from tests.support.command import COMMAND, SECONDS, environment
from tests.support.ports import NOWHERE

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")]

URL = NOWHERE.replace("://", "://shop:hunter2@")
JOBS = """
import os, sys, rqfast, rqfast.cli
worker = rqfast.Worker()
@worker.subscriber()
def note(event): ...
open(f"{os.getpid()}.started", "w").close()
if __name__ == "__main__":
    sys.exit(rqfast.cli.main())
"""
STARTS = {
    "processes": [*COMMAND, "work", "jobs:worker", "--processes", "2", "--url", URL],
    "reload": [*COMMAND, "work", "jobs:worker", "--reload", f"--url={URL}"],
    "script": [sys.executable, "jobs.py", "work", "__main__:worker", "--processes", "2", f"-u{URL}"],
}


@pytest.mark.parametrize("start", STARTS)
def test_the_children_of_work_show_no_password(folder, start):
    (folder / "jobs.py").write_text(JOBS)
    log = folder / "work.log"
    with (
        log.open("w") as output,
        subprocess.Popen(STARTS[start], cwd=folder, env=environment(folder), stdout=output, stderr=output) as process,
    ):
        try:
            wait(
                folder,
                "the processes",
                lambda: len(list(folder.glob("*.started"))) >= {"processes": 2, "reload": 1, "script": 3}[start],
            )
            children = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
            shown = [Path(f"/proc/{pid}/cmdline").read_text() for pid in children]
        finally:
            process.terminate()
            process.wait(SECONDS)
    assert any("--url" in one or "-u" in one for one in shown)
    assert not [one for one in shown if "hunter2" in one]
