"""A handler and the programs that it starts behave the same with `--processes` as without."""

import json
import os
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress

import pytest

import rqfast
from tests.cli.workers import pids, runs, wait
from tests.support.command import SECONDS, environment

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform == "win32", reason="sends signals")]

JOBS = """
import asyncio, json, multiprocessing, os, pathlib, subprocess, sys, time, rqfast
worker = rqfast.Worker(grace=600, max_poll=0.05)

@worker.subscriber(group="slow")
async def slow(name):
    pathlib.Path(name).write_text(str(os.getpid()))
    while not os.path.exists(name + ".go"):
        await asyncio.sleep(0.02)

@worker.subscriber(group="look")
def look(_):
    forked = multiprocessing.get_context("fork").Process(target=time.sleep, args=(600,))
    forked.start()
    forked.terminate()
    forked.join()
    seen = {
        "forked": forked.exitcode,
        "stdin": subprocess.check_output(["cat"], text=True),
        "environment": sorted(subprocess.check_output(["env"], text=True).splitlines()),
        "gets Ctrl-C": os.getpgrp() == int(pathlib.Path("leader").read_text()),
        "python": [sys.path, sys.warnoptions, sys.stdout.write_through],
    }
    pathlib.Path("seen").write_text(json.dumps(seen))
"""


@contextmanager
def working(folder, processes, *options):
    """Start the worker as `manage.py` does: by a script in another folder, which has the user's modules."""
    (folder / "project").mkdir(exist_ok=True)
    (folder / "project/jobs.py").write_text(JOBS)
    (folder / "project/manage.py").write_text("from rqfast.cli import main; raise SystemExit(main())")
    (folder / "random.py").write_text("raise SystemExit('this file hides a module of Python')")
    (folder / "input").write_text("typed")
    command = [sys.executable, "-u", "-Wignore::UserWarning", "project/manage.py", "work", "jobs:worker", "--json"]
    with (
        rqfast.connect("q.db") as queue,
        (folder / "work.log").open("w") as log,
        (folder / "input").open() as stdin,
        subprocess.Popen(
            [*command, "--url", "q.db", "--processes", str(processes), *options],
            env=environment(folder), cwd=folder, stdin=stdin, stdout=log, stderr=log, start_new_session=True,
        ) as process,
    ):  # fmt: skip
        (folder / "leader").write_text(str(process.pid))
        try:
            yield queue, process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def written(folder, name):
    path = folder / name
    wait(folder, name, lambda: path.exists() and bool(path.read_text()))
    return json.loads(path.read_text())


def logged(folder, text):
    wait(folder, text, lambda: text in (folder / "work.log").read_text())


def test_programs_see_the_same_and_a_second_signal_stops_at_once(folder):
    seen = []
    for processes in (1, 2):
        with working(folder, processes) as (queue, process):
            queue.publish_many([("look", None), ("slow", "endless")])
            seen.append(written(folder, "seen"))
            busy = written(folder, "endless")
            process.terminate()
            logged(folder, f"{busy} rqfast.worker: worker 'worker' is stopping")
            process.terminate()
            process.wait(SECONDS)
            logged(folder, '"claimed"')
            assert [one.attempts for one in queue.peek("slow")] == [0]
            queue.purge(everything=True)
        (folder / "seen").unlink()
        (folder / "endless").unlink()
    assert seen[0]["stdin"] == "typed" and seen[0]["gets Ctrl-C"]
    assert seen[0]["forked"] == -signal.SIGTERM
    assert seen[1] == seen[0]


def test_a_terminated_process_is_replaced_and_a_signal_to_all_leaves_the_grace(folder):
    with working(folder, 2) as (queue, process):
        queue.publish("slow", "first")
        os.kill(written(folder, "first"), signal.SIGTERM)
        (folder / "first.go").touch()
        wait(folder, "a new process", lambda: len(pids(folder)) == 3)
        queue.publish("slow", "second")
        busy = written(folder, "second")
        os.kill(busy, signal.SIGTERM)
        logged(folder, f"{busy} rqfast.worker: worker 'worker' is stopping")
        process.terminate()
        wait(folder, "the idle process to end", lambda: not any(runs(pid) for pid in pids(folder) if pid != busy))
        (folder / "second.go").touch()
        assert process.wait(SECONDS) == 0
        assert queue.peek("slow") == []


def test_the_log_level_applies_to_the_hub(folder):
    with working(folder, 2, "--log-level", "warning") as (queue, process):
        (folder / "one.go").touch()
        queue.publish("slow", "one")
        written(folder, "one")
        process.terminate()
        process.wait(SECONDS)
    assert "INFO" not in (folder / "work.log").read_text()
