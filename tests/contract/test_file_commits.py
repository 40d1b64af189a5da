"""In a file, the commit of another program wakes a waiting claim without a hub (rule 10).

The regular polls must not be what finds a message. Their pause doubles with each poll that finds nothing, so the tests
first cause such polls until the next regular one is ten minutes away. A poll shows as a reading of the option `clock`.
"""

from __future__ import annotations

import asyncio
import os
import sqlite3
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import rqfast
from tests.support.cluster import wait_until
from tests.support.command import rqfast_command
from tests.support.processes import HAS_FORK, ChildProcess, join_all
from tests.support.script import run_python

pytestmark = pytest.mark.slow

NEVER = 600.0
SECONDS = 30.0
FRUITLESS_COMMITS = 25
# A poll reads the clock several times. It is over long before this many seconds without a reading.
QUIET = 0.03
TABLES = """
CREATE TABLE visits(id INTEGER PRIMARY KEY);
CREATE TABLE jobs(id INTEGER PRIMARY KEY, target TEXT, attempt INT DEFAULT 0, until REAL, token TEXT, payload);
CREATE INDEX jobs_claim ON jobs(target, id);
CREATE INDEX jobs_lease ON jobs(target, until) WHERE until IS NOT NULL;
"""
JOBS = rqfast.Inbox.describe(
    "jobs",
    id=rqfast.Column("id", generated=True),
    fifo_group="target",
    attempt=rqfast.Column("attempt", generated=True),
    locked_until="until",
    token="token",
    payload="payload",
)


class File:
    """A queue's file, with a clock that stands still and counts its readings."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.path = folder, str(folder / "queue.db")
        self.readings = 0
        self.options: dict[str, Any] = {"clock": self.clock, "max_poll": NEVER, "hub": False}
        rqfast.connect(self.path, **self.options).close()
        self.execute(TABLES)

    def clock(self) -> float:
        self.readings += 1
        return 1000.0

    def execute(self, script: str) -> None:
        with closing(sqlite3.connect(self.path, timeout=SECONDS)) as db:
            db.executescript(script)

    def publish(self, group: str, event: int) -> None:
        """Publish in another process."""
        connect = "rqfast.connect('queue.db', clock=lambda: 1000.0, hub=False)"
        done = run_python(self.folder, "-c", f"import rqfast\nwith {connect} as q: q.publish({group!r}, {event})")
        assert done.returncode == 0, done.stderr

    def put_off_regular_polls(self) -> None:
        """Commit to another table again and again, and wait for the poll that each commit causes."""
        for _ in range(FRUITLESS_COMMITS):
            before = self.readings
            self.execute("INSERT INTO visits DEFAULT VALUES")
            wait_until("a poll", lambda before=before: self.readings > before)
            self.wait_for_quiet()

    def wait_for_quiet(self) -> None:
        before = -1
        while before != (before := self.readings):
            time.sleep(QUIET)


@pytest.fixture
def file(tmp_path: Path) -> File:
    return File(tmp_path)


def in_thread(work: Callable[[], Any]) -> Future[Any]:
    future: Future[Any] = Future()

    def run() -> None:
        try:
            future.set_result(work())
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


@pytest.fixture(params=["sync", "async"])
def claimed(request: pytest.FixtureRequest, file: File) -> Callable[[], Future[Any]]:
    """Starts a waiting claim. Its result is the event."""

    def claim() -> Any:
        with rqfast.connect(file.path, **file.options) as queue:
            return queue.claim(wait=None).event

    async def claim_async() -> Any:
        async with rqfast.connect_async(file.path, **file.options) as queue:
            return (await queue.claim(wait=None)).event

    return lambda: in_thread(claim if request.param == "sync" else lambda: asyncio.run(claim_async()))


def test_a_commit_of_another_process_wakes_a_waiting_claim(file: File, claimed: Any) -> None:
    event = claimed()
    file.put_off_regular_polls()
    file.publish("g", 7)
    assert event.result(SECONDS) == 7


def test_a_claim_that_commits_wake_in_vain_writes_nothing(file: File, claimed: Any) -> None:
    event = claimed()
    file.put_off_regular_polls()
    with closing(sqlite3.connect(file.path, isolation_level=None)) as db:
        version = db.execute("PRAGMA data_version").fetchall()
        for _ in range(5):
            before = file.readings
            db.execute("INSERT INTO visits DEFAULT VALUES")
            wait_until("a poll", lambda before=before: file.readings > before)
        file.wait_for_quiet()
        assert db.execute("PRAGMA data_version").fetchall() == version
    file.publish("g", 7)
    assert event.result(SECONDS) == 7


def test_a_restore_wakes_a_waiting_claim(file: File, claimed: Any) -> None:
    file.publish("g", 7)
    assert rqfast_command(file.folder, "backup", "backup.db", "--url", file.path).returncode == 0
    with rqfast.connect(file.path, **file.options) as queue:
        queue.ack(queue.claim())
    event = claimed()
    file.put_off_regular_polls()
    done = rqfast_command(file.folder, "restore", "backup.db", "--url", file.path, "--yes")
    assert done.returncode == 0, done.stderr
    assert event.result(SECONDS) == 7


def test_threads_are_woken_whichever_of_them_leaves_first(file: File) -> None:
    with rqfast.connect(file.path, **file.options) as queue:
        leases = [in_thread(lambda n=n: queue.claim(prefix=f"{n}/", wait=None)) for n in range(4)]
        for n in (1, 3, 0, 2):
            file.put_off_regular_polls()
            file.publish(f"{n}/g", n)
            assert leases[n].result(SECONDS).event == n


def test_closing_ends_the_claims_of_all_threads(file: File) -> None:
    with rqfast.connect(file.path, **file.options) as queue:
        leases = [in_thread(lambda: queue.claim(wait=None)) for _ in range(3)]
        file.put_off_regular_polls()
    assert [type(lease.exception(SECONDS)) for lease in leases] == [rqfast.Closed] * 3


@pytest.mark.parametrize("source", ["prefixes", "inbox"])
def test_a_commit_of_another_program_wakes_an_idle_worker(file: File, source: str) -> None:
    worker, seen = rqfast.Worker(file.path, **file.options), []
    if source == "inbox":
        worker.subscriber(JOBS, name="jobs")(seen.append)
    else:
        for n in range(12):
            worker.subscriber(prefix=f"{n}/", name=f"tenant {n}")(seen.append)
    ended = in_thread(lambda: asyncio.run(worker.serve()))
    try:
        file.put_off_regular_polls()
        if source == "inbox":
            file.execute("INSERT INTO jobs(target, payload) VALUES ('crm', '7')")
        else:
            file.publish("11/g", 7)
        wait_until("the message", lambda: seen == [7])
    finally:
        worker.stop()
        ended.result(SECONDS)


def wait_across_a_fork(folder: Path) -> None:
    """A fork closes the connection of a waiting claim. The child waits with the same transport."""
    file = File(folder)
    with rqfast.connect(file.path, **file.options) as queue:

        def is_woken(prefix: str, lease: Future[Any]) -> None:
            file.put_off_regular_polls()
            file.publish(f"{prefix}g", 7)
            assert lease.result(SECONDS).event == 7

        def wait_in_child() -> None:
            is_woken("child/", in_thread(lambda: queue.claim(prefix="child/", wait=None)))

        lease = in_thread(lambda: queue.claim(prefix="parent/", wait=None))
        file.put_off_regular_polls()
        if (child := os.fork()) == 0:
            os._exit(in_thread(wait_in_child).exception() is not None)
        assert os.waitpid(child, 0)[1] == 0
        is_woken("parent/", lease)


@pytest.mark.skipif(not HAS_FORK, reason="Windows has no fork")
def test_commits_wake_both_sides_of_a_fork(tmp_path: Path) -> None:
    process = ChildProcess(target=wait_across_a_fork, args=(tmp_path,), daemon=True)
    process.start()
    join_all([process], 90)
