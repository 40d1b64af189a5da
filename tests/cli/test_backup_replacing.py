"""Which files `rqfast backup` and `rqfast restore` replace."""

import gzip
import os
import shutil
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

import rqfast
from tests.cli.backups import DAMAGE, backup, behind_proxy, events, publish, restore, saved_events
from tests.cli.backups import url as url
from tests.support.command import SECONDS, call, rqfast_command


def sql(file, script):
    with closing(sqlite3.connect(file)) as db:
        db.executescript(script)


def assert_refused(url, file):
    before = Path(file).read_bytes()
    done = backup(url, file)
    assert done.status == 1 and "is not an unchanged backup" in done.err and "--overwrite" in done.err, file
    assert Path(file).read_bytes() == before


def test_a_nightly_job_replaces_its_own_backups(url):
    Path("backup.db").touch()  # As mktemp does.
    for night in range(3):
        publish(url, night)
        assert backup(url).ok and saved_events() == list(range(night + 1))
        assert restore("test.db").ok
        with closing(sqlite3.connect("backup.db")) as db:
            assert db.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
    shutil.copy("backup.db", "copied.db")
    os.rename("backup.db", "moved.db")
    publish("other.db", "other")
    for file in ("copied.db", "moved.db"):
        assert backup("other.db", file).ok and saved_events(file) == ["other"]


def test_other_files_are_replaced_only_on_request(url):
    publish(url, 1)
    assert backup(url).ok
    saved = Path("backup.db").read_bytes()
    publish("queue.db", "other")
    sql("application.db", "CREATE TABLE t(a)")
    sql("backup.db", "VACUUM INTO 'unmarked.db'")
    contents = {name: damage(saved) for name, damage in DAMAGE.items() if name != "empty"}
    contents |= {"backup.gz": gzip.compress(saved), "short": saved[:20], "longer": saved + b"\0"}
    for name, data in contents.items():
        Path(name).write_bytes(data)
    for file in ("queue.db", "application.db", "unmarked.db", *contents):
        assert_refused(url, file)
        assert backup(url, file, "--overwrite").ok and backup(url, file).ok and saved_events(file) == [1]


CHANGES = {
    "a publish": lambda file: publish(file, 2),
    "a command": lambda file: call("stats", "--url", file).ok,
    "an own table": lambda file: sql(file, "CREATE TABLE t(a)"),
    "one value": lambda file: sql(file, "UPDATE rqfast_5_messages SET event='2'"),
    "a version": lambda file: sql(file, "PRAGMA user_version=1"),
    "a queue that has left WAL mode": lambda file: (publish(file, 2), sql(file, "PRAGMA journal_mode=DELETE")),
}


@pytest.mark.parametrize("change", CHANGES)
def test_a_copy_of_a_backup_is_kept_once_it_was_used(change):
    publish("q.db", 1)
    assert backup("q.db").ok
    shutil.copy("backup.db", "q.db")
    CHANGES[change]("q.db")
    assert_refused("backup.db", "q.db")


@pytest.mark.parametrize("is_opened", [False, True])
def test_swapped_arguments_do_not_replace_a_queue_by_its_backup(is_opened):
    publish("q.db", 1)
    assert backup("q.db").ok
    with rqfast.connect("q.db") as queue:
        queue.ack(queue.claim())
    if is_opened:
        assert events("backup.db") == [1]
    assert_refused("backup.db", "q.db")


def test_a_restored_database_is_no_backup():
    publish("q.db", 1)
    assert backup("q.db").ok
    Path("backup.gz").write_bytes(gzip.compress(Path("backup.db").read_bytes()))
    shutil.copy("backup.db", "copy.db")
    for target, file in (("q.db", "backup.db"), ("a.db", "backup.db"), ("b.db", "backup.gz"), ("copy.db", "backup.db")):
        assert restore(target, file).ok
        assert_refused("backup.db", target)


def test_swapped_arguments_do_not_replace_a_backup_by_its_queue():
    publish("q.db", 1)
    assert backup("q.db").ok
    publish("q.db", 2)
    done = restore("backup.db", "q.db")
    assert done.status == 1 and "backup.db is a backup, so it was not replaced" in done.err
    assert saved_events() == [1] and backup("q.db").ok


def test_the_numbers_of_the_application_survive(url):
    sql("own.db", "PRAGMA application_id=1234; PRAGMA user_version=7; CREATE TABLE t(a)")
    assert backup("own.db").ok and restore(url).ok and backup(url).ok and restore("back.db").ok
    for file in ("backup.db", "back.db"):
        with closing(sqlite3.connect(file)) as db:
            assert db.execute("SELECT * FROM pragma_application_id, pragma_user_version").fetchall() == [(1234, 7)]


@pytest.mark.cluster("one node")
def test_a_file_that_appears_during_the_backup_is_kept():
    def is_backup(exchange):
        return exchange.path.startswith("/db/backup")

    with behind_proxy() as proxy, ThreadPoolExecutor() as pool:
        publish(proxy.url, 1)
        held = proxy.delay(None, is_backup)
        slow = pool.submit(rqfast_command, Path.cwd(), "backup", "q.db", "--url", proxy.url)
        proxy.wait_seen(is_backup, timeout=SECONDS)
        publish("q.db", "live")
        held.release()
        assert slow.result().returncode == 1
    assert events("q.db") == ["live"]
