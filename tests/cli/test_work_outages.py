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
def working(folder, code, url, queue, *options):
    (folder / "jobs.py").write_text(JOBS + code)
    command = [*COMMAND, "work", "jobs:worker", "--create", *options]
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
@pytest.mark.parametrize(("start", "processes"), [("worker", 1), *((start, 2) for start in STARTS)])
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


BUFFERED_LOG = """
import logging.handlers
audit = rqfast.connect("audit.db")
class Publish(logging.Handler):
    def emit(self, record):
        audit.publish_soon("log", record.args[0])
logging.getLogger("audit").addHandler(logging.handlers.MemoryHandler(1000, target=Publish()))
for n in range(20):
    logging.getLogger("audit").warning("line %d", n)
"""


@pytest.mark.parametrize("options", [[], ["--burst"]], ids=["serving", "burst"])
@pytest.mark.parametrize("start", ["module", "hook"])
def test_a_single_process_exits_if_the_outage_meets_its_own_code(folder, start, options):
    with working(folder, BUFFERED_LOG + STARTS[start], NOWHERE, "shop", *options) as process:
        assert process.wait(SECONDS) == 3
    log = (folder / "work.log").read_text()
    assert "connection refused" in log and "retrying" not in log and log.count("the exit hook ran") == 1
    with rqfast.connect(folder / "audit.db") as audit:
        assert [message.event for message in audit.peek("log", 100)] == list(range(20))


def test_a_script_does_not_start_again_for_its_locale(folder):
    script = f"import rqfast.cli\n{BUFFERED_LOG}\nprint('started', flush=True)\nrqfast.cli.main()"
    env = environment(folder) | {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0", "RQFAST_NOTE": "é"}
    ran = subprocess.run([sys.executable, "-c", script, "--help"], env=env, capture_output=True, timeout=SECONDS)
    assert ran.stdout.count(b"started\n") == 1
    with rqfast.connect(folder / "audit.db") as audit:
        assert audit.stats().messages == 20


@pytest.mark.parametrize("processes", ["1", "2"])
def test_a_burst_gives_up(folder, processes):
    (folder / "jobs.py").write_text(JOBS)
    options = ["--burst", "--processes", processes]
    ran = rqfast_command(folder, "work", "jobs:worker", *options, SHOP_URL=NOWHERE, SHOP_QUEUE="shop")
    assert ran.returncode == 3 and "connection refused" in ran.stderr
