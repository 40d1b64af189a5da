"""The list of a queue's objects is complete, and `verify` uses all of it."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest

import rqfast
from rqfast.sql import Statements
from rqfast.sql.definitions import definitions
from rqfast.sql.objects import OBJECTS, REQUIRED
from tests.moving.stored.write import WRITTEN_AT, fill
from tests.support.command import call


def stored(file: str) -> dict[str, str]:
    with closing(sqlite3.connect(file)) as db:
        return dict(db.execute("SELECT name,sql FROM sqlite_master WHERE name GLOB 'rqfast_5_orders_*'"))


def execute(file: str, script: str) -> None:
    with closing(sqlite3.connect(file)) as db:
        db.executescript(script)


@pytest.fixture
def file(tmp_path: Path) -> str:
    """A queue that uses every feature."""
    with rqfast.connect(tmp_path / "q.db", queue="orders", clock=lambda: WRITTEN_AT) as queue:
        fill(queue)
    return str(tmp_path / "q.db")


def test_every_table_is_compared_between_nodes() -> None:
    assert {f"page_{one.name}" for one in REQUIRED if one.kind == "table"} <= Statements(None).verify.keys()


def test_no_object_can_have_the_name_of_one_in_another_queue() -> None:
    assert [(one, other) for one in OBJECTS for other in OBJECTS if one.endswith(f"_{other}")] == []


def test_all_that_a_queue_creates_is_listed_and_dropped(file: str) -> None:
    existing = stored(file)
    assert existing.items() <= {(one.name, one.text) for one in definitions(Statements("orders"), existing=existing)}
    assert call("queues", "drop", "orders", "--yes", "--url", file).ok
    assert stored(file) == {}


@pytest.mark.parametrize("damage", ["is missing", "was changed"])
def test_each_trigger_is_checked_and_repaired(file: str, damage: str) -> None:
    before = stored(file)
    triggers = [name for name, text in before.items() if text.startswith("CREATE TRIGGER")]
    assert {name.split("_")[3] for name in triggers} >= {"limit", "history", "steps", "message", "interrupted"}
    for name in triggers:
        execute(file, f"DROP TRIGGER {name}")
        assert f"{name} is missing" in call("schema", "check", "--url", file).out
        if damage == "was changed":
            execute(file, f"CREATE TRIGGER {name} AFTER INSERT ON rqfast_5_orders_dead BEGIN SELECT 1; END")
    found = call("verify", "--url", file)
    assert found.status == 1 and all(f"trigger {name} {damage}" in found.out for name in triggers)
    assert call("verify", "--repair", "--url", file).ok
    assert stored(file) == before


def test_a_repaired_limit_counts_what_was_claimed_without_its_triggers(tmp_path: Path) -> None:
    file = str(tmp_path / "q.db")
    with rqfast.connect(file, queue="orders") as queue:
        queue.limit("a", running=30)
        queue.publish_many((f"a{number}", number) for number in range(80))
        assert queue.claim(visibility=600)
        for name, text in stored(file).items():
            if text.startswith("CREATE TRIGGER"):
                execute(file, f"DROP TRIGGER {name}")
        assert len(queue.claim_many(visibility=600, limit=27)) == 27
        assert call("verify", "--repair", "--url", file).ok
        assert len(queue.claim_many(limit=50)) == 2
