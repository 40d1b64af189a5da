"""On macOS, only F_FULLFSYNC gets data out of the drive's cache, where a power cut would lose it."""

import asyncio
import errno
import os
import sqlite3
import sys
from pathlib import Path

import pytest

import rqfast
from tests.cli.backups import backup, publish, restore, saved_events
from tests.support.command import call

FULL_SYNC = 51


def test_each_connection_to_a_database_uses_it(monkeypatch):
    settings, connect = [], sqlite3.connect

    class Watched(sqlite3.Connection):
        def close(self):
            settings.append(self.execute("PRAGMA fullfsync").fetchone()[0])
            super().close()

    def watch(path, *arguments, **options):
        return connect(path, *arguments, **options, **({"factory": Watched} if ".db" in str(path) else {}))

    async def publish_async():
        async with rqfast.connect_async("q.db", queue="shop") as queue:
            await queue.publish("a", 1)

    monkeypatch.setattr(sqlite3, "connect", watch)
    for step in (
        lambda: publish("q.db", 1),
        lambda: asyncio.run(publish_async()),
        lambda: call("queues", "drop", "shop", "--yes", "--url", "q.db").ok,
        lambda: call("compact", "--url", "q.db").ok,
        lambda: backup("q.db").ok,
        lambda: restore("q.db").ok,
    ):
        settings.clear()
        step()
        assert set(settings) == {1}


class Drive:
    """The inodes that were synced, fully or not. A full sync fails with `error`."""

    def __init__(self):
        self.full, self.plain, self.error = set(), set(), 0


@pytest.fixture
def drive(monkeypatch):
    if sys.platform == "win32":
        pytest.skip("Windows has no fcntl")
    import fcntl

    drive, control = Drive(), fcntl.fcntl

    def as_on_macos(descriptor, command, *arguments):
        if command != FULL_SYNC:
            return control(descriptor, command, *arguments)
        if drive.error:
            raise OSError(drive.error, os.strerror(drive.error))
        return drive.full.add(os.fstat(descriptor).st_ino)

    monkeypatch.setattr(fcntl, "F_FULLFSYNC", FULL_SYNC, raising=False)
    monkeypatch.setattr(fcntl, "fcntl", as_on_macos)
    monkeypatch.setattr(os, "fsync", lambda descriptor: drive.plain.add(os.fstat(descriptor).st_ino))
    return drive


def inodes(*files):
    return {os.stat(file).st_ino for file in files}


def test_a_backup_and_its_folder_get_it(drive):
    publish("q.db", 1)
    assert backup("q.db").ok
    assert (drive.full, drive.plain) == (inodes("backup.db", "."), set())


def test_only_a_file_system_without_it_gets_a_plain_sync(drive):
    publish("q.db", 1)
    drive.error = errno.ENOTSUP
    assert backup("q.db").ok and drive.plain == inodes("backup.db", ".")
    publish("q.db", 2)
    drive.error = errno.EIO
    assert backup("q.db").status == 1 and saved_events() == [1]


def test_the_files_of_an_import_get_it(drive):
    publish("q.db", 1)
    Path("in.jsonl").write_text('{"group_id":"a","event":1}\nbroken\n')
    call("publish", "--file", "in.jsonl", "--url", "q.db", "--resume", "progress", "--reject", "rejected")
    assert drive.full >= inodes("progress", "rejected", ".") and not drive.plain
