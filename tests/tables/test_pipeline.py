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


@pytest.mark.slow
def test_the_pipeline_survives_kills(tmp_path):
    file, url = str(tmp_path / "orders.parquet"), str(tmp_path / "shop.db")

    def run(*arguments):
        return subprocess.run([*PROGRAM, *arguments], capture_output=True, text=True, check=True)

    def kill(has_begun, *arguments):
        with subprocess.Popen([*PROGRAM, *arguments], stderr=subprocess.DEVNULL) as process:
            try:
                wait_until("its first commit", has_begun, timeout=60)
            finally:
                process.kill()

    run("sample", file, str(ROWS))
    with rqfast.connect(url) as queue:
        kill(queue.imports, "load", file, url)
        stored = queue.stats().messages
        assert 0 < stored < ROWS
        ran = run("load", file, url)
        assert ran.stdout == f"published {ROWS - stored} new rows\n" and f"{ROWS}/{ROWS}" in ran.stderr
        kill(lambda: queue.stats().messages < ROWS, "store", url)
        assert queue.stats().messages > 0
        assert run("store", url).stdout == f"the table has {ROWS} orders\n"
    with closing(sqlite3.connect(url)) as connection:
        rows = connection.execute("SELECT * FROM orders ORDER BY customer_id, rowid").fetchall()
    assert [row[0] for row in rows] == sorted(range(ROWS), key=lambda number: number % 500)
    assert rows[1] == (500, 0, "2026-03-01T00:08:20+00:00", "5.00")
