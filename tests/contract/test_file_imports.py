"""An import into a large file gets a larger cache and log, and the cache goes back when no more rows wait."""

import shutil
import sqlite3
from contextlib import closing

import pytest

import rqfast
from tests.support.cluster import wait_until
from tests.support.views import Address, open_address

MB = 1 << 20
USUAL, LARGE = (-2000, 1000), (-24 * 1024, 8000)
ROWS = [(f"order-{number * 7919 % 15_000}", number) for number in range(15_000)]

pytestmark = pytest.mark.slow
each_mode = pytest.mark.parametrize("mode", ["sync", "async"])


class Settings:
    """The cache and the limit of the log, as SQLite has them now and had them at each commit."""

    def __init__(self):
        self.cache, self.log = USUAL
        self.commits = []

    def follow(self, db):
        db.execute(f"PRAGMA cache_size={USUAL[0]}")  # Builds of SQLite differ in their default.
        db.set_trace_callback(self.on_statement)
        return db

    def on_statement(self, text):
        if text.startswith("PRAGMA cache_size="):
            self.cache = int(text.partition("=")[2])
        elif text.startswith("PRAGMA wal_autocheckpoint="):
            self.log = int(text.partition("=")[2])
        elif text == "COMMIT":
            self.commits.append((self.cache, self.log))


@pytest.fixture
def settings(monkeypatch):
    settings, connect = Settings(), sqlite3.connect
    monkeypatch.setattr(sqlite3, "connect", lambda *args, **kwargs: settings.follow(connect(*args, **kwargs)))
    return settings


@pytest.fixture
def path(tmp_path):
    with rqfast.connect(tmp_path / "queue.db", queue="other") as queue:
        queue.publish_many(("large", "x" * MB) for _ in range(17))
    return str(tmp_path / "queue.db")


def opened(path, mode):
    # A named queue has no triggers, each of which would repeat its whole statement in the trace.
    return open_address(Address(str(path), {"queue": "orders"}, mode))


@each_mode
def test_the_cache_goes_back_with_the_last_full_batch(path, settings, mode):
    with opened(path, mode) as view:
        assert list(view.publish_many(ROWS)) == list(range(1, len(ROWS) + 1))
        assert LARGE in settings.commits
        assert (settings.cache, settings.log) == USUAL


def test_it_goes_back_while_the_source_is_silent(path, settings):
    def rows():
        yield from ROWS
        wait_until("the rows to be stored", lambda: view.stats().messages == len(ROWS), 60)
        wait_until("the cache to go back", lambda: settings.cache == USUAL[0], 60)

    with opened(path, "sync") as view:
        assert len(view.publish_many(rows())) == len(ROWS)


@each_mode
def test_it_goes_back_after_an_error(path, settings, mode):
    with opened(path, mode) as view:
        with closing(sqlite3.connect(path)) as db:
            db.execute("CREATE UNIQUE INDEX refuses ON rqfast_5_orders_messages(min(seq,7000))")
        with pytest.raises(rqfast.PublishIncomplete):
            view.publish_many(ROWS)
        assert LARGE in settings.commits
        assert settings.cache == USUAL[0]


def test_a_small_file_keeps_the_usual_settings(tmp_path, settings):
    with opened(tmp_path / "small.db", "sync") as view:
        view.publish_many(ROWS)
    assert set(settings.commits) == {USUAL}


def test_so_does_a_file_on_a_tight_volume(path, settings, monkeypatch):
    monkeypatch.setattr(shutil, "disk_usage", lambda _: (300 * MB, 220 * MB, 80 * MB))
    with opened(path, "sync") as view:
        assert len(view.publish_many(ROWS)) == len(ROWS)
    assert set(settings.commits) == {USUAL}
