"""`rqfast work` outlasts an outage of its database, wherever that meets it."""

import os
import signal
import subprocess
import sys
from contextlib import contextmanager

import pytest

import rqfast
from tests.cli.workers import done, pids, wait
from tests.support.command import COMMAND, SECONDS, environment, rqfast_command
from tests.support.ports import NOWHERE
from tests.support.proxy import ProxiedCluster
from tests.support.views import queue_name

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform == "win32", reason="sends signals")]

JOBS = """
import atexit, os, rqfast
def once(name):
    assert name not in vars(rqfast), f"{name} has run before in this process"
    setattr(rqfast, name, True)
once("the module")
atexit.register(print, "the exit hook ran")
assert "IS_SET_UP" not in os.environ
os.environ["IS_SET_UP"] = "1"
URL, OPTIONS = os.environ["SHOP_URL"], dict(queue=os.environ["SHOP_QUEUE"], connect_retries=1, discover=False)
worker = rqfast.Worker(URL, max_poll=0.05, **OPTIONS)
@worker.subscriber(max_attempts=9, dead_letter=True)
def note(event: str):
    with open("done.txt", "a") as file:
        file.write(event + "\\n")
"""
# What needs the database first.
STARTS = {
    "worker": "",
    "module": "os.chdir('tmp'); queue = rqfast.connect(URL, **OPTIONS); os.chdir('..')",
    "hook": """
worker = rqfast.Worker("other.db")
worker.subscriber()(note)
@worker.on_startup
async def fetch(db):
    once("the hook")
    async with rqfast.connect_async(URL, **OPTIONS) as queue:
        await worker.publish("g", (await queue.peek("g"))[0].event)
""",
}


@contextmanager
def working(folder, code, url, queue, *options, start=COMMAND):
    (folder / "jobs.py").write_text(JOBS + code)
    command = [*start, "work", "jobs:worker", "--create", *options]
    env = environment(folder) | {"SHOP_URL": url, "SHOP_QUEUE": queue}
    with (
        (folder / "work.log").open("w") as log,
        subprocess.Popen(command, env=env, stdout=log, stderr=log) as process,
    ):
        try:
            yield process
        finally:
            process.kill()


def wait_for_lines(folder, process, text, count):
    log = folder / "work.log"
    wait(folder, text, lambda: process.poll() is not None or log.read_text().count(text) >= count)
    assert process.poll() is None, log.read_text()


def wait_for_failed_starts(folder, process, processes):
    """Wait for more of them than end the command if they have another reason."""
    for text in ["cannot start yet"] if processes == 1 else [f"process {n} could not reach" for n in (1, 2)]:
        wait_for_lines(folder, process, text, 3)


@pytest.mark.cluster("one node")
@pytest.mark.parametrize("processes", [1, 2])
@pytest.mark.parametrize("start", STARTS)
def test_an_outage_at_the_start(one_node, folder, start, processes):
    name = queue_name()
    with rqfast.connect(one_node.url, queue=name) as queue, ProxiedCluster(one_node) as proxied:
        queue.publish("g", "one")
        proxied.down()
        with working(folder, STARTS[start], proxied.url, name, "--processes", str(processes)) as process:
            wait_for_failed_starts(folder, process, processes)
            proxied.up()
            wait(folder, "the message", lambda: ["one"] in done(folder))
            process.terminate()
            assert process.wait(SECONDS) == 0
    # The process only starts again if the user's code has failed.
    exits = (folder / "work.log").read_text().count("the exit hook ran")
    assert exits == 1 if (start, processes) == ("worker", 1) else exits > 3


@pytest.mark.cluster("one node")
def test_all_processes_die_during_an_outage(one_node, folder):
    name = queue_name()
    with (
        rqfast.connect(one_node.url, queue=name) as queue,
        ProxiedCluster(one_node) as proxied,
        working(folder, "", proxied.url, name, "--processes", "2") as process,
    ):
        wait_for_lines(folder, process, "serves note", 2)
        proxied.down()
        for pid in pids(folder):
            os.kill(pid, signal.SIGKILL)
        wait_for_failed_starts(folder, process, 2)
        proxied.up()
        queue.publish("g", "after")
        wait(folder, "the message", lambda: done(folder) == [["after"]])


@pytest.mark.parametrize("processes", ["1", "2"])
def test_a_signal_ends_the_wait(folder, processes):
    with working(folder, "", NOWHERE, "shop", "--processes", processes) as process:
        wait_for_lines(folder, process, "cannot start yet", 1)
        process.terminate()
        assert process.wait(SECONDS) == 0
    assert processes == "2" or "It never reached the database." in (folder / "work.log").read_text()


def test_a_signal_prevents_the_restart(folder):
    with working(folder, STARTS["module"], NOWHERE, "shop") as process:
        wait_for_lines(folder, process, "cannot start yet", 1)
        process.terminate()
        # If the pause is over, the new process dies of the signal, as any that is still starting.
        assert process.wait(SECONDS) in (0, -signal.SIGTERM)


def test_the_exit_hooks_of_a_script_run_once_before_each_restart(folder):
    lock = repr(str(folder / "lock"))
    script = f"import atexit, os, rqfast.cli; os.mkdir({lock}); atexit.register(os.rmdir, {lock}); rqfast.cli.main()"
    with working(folder, STARTS["module"], NOWHERE, "shop", start=(sys.executable, "-c", script)) as process:
        wait_for_failed_starts(folder, process, 1)
    assert "Traceback" not in (folder / "work.log").read_text()


def test_a_script_that_makes_up_the_arguments_does_not_run_again(folder):
    (folder / "jobs.py").write_text(JOBS + STARTS["module"])
    script = "import sys, rqfast.cli; sys.argv[1:] = 'work', 'jobs:worker'; sys.exit(rqfast.cli.main())"
    env = environment(folder) | {"SHOP_URL": NOWHERE, "SHOP_QUEUE": "shop"}
    ran = subprocess.run([sys.executable, "-c", script], env=env, capture_output=True, text=True, timeout=SECONDS)
    assert ran.returncode == 2 and "connection refused" in ran.stderr and "retrying" not in ran.stderr


@pytest.mark.parametrize("processes", ["1", "2"])
def test_a_burst_gives_up(folder, processes):
    (folder / "jobs.py").write_text(JOBS)
    options = ["--burst", "--processes", processes]
    ran = rqfast_command(folder, "work", "jobs:worker", *options, SHOP_URL=NOWHERE, SHOP_QUEUE="shop")
    assert ran.returncode == 3 and "connection refused" in ran.stderr
