"""This rqfast next to one with a later revision: a copy of the package whose .sql files have some more lines."""

from __future__ import annotations

import os
import shutil
import sqlite3
import subprocess
import sys
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

import rqfast
from rqfast.sql import Statements, migrations
from rqfast.sql.objects import CURRENT, Version
from tests.moving.stored import unpack
from tests.moving.stored.read import open_and_drain, sql
from tests.moving.stored.write import WRITTEN_AT
from tests.support.cluster import Cluster, wait_until
from tests.support.command import call

NEXT = Version(CURRENT.number, CURRENT.revision + 1)
SCHEMA = f"""
-- name: steps_note
-- since: {NEXT}
ALTER TABLE {{steps}} ADD COLUMN note TEXT

-- name: notes
-- since: {NEXT}
CREATE TABLE {{notes}}(id INTEGER PRIMARY KEY)

-- name: note_list
-- since: {NEXT}
CREATE VIEW {{note_list}} AS SELECT note FROM {{steps}}
"""
PAGE = """
-- name: page_notes
-- parameters: start, skip, rows
-- key: number
SELECT id FROM {notes} WHERE {in_page(id)} ORDER BY id LIMIT :rows
"""
OPTIONAL = f"""
-- name: note_add
-- since: {NEXT}
-- comes with: history_add
CREATE TRIGGER IF NOT EXISTS {{note_add}} AFTER INSERT ON {{history}} BEGIN INSERT INTO {{notes}} VALUES(NULL); END

-- name: g_tail
-- since: {NEXT}
-- for each: length
CREATE INDEX IF NOT EXISTS {{g_tail}} ON {{groups}}(substr(group_id,-#))

-- name: g_note
-- changed: {NEXT}
CREATE INDEX IF NOT EXISTS {{g_note}} ON {{groups}}(last_claimed_at DESC)
"""
OPEN = f"import sys, rqfast; rqfast.connect(sys.argv[1], queue=sys.argv[2], clock=lambda: {WRITTEN_AT}).close()"


class Later:
    """Runs the later rqfast."""

    def __init__(self, folder: Path) -> None:
        self._environment = os.environ | {"PYTHONPATH": str(folder)}
        shutil.copytree(Path(rqfast.__file__).parent, folder / "rqfast")
        for name, text in {"schema.sql": SCHEMA, "verify.sql": PAGE, "operate/notes.sql": OPTIONAL}.items():
            with (folder / "rqfast/sql" / name).open("a", encoding="utf-8") as file:
                file.write(text)

    def _run(self, *arguments: str) -> str:
        done = subprocess.run(
            [sys.executable, *arguments], env=self._environment, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def open(self, url: str, queue: str = "orders") -> None:
        self._run("-c", OPEN, url, queue)

    def verify(self, url: str, *options: str) -> str:
        return self._run("-m", "rqfast.cli", "verify", "--url", url, *options)


@pytest.fixture(scope="module")
def later(tmp_path_factory: pytest.TempPathFactory) -> Later:
    return Later(tmp_path_factory.mktemp("later"))


@pytest.fixture
def file(tmp_path: Path) -> str:
    return str(unpack(4, tmp_path))


@pytest.fixture(params=["file", pytest.param("server", marks=pytest.mark.cluster("one node"))])
def url(request: pytest.FixtureRequest, file: str) -> Iterator[str]:
    if request.param == "file":
        yield file
        return
    with Cluster(1) as cluster:
        assert cluster.nodes[0].request("POST", "/db/load", Path(file).read_bytes())[0] == 200
        yield cluster.url


@pytest.mark.slow
def test_processes_race_for_a_revision_and_this_version_still_opens_the_queue(url: str, later: Later) -> None:
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(later.open, [url] * 4, ["orders", "new"] * 2))
    open_and_drain(url, "orders", 4)
    assert call("schema", "check", "--url", url).ok
    repair = call("verify", "--repair", "--url", url)
    assert repair.status == 2 and "check it with the newer rqfast" in repair.out
    [shown] = call("schema", "show", "--url", url, "--json").ok.json
    assert shown["queues"] == {"": 4, "new": 4, "orders": 4}
    assert shown["revisions"] == {"": 0, "new": NEXT.revision, "orders": NEXT.revision}
    later.verify(url)


@pytest.mark.slow
@pytest.mark.parametrize("is_recreated", [False, True])
def test_this_version_drops_a_queue_of_a_later_revision(file: str, later: Later, is_recreated: bool) -> None:
    later.open(file)
    sql(file, "INSERT INTO rqfast_orders_notes VALUES(1)")
    assert call("queues", "drop", "orders", "--yes", "--url", file).ok
    if is_recreated:
        rqfast.connect(file, queue="orders").close()
    later.open(file)
    assert sql(file, "SELECT * FROM rqfast_orders_notes UNION ALL SELECT * FROM rqfast_orders_note_list") == []
    assert sql(file, "SELECT name FROM sqlite_master WHERE name GLOB '*note*' AND type IN ('index','trigger')") == []
    later.verify(file)


@pytest.mark.slow
def test_optional_objects_are_upgraded_and_repaired(file: str, later: Later) -> None:
    def text_of(name: str) -> str:
        return str(sql(file, f"SELECT sql FROM sqlite_master WHERE name='rqfast_orders_{name}'")[0][0])

    sql(file, "CREATE INDEX rqfast_orders_g_note ON rqfast_orders_groups(last_claimed_at)")
    later.open(file)
    assert text_of("g_note").endswith("DESC)") and text_of("note_add")
    sql(file, "CREATE INDEX rqfast_orders_g_tail_12 ON rqfast_orders_groups(turn)")
    assert "recreated rqfast_orders_g_tail_12." in later.verify(file, "--repair")
    assert text_of("g_tail_12").endswith("(substr(group_id,-12))")


@pytest.mark.parametrize(
    "meanwhile",
    [
        "ALTER TABLE rqfast_schema ADD COLUMN revision INT NOT NULL DEFAULT 0",
        "UPDATE rqfast_schema SET version=4",
        "DROP TRIGGER rqfast_orders_history_add",
    ],
)
def test_an_upgrade_starts_again_if_the_tables_change_after_it_has_read_them(tmp_path: Path, meanwhile: str) -> None:
    statements = Statements("orders")
    with closing(sqlite3.connect(unpack(3, tmp_path))) as db:
        query, names = migrations.existing_query(statements)
        existing = [name for (name,) in db.execute(query, [names])]
        upgrade = migrations.upgrade_statements(statements, "orders", Version(3), existing)
        db.execute(meanwhile)
        with pytest.raises(sqlite3.Error) as caught:
            [db.execute(str(text), parameters) for text, *parameters in upgrade]
    assert migrations.lost_race(str(caught.value))


@pytest.mark.cluster("one node")
def test_a_worker_extends_its_first_lease_after_an_upgrade_to_another_version() -> None:
    running, finish = threading.Event(), threading.Event()
    with Cluster(1) as cluster, rqfast.connect(cluster.url) as queue, ThreadPoolExecutor(1) as pool:
        worker = rqfast.Worker(cluster.url, visibility=3, concurrency=1)

        @worker.subscriber()
        def handle(event: Any) -> None:
            cluster.execute("UPDATE rqfast_schema SET version=version+1")
            running.set()
            finish.wait(100)

        queue.publish("slow", 1)
        serving = pool.submit(worker.run)
        try:
            assert running.wait(60)
            read = "SELECT lock_expiry FROM messages"
            first = cluster.query(read)
            wait_until("the lease is extended", lambda: cluster.query(read) > first)
            assert queue.peek("slow")[0].attempts == 1
        finally:
            finish.set()
            worker.stop()
        serving.result()
