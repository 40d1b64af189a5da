"""`Worker(prefix=)` names tables of harel. It is easily taken for `subscriber(prefix=)`."""

from __future__ import annotations

import secrets
import sqlite3
from contextlib import closing

import pytest

import rqfast
from rqfast import ConfigError, Worker
from tests.support.command import rqfast_command

ADVICE = r"use @worker.subscriber\(prefix=\)"


@pytest.mark.parametrize("options", [{}, {"create": True}, {"create": False}], ids=str)
def test_it_creates_no_queue(place, options):
    prefix = f"p{secrets.token_hex(4)}_"
    worker = place.worker(queue=None, prefix=prefix, **options)
    worker.subscriber()(repr)
    with rqfast.connect(place.url, **place.options) as queue:
        with pytest.raises(ConfigError, match=ADVICE):
            worker.run(burst=True)
        assert f"prefix:{prefix}" not in queue.queues()


def test_a_prefix_of_groups_that_fits_no_table_gets_the_same_advice():
    with pytest.raises(ConfigError, match=ADVICE):
        Worker("queue.db", prefix="orders/")


@pytest.mark.slow
def test_the_command_creates_none_either(tmp_path):
    module = "import rqfast\nworker = rqfast.Worker('queue.db', prefix='orders_')\nworker.subscriber()(repr)\n"
    (tmp_path / "app.py").write_text(module, encoding="utf-8")
    done = rqfast_command(tmp_path, "work", "app:worker", "--create", "--burst")
    assert done.returncode != 0 and "subscriber(prefix=)" in done.stderr
    assert not (tmp_path / "queue.db").exists()


def test_it_takes_over_the_tables_of_harel_and_opens_them_again(tmp_path):
    with closing(sqlite3.connect(tmp_path / "queue.db")) as db:
        db.executescript("""
            CREATE TABLE harel_transport_messages (seq INTEGER PRIMARY KEY AUTOINCREMENT, group_id TEXT NOT NULL,
                event TEXT NOT NULL, locked_by TEXT, lock_expiry REAL);
            CREATE TABLE harel_transport_groups (group_id TEXT PRIMARY KEY, last_claimed_at REAL NOT NULL DEFAULT 0.0,
                priority INT NOT NULL DEFAULT 0);
            INSERT INTO harel_transport_messages(group_id, event) VALUES('a', '1');
            INSERT INTO harel_transport_groups(group_id) VALUES('a');
        """)
    worker = Worker(tmp_path / "queue.db", prefix="harel")
    worker.subscriber()(repr)
    assert [worker.run(burst=True).acked for _ in range(2)] == [1, 0]
