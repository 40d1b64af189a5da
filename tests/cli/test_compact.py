"""`rqfast compact`."""

import json
import os
import sqlite3
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import rqfast
from tests.support.cluster import wait_until
from tests.support.command import COMMAND, Ran, call, environment
from tests.support.ports import NOWHERE
from tests.support.storage import filled, small_disk

EVENT = "x" * 10_000
OWN = """
    PRAGMA page_size=8192; PRAGMA user_version=7; PRAGMA application_id=9;
    CREATE TABLE "own %s notes"(text); INSERT INTO "own %s notes"(rowid,text) VALUES(5,'a'),(9,'b');
"""


def compact(path: str | Path = "q.db") -> Ran:
    return call("compact", "--url", str(path), "--json")


def sql(text: str) -> list[Any]:
    with closing(sqlite3.connect("q.db")) as db:
        return db.execute(text).fetchall()


def after_a_backlog(path: str | Path = "q.db", script: str = "", *, gone: int = 1000, kept: int = 10) -> None:
    """Make a file as older releases did. The kept messages are at its end."""
    with closing(sqlite3.connect(path)) as db:
        db.executescript(f"{script} PRAGMA journal_mode=WAL")
    with rqfast.connect(path) as queue:
        queue.publish_many(("gone", EVENT) for _ in range(gone))
        queue.publish_many((f"kept-{-number}", EVENT) for number in range(kept))
        queue.purge("gone")


def test_an_old_file_shrinks_by_itself_afterwards() -> None:
    after_a_backlog()
    groups = sql("SELECT rowid,* FROM rqfast_5_groups ORDER BY rowid")
    result = json.loads(compact().out)
    assert result["bytes_before"] > 10_000_000 and result["shrinks_by_itself"]
    assert result["bytes"] == os.path.getsize("q.db") < 500_000
    assert sql("SELECT rowid,* FROM rqfast_5_groups ORDER BY rowid") == groups
    after_a_backlog()
    assert os.path.getsize("q.db") < 1_000_000
    assert compact().status == call("verify", "--url", "q.db").status == 0


@pytest.mark.parametrize("auto_vacuum", [0, 1, 2])
def test_a_file_of_the_application_keeps_its_settings_and_rowids(auto_vacuum: int) -> None:
    after_a_backlog(script=OWN.replace("PRAGMA user", f"PRAGMA auto_vacuum={auto_vacuum}; PRAGMA user"))
    sql("PRAGMA journal_mode=DELETE")
    schema = "SELECT name,sql FROM sqlite_master ORDER BY name"
    before = sql(schema)
    assert json.loads(compact().out)["bytes"] < 1_000_000
    settings = "pragma_page_size, pragma_user_version, pragma_application_id, pragma_journal_mode, pragma_auto_vacuum"
    assert sql(f"SELECT * FROM {settings}") == [(8192, 7, 9, "delete", auto_vacuum)]
    assert sql('SELECT rowid,text FROM "own %s notes"') == [(5, "a"), (9, "b")]
    assert sql(schema) == before


def test_running_programs_lose_nothing() -> None:
    after_a_backlog(kept=0)
    stop, published, handled = threading.Event(), [], []

    def produce() -> None:
        with rqfast.connect("q.db") as queue:
            while not stop.is_set():
                published.append(queue.publish("g", 1))
                queue.stats()

    def work() -> None:
        with rqfast.connect("q.db") as queue:
            while (lease := queue.claim(wait=0.05)) or not producer.done() or len(handled) < len(published):
                if lease is not None:
                    queue.ack(lease)
                    handled.append(lease.seq)

    with ThreadPoolExecutor() as pool:
        producer = pool.submit(produce)
        worker = pool.submit(work)
        try:
            for _ in range(2):
                count = len(handled) + 5
                wait_until("more messages", lambda: len(handled) > count)  # noqa: B023
                assert compact().status == 0
        finally:
            stop.set()
        producer.result(), worker.result()
    assert handled == published and os.path.getsize("q.db") < 1_000_000


@pytest.mark.slow
def test_a_killed_command_can_be_repeated(tmp_path: Path) -> None:
    after_a_backlog(script=OWN, kept=4000)
    log, before = Path("q.db-wal"), os.path.getsize("q.db")
    with subprocess.Popen([*COMMAND, "compact", "--url", "q.db"], env=environment(tmp_path)) as process:
        wait_until("the copy", lambda: process.poll() == 0 or (log.exists() and log.stat().st_size), 60, 0.001)
        process.kill()
    with rqfast.connect("q.db") as queue:
        queue.ack(queue.claim())
        assert compact().status == 0
        assert queue.stats().messages == 3999
    assert os.path.getsize("q.db") < 43_000_000 < before
    assert sql("SELECT name FROM sqlite_master WHERE tbl_name LIKE 'own%'") == [("own %s notes",)]
    assert sql('SELECT rowid FROM "own %s notes"') == [(5,), (9,)]


def test_a_volume_without_room_for_the_copy(tmp_path: Path) -> None:
    with small_disk(tmp_path / "disk", "24m") as disk:
        after_a_backlog(disk / "q.db", gone=300, kept=300)
        with filled(disk, leave=1_000_000):
            ran = compact(disk / "q.db")
            assert ran.status == 3 and "needs 4 MB of free disk space" in ran.err
        assert json.loads(compact(disk / "q.db").out)["bytes"] < 4_000_000


def test_what_cannot_be_compacted() -> None:
    Path("text.db").write_text("no database" * 100)
    sql("CREATE TABLE own(mark)")
    for url, status, text in (
        (NOWHERE, 2, "-auto-vacuum-int"),
        ("missing.db", 1, "there is no such database"),
        ("text.db", 1, "not a SQLite database"),
        ("q.db", 1, "has no queue"),
    ):
        ran = compact(url)
        assert (ran.status, text in ran.err) == (status, True), ran
    assert sorted(os.listdir()) == ["q.db", "text.db"]
