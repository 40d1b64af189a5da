"""A hang-up stops a worker as SIGTERM does, unless the program ignores or handles it."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress

import pytest

import rqfast
from tests.cli.workers import wait
from tests.support.command import COMMAND, SECONDS, environment

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform == "win32", reason="sends signals")]

JOBS = """
import asyncio, multiprocessing, os, pathlib, signal, time, rqfast
worker = rqfast.Worker("q.db", grace=600, max_poll=0.05)

def own(*_):
    pathlib.Path("own").touch()

if os.environ.get("OWN") == "import":
    signal.signal(signal.SIGHUP, own)
if os.environ.get("OWN") == "chain":
    @worker.on_startup
    def chain(db):
        former = signal.signal(signal.SIGHUP, lambda *given: (callable(former) and former(*given), own()))
if os.environ.get("OWN") == "hook":
    worker.on_startup(lambda db: asyncio.get_running_loop().add_signal_handler(signal.SIGHUP, own))

@worker.subscriber(group="slow", max_attempts=1, dead_letter=True)
async def slow(name):
    pathlib.Path(name).touch()
    while not os.path.exists(name + ".go"):
        if worker._run.stopping:
            pathlib.Path("stopping").touch()
        await asyncio.sleep(0.02)
    print("done", flush=True)

@worker.subscriber(group="fork", max_attempts=1, dead_letter=True)
def fork(_):
    child = multiprocessing.get_context("fork").Process(target=time.sleep, args=(600,))
    child.start()
    os.kill(child.pid, signal.SIGHUP)
    child.join()
    pathlib.Path(f"exit {child.exitcode}").touch()
"""
WORK = [*COMMAND, "work", "jobs:worker"]
WAYS = {
    "script": [sys.executable, "-c", "import jobs; jobs.worker.run()"],
    "command": WORK,
    "supervisor": [*WORK, "--processes", "2"],
}


@contextmanager
def working(folder, command, terminal=None, **variables):
    """Start a worker in a session of its own, and wait until it handles the first of two messages."""

    def prepare():
        import fcntl
        import termios

        signal.signal(signal.SIGHUP, signal.SIG_DFL)  # The tests themselves may run under nohup.
        if terminal is not None:
            fcntl.ioctl(1, termios.TIOCSCTTY, 0)

    (folder / "jobs.py").write_text(JOBS)
    with (
        rqfast.connect("q.db") as queue,
        (folder / "work.log").open("w") as log,
        subprocess.Popen(
            command, env=environment(folder) | variables, stdin=subprocess.DEVNULL, stdout=terminal or log,
            stderr=terminal or log, start_new_session=True, preexec_fn=prepare,
        ) as process,
    ):  # fmt: skip
        try:
            queue.publish_many([("slow", "first"), ("slow", "second")])
            appears(folder, "first")
            yield queue, process
        finally:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def appears(folder, name):
    wait(folder, name, (folder / name).exists)


def check_orderly_stop(folder, queue, process):
    (folder / "first.go").touch()
    assert process.wait(SECONDS) == 0
    assert [(one.event, one.attempts) for one in queue.peek("slow")] == [("second", 0)] and not queue.dead_letters()


@pytest.mark.parametrize("send", [os.kill, getattr(os, "killpg", None)], ids=["one process", "all processes"])
@pytest.mark.parametrize("way", WAYS)
def test_handlers_finish_after_any_number_of_hang_ups(folder, way, send):
    with working(folder, WAYS[way]) as (queue, process):
        for _ in range(3):
            send(process.pid, signal.SIGHUP)
            for _ in range(20):  # The handler is still running.
                (folder / "stopping").unlink(missing_ok=True)
                appears(folder, "stopping")
        check_orderly_stop(folder, queue, process)


@pytest.mark.parametrize("way", WAYS)
def test_a_handler_can_print_after_its_terminal_has_closed(folder, way):
    ours, theirs = os.openpty()
    with working(folder, WAYS[way], theirs) as (queue, process):
        os.close(theirs)
        os.close(ours)
        appears(folder, "stopping")
        check_orderly_stop(folder, queue, process)


@pytest.mark.parametrize("way", WAYS)
def test_sigterm_after_a_hang_up_stops_at_once(folder, way):
    with working(folder, WAYS[way]) as (queue, process):
        process.send_signal(signal.SIGHUP)
        appears(folder, "stopping")
        process.terminate()
        assert process.wait(SECONDS) == 0
        assert [one.attempts for one in queue.peek("slow")] == [0, 0]


@pytest.mark.parametrize(
    ("command", "own"),
    [(["nohup", *WORK], ""), (["nohup", *WAYS["supervisor"]], ""), (WORK, "import"), (WORK, "hook"), (WORK, "chain")],
    ids=["nohup", "supervisor under nohup", "own handler", "own handler from a hook", "one that calls the former"],
)
def test_a_program_that_ignores_or_handles_it_continues(folder, command, own):
    with working(folder, command, OWN=own) as (_, process):
        os.killpg(process.pid, signal.SIGHUP)
        if own:
            appears(folder, "own")
        (folder / "first.go").touch()
        appears(folder, "second")
        assert process.poll() is None and not (folder / "stopping").exists()


def test_a_forked_process_of_a_handler_still_dies_of_it(folder):
    with working(folder, WORK) as (queue, _):
        queue.publish("fork", None)
        appears(folder, f"exit {-signal.SIGHUP}")
        assert not (folder / "stopping").exists()
