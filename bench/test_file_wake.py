"""How soon a program that waits on a file gets the message of another process, and what waiting costs."""

from __future__ import annotations

import json
import multiprocessing
import random
import sqlite3
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from multiprocessing.connection import Connection
from statistics import median
from typing import Any, NamedTuple

import pytest

import rqfast

from .harness.events import PREFIX, event_of
from .harness.machine import on_all_cores
from .harness.report import Report, Row
from .harness.servers import Server
from .harness.sizes import Sizes
from .programs import waiting
from .programs.workers import INBOX, TABLE

pytestmark = [pytest.mark.only(0), pytest.mark.timeout(300)]
ON_FILES_TOO = True

MAX_DELAY_MS, MAX_IDLE_PERCENT = 15, 2.5
# After this many seconds without a message, the regular polls have reached their longest interval.
REST = 0.7
LONGEST_WAIT = 30.0
NEIGHBOUR_PAUSE = 0.002


class Case(NamedTuple):
    """A waiting program, and whether its messages come through the inbox."""

    title: str
    program: Callable[[str, waiting.Handle], None]
    to_inbox: bool = False


LARGE_WORKER = partial(waiting.work, prefixes=waiting.PREFIXES, has_inbox=True)
CASES = {
    "blocking": Case("a blocking claim", waiting.claim),
    "threads": Case(f"blocking claims of {waiting.THREADS} threads", waiting.claim_in_threads),
    "async": Case("an async claim", waiting.claim_async),
    "worker": Case("a worker", waiting.work),
    "prefixes": Case(f"a worker with {waiting.PREFIXES} prefixes", partial(waiting.work, prefixes=waiting.PREFIXES)),
    "inbox": Case(f"the inbox of a worker with {waiting.PREFIXES} prefixes", LARGE_WORKER, to_inbox=True),
}
USUAL = ("blocking", "worker")


def wait(name: str, path: str, parent: Connection) -> None:
    """Run a program, and send the time of each message. Answer each request with the processor time so far."""

    def answer() -> None:
        while parent.recv():
            parent.send(time.process_time())

    threading.Thread(target=answer, daemon=True).start()
    CASES[name].program(path, lambda event: parent.send((event["number"], time.monotonic())))


def commit_forever(path: str) -> None:
    """Write to a table that nobody waits for."""
    with closing(sqlite3.connect(path, isolation_level=None)) as db:
        db.execute("PRAGMA synchronous=OFF")
        while True:
            db.execute("INSERT INTO visits DEFAULT VALUES")
            time.sleep(NEIGHBOUR_PAUSE)


@contextmanager
def running(target: Callable[..., None] | None, *arguments: Any) -> Iterator[None]:
    """Run a function in another process during the block."""
    if target is None:
        yield
        return
    process = multiprocessing.get_context("spawn").Process(target=target, args=arguments, daemon=True)
    with on_all_cores():
        process.start()
    try:
        yield
        assert process.is_alive(), "a process has ended, see its stderr"
    finally:
        process.kill()
        process.join()


def receive(child: Connection) -> Any:
    assert child.poll(LONGEST_WAIT), f"waited {LONGEST_WAIT:g} s for the program"
    return child.recv()


def delay_of(publish: Callable[[Any], object], number: int, child: Connection) -> float:
    """Return the milliseconds from the end of a publish until the program has the message."""
    publish(event_of(number))
    published = time.monotonic()
    received, at = receive(child)
    assert received == number, "a message was lost or doubled"
    return (at - published) * 1000


def idle_percent(child: Connection, seconds: float) -> float:
    """Return the share of a core that the program uses."""
    child.send(True)
    before, start = receive(child), time.monotonic()
    time.sleep(seconds)
    child.send(True)
    return (receive(child) - before) / (time.monotonic() - start) * 100


@pytest.mark.parametrize("is_busy", [False, pytest.param(True, marks=pytest.mark.full)], ids=["quiet", "busy"])
@pytest.mark.parametrize("name", [pytest.param(n, marks=() if n in USUAL else pytest.mark.full) for n in CASES])
def test_file_wake(server: Server, report: Report, sizes: Sizes, name: str, is_busy: bool) -> None:
    case, (child, parent) = CASES[name], multiprocessing.Pipe()

    def measure() -> tuple[float, float]:
        with rqfast.connect(server.url) as queue:
            for statement in [*TABLE, "CREATE TABLE visits(id INTEGER PRIMARY KEY)"]:
                rqfast.Database(queue).execute(statement)
            insert = f"INSERT INTO {INBOX.table}(target, payload) VALUES ('crm', ?)"

            def publish(event: Any) -> None:
                if case.to_inbox:
                    rqfast.Database(queue).execute(insert, json.dumps(event))
                else:
                    queue.publish(f"{PREFIX}7", event)

            with running(wait, name, server.url, parent), running(commit_forever if is_busy else None, server.url):
                # The first message also waits for the start of the program.
                delay_of(publish, -1, child)
                delays = []
                for number in range(sizes.wakes):
                    time.sleep(REST + random.uniform(0.0, 0.5))
                    delays.append(delay_of(publish, number, child))
                time.sleep(2 * REST)
                return median(delays), idle_percent(child, sizes.idle / 3)

    delay, idle = measure()
    title = f"{case.title}, while another program commits all the time" if is_busy else case.title
    for what, unit, value, goal in [
        ("median delay of a message from another process", "ms", delay, MAX_DELAY_MS),
        ("processor time while it waits", "% of a core", idle, MAX_IDLE_PERCENT),
    ]:
        row = Row("idle", server.name, f"{title}: {what}", "", unit, [value], [], None if is_busy else goal, True)
        report.add(row)
