"""examples/pipeline.py stores each row of a Parquet file once and in order, although both of its steps are killed."""

import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

import rqfast
from tests.support.cluster import wait_until

PROGRAM = [sys.executable, str(Path(__file__).parents[2] / "examples" / "pipeline.py")]
ROWS = 100_000
FOREVER = "SELECT (WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i FROM n) SELECT count(*) FROM n)"


@pytest.mark.slow
def test_the_pipeline_survives_kills(tmp_path):
    file, url = str(tmp_path / "orders.parquet"), str(tmp_path / "shop.db")

    def run(*arguments):
        return subprocess.run([*PROGRAM, *arguments], capture_output=True, text=True, check=True)

    def execute(statement):
        with closing(sqlite3.connect(url, timeout=60, isolation_level=None)) as connection:
            connection.execute(statement)

    def kill(has_begun, last_change, *arguments):
        # The program hangs at the last message, so that it cannot finish before the kill.
        execute(f"CREATE TRIGGER hang AFTER {last_change} BEGIN {FOREVER}; END")
        with subprocess.Popen([*PROGRAM, *arguments], stderr=subprocess.DEVNULL) as process:
            try:
                wait_until("its first commit", has_begun, timeout=60)
            finally:
                process.kill()
        execute("DROP TRIGGER hang")

    run("sample", file, str(ROWS))
    with rqfast.connect(url) as queue:
        kill(queue.imports, f"INSERT ON rqfast_5_messages WHEN NEW.seq={ROWS}", "load", file, url)
        stored = queue.stats().messages
        assert 0 < stored < ROWS
        ran = run("load", file, url)
        assert ran.stdout == f"published {ROWS - stored} new rows\n" and f"{ROWS}/{ROWS}" in ran.stderr
        kill(lambda: queue.stats().messages < ROWS, f"DELETE ON rqfast_5_messages WHEN OLD.seq={ROWS}", "store", url)
        assert queue.stats().messages > 0
        assert run("store", url).stdout == f"the table has {ROWS} orders\n"
    with closing(sqlite3.connect(url)) as connection:
        rows = connection.execute("SELECT * FROM orders ORDER BY customer_id, rowid").fetchall()
    assert [row[0] for row in rows] == sorted(range(ROWS), key=lambda number: number % 500)
    assert rows[1] == (500, 0, "2026-03-01T00:08:20+00:00", "5.00")
