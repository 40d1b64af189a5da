"""A file that rqfast has created returns the space of a backlog by itself."""

from __future__ import annotations

import gc
import os
import sqlite3
import sys
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import pytest

import rqfast
from tests.support.cluster import wait_until
from tests.support.command import call
from tests.support.hub import HubInThread
from tests.support.views import Address, View, open_address

MESSAGES, EVENT = 2000, "x" * 10_000
SMALL = 3_000_000


def size(path: Path) -> int:
    return sum(file.stat().st_size for file in (path, Path(f"{path}-wal")) if file.exists())


def fill(view: View, messages: int = MESSAGES) -> None:
    view.publish_many((f"g{number % 200}", EVENT) for number in range(messages))


def ack_all(view: View) -> None:
    while leases := view.claim_many(limit=100):
        view.ack_many(leases)


def drop_dead_letters(view: View) -> None:
    while leases := view.claim_many(limit=100):
        view.dead_letter_many(leases, "broken")
    view.drop_dead_letters(range(1, MESSAGES + 1))


def end_history(view: View) -> None:
    view.keep_history(3600)
    ack_all(view)
    view.keep_history(None)


def purge(view: View) -> None:
    view.purge(everything=True)


def shrinking_threads() -> list[threading.Thread]:
    return [thread for thread in threading.enumerate() if thread.name == "rqfast: shrink"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("mode", "empty"),
    [("sync", ack_all), ("async", purge), ("hub", ack_all), ("sync", drop_dead_letters), ("async", end_history)],
)
def test_an_idle_file_shrinks(tmp_path: Path, mode: str, empty: Callable[[View], None]) -> None:
    if mode == "hub" and sys.platform == "win32":
        pytest.skip("Python on Windows has no Unix sockets")
    path = tmp_path / "queue.db"
    with rqfast.connect(path) as producer:
        fill(producer)
    with ExitStack() as stack:
        options: dict[str, Any] = {"hub": stack.enter_context(HubInThread(str(path))).address} if mode == "hub" else {}
        view = stack.enter_context(open_address(Address(str(path), options, "async" if mode == "async" else "sync")))
        assert size(path) > 20_000_000
        empty(view)
        wait_until("the file and its log to shrink", lambda: size(path) < SMALL, 60)
        wait_until("the thread to end", lambda: not shrinking_threads())


@pytest.mark.slow
@pytest.mark.parametrize("colour", ["sync", "async"])
def test_closing_shrinks_the_file_and_keeps_the_other_messages(tmp_path: Path, colour: str) -> None:
    path = tmp_path / "queue.db"
    with rqfast.connect(path, queue="other") as other:
        with open_address(Address(str(path), {}, colour)) as view:
            fill(view)
            fill(other, 100)
            purge(view)
        assert size(path) < SMALL
        assert [lease.event for lease in other.claim_many(limit=200)] == [EVENT] * 100
    assert not shrinking_threads()
    assert call("verify", "--url", str(path)).status == 0


@pytest.mark.slow
def test_a_busy_file_shrinks(tmp_path: Path) -> None:
    path = tmp_path / "queue.db"
    with rqfast.connect(path) as queue:
        fill(queue)
        purge(queue)

        def is_small() -> bool:
            queue.publish("g", 1)
            queue.ack(queue.claim())
            return size(path) < SMALL

        wait_until("the file to shrink", is_small, 60)


@pytest.mark.slow
def test_a_steady_load_keeps_its_pages(tmp_path: Path) -> None:
    """Real time must pass, so that the file could shrink between two bursts."""
    path = tmp_path / "queue.db"
    with rqfast.connect(path) as queue, closing(sqlite3.connect(path)) as db:
        pages, end = [], time.monotonic() + 7
        while time.monotonic() < end:
            fill(queue, 500)
            purge(queue)
            rqfast.connect(path).close()
            pages.append(db.execute("PRAGMA page_count").fetchone()[0])
        assert pages == sorted(pages)


@pytest.mark.slow
def test_short_bursts_keep_their_pages(tmp_path: Path) -> None:
    """The thread measures the file twice a second. Each burst begins just after that."""
    path = tmp_path / "queue.db"
    with rqfast.connect(path) as queue, closing(sqlite3.connect(path)) as db:
        others = set(shrinking_threads())
        fill(queue, 500)
        wait_until("the thread to start", lambda: queue.publish("g", 1) and set(shrinking_threads()) - others)
        pages, start = [], time.monotonic()
        for _ in range(18):
            purge(queue)
            time.sleep((start + 0.15 - time.monotonic()) % 0.5)
            pages.append(db.execute("PRAGMA page_count").fetchone()[0])
            fill(queue, 500)
        assert pages == sorted(pages)


def test_dropping_a_queue_shrinks_the_file(tmp_path: Path) -> None:
    path = tmp_path / "queue.db"
    with rqfast.connect(path, queue="old") as queue:
        fill(queue)
    assert call("queues", "drop", "old", "--yes", "--url", str(path)).status == 0
    assert size(path) < SMALL


def test_the_thread_ends_with_a_queue_that_is_not_closed(tmp_path: Path) -> None:
    queue = rqfast.connect(tmp_path / "queue.db")
    fill(queue)
    assert shrinking_threads()
    del queue
    gc.collect()
    wait_until("the thread to end", lambda: not shrinking_threads())
    assert os.listdir(tmp_path) == ["queue.db"]


@pytest.mark.slow
@pytest.mark.parametrize("auto_vacuum", [0, 1])
def test_a_file_of_the_application_keeps_its_settings(tmp_path: Path, auto_vacuum: int) -> None:
    path = tmp_path / "app.db"
    with closing(sqlite3.connect(path)) as db:
        db.executescript(f"PRAGMA page_size=8192; PRAGMA auto_vacuum={auto_vacuum}; CREATE TABLE own(mark)")
    with rqfast.connect(path) as queue:
        queue.publish("g", "x" * 10_000_000)
        purge(queue)
        wait_until("the log to shrink", lambda: Path(f"{path}-wal").stat().st_size < 5_000_000, 60)
    with closing(sqlite3.connect(path)) as db:
        assert db.execute("SELECT * FROM pragma_page_size, pragma_auto_vacuum").fetchall() == [(8192, auto_vacuum)]
