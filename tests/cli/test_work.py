"""`rqfast work` runs one or several processes until it is stopped, and restarts those that fail."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

import rqfast
from tests.cli.place import Place
from tests.cli.workers import done, pids, runs, wait
from tests.support.cluster import free_port
from tests.support.command import COMMAND, SECONDS, call, environment, rqfast_command
from tests.support.ports import NOWHERE

# The handler records each message and the process that handled it.
JOBS = """
import os, rqfast
VERSION = 1
worker = rqfast.Worker(name="jobs", visibility=2, max_poll=0.05)
@worker.on_startup
async def seed(db):
    if os.path.exists("no_orders"):
        raise LookupError("there are no orders")
@worker.subscriber(max_attempts=9, dead_letter=True)
def note(event: str) -> None:
    must_die = event == "die" and os.path.exists("mortal")  # A test removes the file when it sees the line.
    with open("done.txt", "a") as file:
        file.write(f"{event} {os.getpid()} {VERSION}\\n")
    if must_die:
        os._exit(3)
    if event == "fail":
        raise ValueError("\\x1b[31mred")
    if event == "stop":
        worker.stop()
"""
NO_TABLE = "rqfast.Inbox.describe('gone', id='a', payload='b', locked_until='c')"

pytestmark = pytest.mark.skipif(sys.platform == "win32", reason="sends signals")


@contextmanager
def working(folder: Path, *arguments: str, visibility: int = 2) -> Iterator[subprocess.Popen[str]]:
    """Run `rqfast work jobs:worker` with its log in work.log."""
    (folder / "jobs.py").write_text(JOBS.replace("visibility=2", f"visibility={visibility}"))
    with (
        (folder / "work.log").open("w") as log,
        subprocess.Popen(
            [*COMMAND, "work", "jobs:worker", *arguments],
            env=environment(folder) | {"PYTHONDONTWRITEBYTECODE": "1"},
            cwd=folder,
            stdout=subprocess.PIPE,
            stderr=log,
            text=True,
        ) as process,
    ):
        try:
            yield process
        finally:
            process.kill()


def stopped(process: subprocess.Popen[str], number: int) -> tuple[int, str]:
    """Send a signal. Return exit status and output."""
    process.send_signal(number)
    out, _ = process.communicate(timeout=SECONDS)
    return process.returncode, out


@pytest.mark.slow
def test_it_works_until_it_is_stopped(place: Place, folder: Path) -> None:
    with place.open() as transport, working(folder, *place.options, "--json") as process:
        transport.publish("g", "one")
        wait(folder, "the message", lambda: bool(done(folder)))
        status, out = stopped(process, signal.SIGTERM)
        assert status == 0 and json.loads(out)["acked"] == 1
        assert transport.stats().messages == 0
    assert "worker 'jobs' serves note" in (folder / "work.log").read_text()


@pytest.mark.slow
@pytest.mark.parametrize("processes", ["1", "2"])
def test_a_burst_ends_when_nothing_is_ready(place: Place, folder: Path, processes: str) -> None:
    with place.open() as transport:
        transport.publish_many((f"g{n}", "now") for n in range(5))
        transport.publish("g0", "later", delay=3600)
        with working(folder, *place.options, "--burst", "--processes", processes) as process:
            assert process.wait(SECONDS) == 0
        assert [event for event, *_ in done(folder)] == ["now"] * 5 and transport.stats().messages == 1


@pytest.mark.slow
def test_a_burst_waits_for_the_messages_of_a_process_that_died(place: Place, folder: Path) -> None:
    (folder / "mortal").touch()
    with place.open() as transport:
        transport.publish_many([("g", "die"), ("g", "after")])
        with working(folder, *place.options, "--burst", "--processes", "2", visibility=600) as process:
            wait(folder, "the death", lambda: "restarting" in (folder / "work.log").read_text())
            (folder / "mortal").unlink()
            assert process.wait(SECONDS) == 0
        assert done(folder)[-1][0] == "after" and transport.stats().messages == 0


def test_a_burst_cannot_reload() -> None:
    ran = call("work", "jobs:worker", "--burst", "--reload")
    assert ran.status == 2 and "either --burst or --reload" in ran.err


@pytest.mark.slow
def test_a_database_that_is_not_there_is_told_soon(folder: Path) -> None:
    with working(folder, "--url", NOWHERE) as process:
        told = f"waiting for a leader at {NOWHERE} (connection refused)"
        wait(folder, "the line", lambda: told in (folder / "work.log").read_text())
        assert process.poll() is None
        status, out = stopped(process, signal.SIGINT)
    assert (status, out) == (0, "Worker stopped. It never reached the database.\n")
    assert (folder / "work.log").read_text().count("waiting for a leader") == 1


@pytest.mark.slow
def test_the_log_colours_no_terminal(folder: Path) -> None:
    with rqfast.connect("q.db") as transport, working(folder, "--url", "q.db") as process:
        transport.publish("g", "fail")
        wait(folder, "the failure", lambda: "ValueError" in (folder / "work.log").read_text())
        stopped(process, signal.SIGTERM)
    said = (folder / "work.log").read_text()
    assert "\\x1b[31mred" in said and "\x1b" not in said
    assert "\n  File " in said


@pytest.mark.slow
def test_of_several_one_that_dies_is_started_again_and_its_leases_end(folder: Path) -> None:
    (folder / "mortal").touch()
    arguments = ("--url", "q.db", "--processes", "2")
    with rqfast.connect("q.db") as transport, working(folder, *arguments, visibility=9999) as process:
        transport.publish("g", "die")
        # The process dies during each attempt. The supervisor ends its lease, so another process gets the message.
        wait(folder, "two deaths", lambda: len(done(folder)) >= 2)
        (folder / "mortal").unlink()
        wait(folder, "the last attempt", lambda: transport.stats().messages == 0)
        wait(folder, "the next processes", lambda: len(pids(folder)) >= 4)
        assert len({pid for _, pid, _ in done(folder)}) >= 3
        assert stopped(process, signal.SIGINT) == (0, ""), (folder / "work.log").read_text()
    assert "failed (exit code 3), restarting in " in (folder / "work.log").read_text()
    assert not any(map(runs, pids(folder)))


@pytest.mark.slow
@pytest.mark.parametrize("processes", [1, 2])
def test_one_port_has_the_metrics_of_all_processes(processes: int, folder: Path) -> None:
    pytest.importorskip("prometheus_client")
    port = free_port()
    arguments = ("--url", "q.db", "--processes", str(processes), "--metrics-port", str(port))
    with rqfast.connect("q.db") as transport, working(folder, *arguments) as process:
        transport.publish_many((f"g{n}", "work") for n in range(20))
        wait(folder, "the messages", lambda: transport.stats().messages == 0)
        wait(folder, "all processes", lambda: len(scrape(port, "python_info")) == processes)
        wait(folder, "all counts", lambda: sum(scrape(port, "rqfast_handled_total")) == 20)
        assert stopped(process, signal.SIGTERM)[0] == 0


def scrape(port: int, name: str) -> list[float]:
    """Return the values of a metric."""
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=SECONDS) as reply:
        lines = reply.read().decode().splitlines()
    return [float(line.split()[-1]) for line in lines if line.startswith(name + "{")]


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="bounds the files of another process")
def test_a_start_that_fails_leaves_the_others_alone(folder: Path) -> None:
    import resource

    with rqfast.connect("q.db") as transport, working(folder, "--url", "q.db", "--processes", "2") as process:
        transport.publish("g", "one")
        wait(folder, "the message", lambda: bool(done(folder)))
        wait(folder, "both to run", lambda: len(pids(folder)) == 2)
        before = resource.prlimit(process.pid, resource.RLIMIT_NOFILE)
        resource.prlimit(process.pid, resource.RLIMIT_NOFILE, (3, before[1]))
        victim, other = pids(folder)
        os.kill(victim, signal.SIGKILL)
        wait(folder, "a start that fails", lambda: "cannot start process" in (folder / "work.log").read_text())
        resource.prlimit(process.pid, resource.RLIMIT_NOFILE, before)
        wait(folder, "a start that does not", lambda: len(pids(folder)) == 3)
        assert runs(other)
        assert stopped(process, signal.SIGTERM) == (0, ""), (folder / "work.log").read_text()


@pytest.mark.slow
def test_the_traceback_of_a_start_up_hook_is_shown(folder: Path) -> None:
    (folder / "jobs.py").write_text(JOBS)
    (folder / "no_orders").touch()
    ran = rqfast_command(folder, "work", "jobs:worker", "--url", "q.db", "--create")
    assert ran.returncode == 1
    assert "start-up hook seed of worker 'jobs' failed\nTraceback (most recent call last):\n  File " in ran.stderr
    assert ran.stderr.endswith('raise LookupError("there are no orders")\nLookupError: there are no orders\n')
    assert "rqfast/" not in ran.stderr and "bug in rqfast" not in ran.stderr


@pytest.mark.slow
def test_several_that_cannot_start_are_given_up(folder: Path) -> None:
    (folder / "jobs.py").write_text(JOBS)
    (folder / "no_orders").touch()
    ran = rqfast_command(folder, "work", "jobs:worker", "--url", "q.db", "--create", "--processes", "2")
    assert ran.returncode == 1
    assert ran.stderr.count("LookupError: there are no orders") >= 6
    assert "every process failed to start 3 times in a row, giving up\n" in ran.stderr


@pytest.mark.slow
@pytest.mark.parametrize(
    ("code", "status", "told"),
    [
        ("raise SystemExit(7)", 7, "failed (exit code 7)"),
        ("raise SystemExit('set SHOP_KEY first')", 1, "set SHOP_KEY first"),
        ("os.kill(os.getpid(), 9)", 1, "was killed (signal 9)"),
        ("raise SystemExit(3)", 3, "failed (exit code 3)"),
        (
            f"worker.subscriber({NO_TABLE}, name='t')(note)",
            1,
            "gone",
        ),
    ],
    ids=["exit code", "exit with text", "killed", "exit code of an outage", "no table"],
)
def test_any_error_before_the_start_ends_the_command(folder, code, status, told):
    (folder / "jobs.py").write_text(JOBS + code)
    ran = rqfast_command(folder, "work", "jobs:worker", "--create", "--processes", "2", RQFAST_URL="q.db")
    assert ran.returncode == status and told in ran.stderr and "giving up" in ran.stderr, ran.stderr


@pytest.mark.slow
def test_an_error_in_the_import_names_the_line_of_the_user(folder):
    (folder / "jobs.py").write_text("import os\nos.environ['SHOP_KEY']")
    plain, debug = (rqfast_command(folder, "work", "jobs:worker", *more).stderr for more in ((), ("--debug",)))
    assert "jobs.py, line 2)" in plain and "Traceback" not in plain and "Traceback" in debug


@pytest.mark.slow
def test_processes_that_die_in_a_handler_are_not_given_up(folder):
    (folder / "mortal").touch()
    with rqfast.connect("q.db") as transport:
        transport.publish_many((group, "die") for group in "ab")
        with working(folder, "--url", "q.db", "--processes", "2") as process:
            wait(folder, "four deaths of each", lambda: len(pids(folder)) >= 9)
            (folder / "mortal").unlink()
            wait(folder, "the messages", lambda: transport.stats().messages == 0)
            assert stopped(process, signal.SIGTERM)[0] == 0


@pytest.mark.slow
def test_workers_end_with_what_started_them_and_by_themselves(folder: Path) -> None:
    with rqfast.connect("q.db") as transport, working(folder, "--url", "q.db", "--processes", "2") as process:
        transport.publish("g", "one")
        wait(folder, "the message", lambda: bool(done(folder)))
        pids = [int(pid) for pid in re.findall(r" pid ([0-9]+)", (folder / "work.log").read_text())]
        assert len(pids) == 2
        process.kill()
        process.wait()
        wait(folder, "its workers to end", lambda: not any(map(runs, pids)))
        transport.publish("g", "stop")
    with rqfast.connect("q.db") as transport, working(folder, "--url", "q.db", "--reload", "--json") as process:
        assert process.wait(SECONDS) == 0, (folder / "work.log").read_text()
    assert "process 1 has finished" in (folder / "work.log").read_text()


@pytest.mark.slow
def test_reload_starts_again_when_a_source_changes(folder: Path) -> None:
    with rqfast.connect("q.db") as transport, working(folder, "--url", "q.db", "--reload") as process:
        transport.publish("g", "one")
        wait(folder, "the message", lambda: len(done(folder)) == 1)
        (folder / "jobs.py").write_text("this is no Python")
        wait(folder, "the fault to be told", lambda: "cannot import module" in (folder / "work.log").read_text())
        (folder / "jobs.py").write_text(JOBS.replace("VERSION = 1", "VERSION = 22"))
        transport.publish("g", "two")
        wait(folder, "the message of the new version", lambda: len(done(folder)) == 2)
        assert [(event, version) for event, _, version in done(folder)] == [("one", "1"), ("two", "22")]
        assert stopped(process, signal.SIGTERM) == (0, "")


@pytest.mark.parametrize(
    ("target", "told"),
    [
        ("jobs", "expected MODULE:NAME such as shop.jobs:worker, got 'jobs'"),
        ("nojobs:worker", "cannot import module nojobs: ModuleNotFoundError"),
        ("jobs:boss", "module jobs has no boss"),
        ("jobs:VERSION", "jobs:VERSION must be an rqfast.Worker, got int"),
        ("jobs:rqfast", "jobs:rqfast must be an rqfast.Worker, got module"),
        ("broken:worker", "cannot import module broken: ZeroDivisionError: division by zero ("),
    ],
)
def test_a_worker_that_is_none(target: str, told: str, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (folder / "jobs.py").write_text(JOBS)
    (folder / "broken.py").write_text("1 / 0")
    monkeypatch.delitem(sys.modules, "jobs", raising=False)
    ran = call("work", target, "--url", "q.db")
    assert (ran.status, ran.out) == (2, "") and told in ran.err and ran.err.count("\n") == 1


@pytest.mark.slow
def test_a_queue_that_is_not_there_is_made_only_with_create(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (folder / "jobs.py").write_text(JOBS)
    monkeypatch.delitem(sys.modules, "jobs", raising=False)
    ran = call("work", "jobs:worker", "--url", "q.db")
    assert ran.status == 2 and ran.err.splitlines()[-1].startswith("rqfast work: there is no file "), ran
    assert ran.err.endswith("q.db; check --url and --queue, or create it with --create\n")
    assert not (folder / "q.db").exists()
    rqfast.connect("q.db").close()
    for more in ([], ["--processes", "2"]):
        ran = rqfast_command(folder, "work", "jobs:worker", "--url", "q.db", "--queue", "nix", *more)
        assert ran.returncode == 2 and "'nix' is not in this database; queues that are: (default); check" in ran.stderr
    with working(folder, "--url", "q.db", "--queue", "nix", "--create") as process:
        wait(folder, "the queue to be made", lambda: "serves note" in (folder / "work.log").read_text())
        assert stopped(process, signal.SIGTERM)[0] == 0
    rqfast.connect("q.db", queue="nix", create=False).close()


@pytest.mark.slow
def test_a_worker_serves_the_only_queue_or_the_one_in_the_environment(folder: Path) -> None:
    (folder / "jobs.py").write_text(JOBS)
    for name, variables in (("orders", {}), ("mails", {"RQFAST_QUEUE": "mails"})):
        with rqfast.connect("q.db", queue=name) as transport:
            transport.publish("g", "stop")
        ran = rqfast_command(folder, "work", "jobs:worker", "--url", "q.db", **variables)
        assert ran.returncode == 0 and "Messages: 1 claimed" in ran.stdout, ran


def test_the_worker_keeps_what_it_names() -> None:
    worker = rqfast.Worker("q.db", name="jobs", queue="orders")
    worker.use()
    worker.use("q.db", queue="orders")
    for given in ({"url": "other.db"}, {"queue": "other"}):
        with pytest.raises(rqfast.ConfigError, match=r"'jobs' already has a (url|queue)"):
            worker.use(**given)
