"""A queue does not wait for other programs that read its file, unless the volume is short of room."""

from __future__ import annotations

import json
import os
import shutil
import sqlite3
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

import pytest

import rqfast
from tests.support.cluster import wait_until
from tests.support.command import call
from tests.support.hub import HubInThread
from tests.support.storage import small_disk
from tests.support.time_limit import within
from tests.support.views import Address, View, open_address

MB, EVENT = 1 << 20, "x" * 10_000
MODES = ["sync", "async"] if sys.platform == "win32" else ["sync", "async", "hub"]


class Trace:
    """The checkpoints that could wait for a reader, and each value of `wal_autocheckpoint`."""

    def __init__(self) -> None:
        self.waits = 0
        self.auto_checkpoints: list[int] = []

    def follow(self, db: sqlite3.Connection) -> sqlite3.Connection:
        may_wait = True

        def on_statement(text: str) -> None:
            nonlocal may_wait
            name, _, value = text.partition("=")
            if name == "PRAGMA busy_timeout" and value:
                may_wait = int(value) > 0
            elif name == "PRAGMA wal_autocheckpoint":
                self.auto_checkpoints.append(int(value))
            elif name.startswith("PRAGMA wal_checkpoint") and "PASSIVE" not in name:
                self.waits += may_wait

        db.set_trace_callback(on_statement)
        return db


@pytest.fixture
def trace(monkeypatch: pytest.MonkeyPatch) -> Trace:
    trace, connect = Trace(), sqlite3.connect
    monkeypatch.setattr(sqlite3, "connect", lambda *args, **kwargs: trace.follow(connect(*args, **kwargs)))
    return trace


@pytest.fixture
def path(tmp_path: Path) -> Path:
    return tmp_path / "queue.db"


@contextmanager
def reading(path: Path) -> Iterator[None]:
    with closing(sqlite3.connect(path, isolation_level=None)) as db:
        db.execute("BEGIN")
        db.execute("SELECT count(*) FROM sqlite_master").fetchall()
        yield


@contextmanager
def opened(path: Path, mode: str) -> Iterator[View]:
    with ExitStack() as stack:
        options: dict[str, Any] = {"hub": stack.enter_context(HubInThread(str(path))).address} if mode == "hub" else {}
        yield stack.enter_context(open_address(Address(str(path), options, "async" if mode == "async" else "sync")))


def fill(view: View, messages: int, prefix: str = "g") -> None:
    view.publish_many((f"{prefix}{number}", EVENT) for number in range(messages))


def create(path: Path, messages: int = 0, *, is_old: bool = False) -> None:
    if is_old:
        with closing(sqlite3.connect(path)) as db:
            db.execute("PRAGMA journal_mode=WAL")
    with rqfast.connect(path) as queue:
        fill(queue, messages)


def work(view: View) -> bool:
    view.publish("new", EVENT)
    view.ack(view.claim())
    return True


def log_size(path: Path) -> int:
    return os.path.getsize(f"{path}-wal")


@pytest.mark.parametrize("mode", MODES)
def test_calls_do_not_wait_on_a_half_full_volume(
    path: Path, mode: str, trace: Trace, monkeypatch: pytest.MonkeyPatch
) -> None:
    create(path, 500)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: (48 * MB, 25 * MB, 23 * MB))
    with reading(path), opened(path, mode) as view:
        for _ in range(5):
            fill(view, 3)
            work(view)
    assert trace.waits == 0


def test_calls_at_the_reserve_wait_only_once(path: Path, trace: Trace, monkeypatch: pytest.MonkeyPatch) -> None:
    create(path, 10)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: (48 * MB, 38 * MB, 10 * MB))
    with reading(path), within(1), rqfast.connect(path) as queue:
        for _ in range(10):
            with pytest.raises(rqfast.StatementError, match="disk is full"):
                queue.publish("new", EVENT * 50)
            queue.ack(queue.claim())
    assert trace.waits == 1


@pytest.mark.slow
def test_closing_and_commands_do_not_wait(path: Path, trace: Trace) -> None:
    create(path, 600)
    backup = str(path.with_name("backup.db"))
    with reading(path):
        with rqfast.connect(path, queue="old") as queue:
            fill(queue, 300)
            queue.purge(everything=True)
        for command in (["queues", "drop", "old", "--yes"], ["backup", backup], ["restore", backup, "--yes"]):
            assert call(*command, "--url", str(path)).status == 0
    assert trace.waits == 0


@pytest.mark.slow
def test_commits_skip_their_checkpoints_during_a_read(path: Path, trace: Trace) -> None:
    create(path)
    with ExitStack() as reader:
        reader.enter_context(reading(path))
        with rqfast.connect(path) as queue:
            fill(queue, 600)
            wait_until("checkpoints to pause", lambda: work(queue) and trace.auto_checkpoints[-1] == 0)
            reader.close()
            wait_until("checkpoints to resume", lambda: work(queue) and trace.auto_checkpoints[-1] == 1000)


@pytest.mark.slow
@pytest.mark.parametrize("mode", MODES)
def test_the_log_of_a_busy_file_shrinks_after_a_long_read(path: Path, mode: str) -> None:
    create(path)
    with opened(path, mode) as view, rqfast.connect(path) as other:
        with reading(path):
            fill(view, 1000)
            assert log_size(path) > 10_000_000
        wait_until("the log to shrink", lambda: work(view) and work(other) and log_size(path) < 5_000_000, 60)
        assert view.stats().messages == 1000


@pytest.mark.slow
@pytest.mark.parametrize("is_old", [False, True])
def test_compacting_succeeds_and_the_space_returns_after_the_read(path: Path, is_old: bool, trace: Trace) -> None:
    create(path, 1000, is_old=is_old)
    with rqfast.connect(path) as queue:
        with reading(path):
            queue.purge(everything=True)
            ran = call("compact", "--url", str(path), "--json")
            assert ran.status == 0, ran
            result = json.loads(ran.out)
            assert result["bytes"] > 10_000_000 and result["bytes"] - result["bytes_pending"] < MB
            assert "until that read has ended" in call("compact", "--url", str(path)).out
        if is_old:
            # The queue learns at its next write that the file can shrink now.
            work(queue)
        wait_until("the file to shrink", lambda: path.stat().st_size + log_size(path) < MB, 60)
    assert trace.waits == 0


@pytest.mark.slow
@pytest.mark.parametrize("late", [0, 100])
def test_a_queue_recovers_after_dead_letters_have_filled_the_volume_during_a_read(tmp_path: Path, late: int) -> None:
    with small_disk(tmp_path / "disk", "40m") as disk:
        path = disk / "queue.db"
        create(path, 2100)
        with rqfast.connect(path) as queue:
            with reading(path):
                fill(queue, late, "late")
                leases = queue.claim_many(limit=5000)
                with pytest.raises(rqfast.StatementError, match="disk is full"):
                    queue.dead_letter_many(leases, "why")
            done = 0
            while leases:
                done += len(leases)
                leases = queue.claim_many(limit=5000, ack=leases)
            assert done == 2100 + late


@pytest.mark.slow
def test_compacting_during_a_read_leaves_the_reserve(tmp_path: Path) -> None:
    with small_disk(tmp_path / "disk", "24m") as disk:
        path = disk / "queue.db"
        create(path, 1000, is_old=True)
        with rqfast.connect(path) as queue, reading(path):
            ran = call("compact", "--url", str(path))
            assert ran.status == 3 and "keeps a read open; nothing was changed" in ran.err
            work(queue)
        assert call("compact", "--url", str(path)).status == 0


@pytest.mark.slow
def test_compacting_at_the_reserve_uses_a_log_that_has_restarted(path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    create(path)
    with closing(sqlite3.connect(path)) as db:
        db.executescript("""
            CREATE TABLE own AS SELECT zeroblob(20000000); DELETE FROM own;
            PRAGMA wal_checkpoint(RESTART); INSERT INTO own VALUES(1)
        """)
        monkeypatch.setattr(shutil, "disk_usage", lambda _: (50 * MB, 40 * MB, 10 * MB))
        with reading(path):
            assert call("compact", "--url", str(path)).status == 0
        assert db.execute("PRAGMA freelist_count").fetchall() == [(0,)]
