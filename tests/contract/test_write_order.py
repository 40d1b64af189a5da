"""Connections write to a SQLite file in the order in which they asked, and none depends on another one's end."""

from __future__ import annotations

import os
import signal
import sqlite3
import sys
import threading
import time
from contextlib import closing
from pathlib import Path

import pytest

import rqfast
from tests.contract.interrupted import HAS_TIMER
from tests.support.cluster import wait_until
from tests.support.processes import ChildProcess, join_all, remotes
from tests.support.storage import held
from tests.support.views import Address

pytestmark = [pytest.mark.slow, pytest.mark.skipif(sys.platform == "win32", reason="Windows has no lock with a queue")]

PROCESSES = 4
MESSAGES = 1000


def publish_forever(path: str, group: str) -> None:
    with rqfast.connect(path, busy_timeout=60) as queue:
        while True:
            queue.publish(group, 1)


def test_busy_processes_do_not_keep_others_out(tmp_path: Path) -> None:
    """Each one gets at least a quarter of its fair share."""
    path = str(tmp_path / "queue.db")
    rqfast.connect(path).close()
    groups = [f"g{n}" for n in range(PROCESSES)]
    processes = [ChildProcess(target=publish_forever, args=(path, group), daemon=True) for group in groups]
    for process in processes:
        process.start()
    try:
        with closing(sqlite3.connect(path)) as database:

            def published() -> dict[str, int]:
                return dict(
                    database.execute("SELECT group_id, count(*) FROM rqfast_5_messages GROUP BY group_id").fetchall()
                )

            wait_until("a message of each process", lambda: len(published()) == PROCESSES, timeout=60)
            before = published()
            end = sum(before.values()) + MESSAGES
            wait_until(f"{MESSAGES} messages", lambda: sum(published().values()) >= end, timeout=60)
            after = published()
    finally:
        for process in processes:
            process.kill()
            process.join(30)
    assert min(after[group] - before[group] for group in groups) >= MESSAGES / PROCESSES / 4


@pytest.mark.parametrize("how", ["killed", "stopped"])
def test_a_process_that_is_killed_or_stopped_while_it_holds_the_lock(tmp_path: Path, how: str) -> None:
    path = tmp_path / "queue.db"
    is_stopped = how == "stopped"
    with (
        remotes(Address(str(path), {}, "sync"), 0, busy_timeout=60) as (other,),
        rqfast.connect(path, busy_timeout=1 if is_stopped else 60) as queue,
    ):
        process = other.process.pid
        assert process is not None
        with held(path):
            # It gets the lock of the connections, and waits for SQLite's own.
            other.send("publish", "g", "other")
            time.sleep(0.5)
            os.kill(process, signal.SIGSTOP if is_stopped else signal.SIGKILL)
        try:
            for n in range(20):
                queue.publish("g", n)
            assert queue.stats().messages == 20
        finally:
            if is_stopped:
                os.kill(process, signal.SIGCONT)
        if is_stopped:
            assert other.receive() == 21


def interrupt_a_wait(path: str) -> None:
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    signal.signal(signal.SIGALRM, interrupt)
    with rqfast.connect(path, busy_timeout=60) as first, rqfast.connect(path, busy_timeout=60) as second:
        with held(Path(path)):
            thread = threading.Thread(target=first.publish, args=("g", "first"))
            thread.start()
            time.sleep(0.5)
            signal.setitimer(signal.ITIMER_REAL, 0.5)
            with pytest.raises(KeyboardInterrupt):
                second.publish("g", "interrupted")
        thread.join()
        first.publish("g", "first again")
        second.publish("g", "second")


@pytest.mark.skipif(not HAS_TIMER, reason="Windows has no setitimer")
def test_an_interrupt_during_the_wait(tmp_path: Path) -> None:
    """The call ends at once, and nobody waits for the lock that it asked for."""
    path = tmp_path / "queue.db"
    process = ChildProcess(target=interrupt_a_wait, args=(str(path),), daemon=True)
    process.start()
    join_all([process], 30)
    with rqfast.connect(path) as queue:
        events = [message.event for message in queue.peek("g", 10)]
    assert events in (["first", "first again", "second"], ["first", "first again", "interrupted", "second"])
