"""Group tables: `publish_many` of frames and Parquet files against the same rows as ready dicts, and its memory."""

from __future__ import annotations

import json
import subprocess
import sys
from functools import partial
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from .harness.compare import Comparison
from .harness.launch import ROOT, Program
from .harness.measure import Cost, measured
from .harness.report import Report, Row
from .harness.servers import Server
from .harness.sizes import Sizes
from .harness.workload import Work, check_published, queue_on
from .programs import tables

pytestmark = [
    pytest.mark.only(0, 1),
    pytest.mark.full(1),
    pytest.mark.timeout(3600),
]
ON_FILES_TOO = True

ROWS, GROUPS = 1_000_000, 1000
MAX_GROWTH = 1.3
MAILS, MAX_REPEATED = 2000, 1.5
FORMS = {
    "polars": ("a polars frame", 0.9),
    "arrow": ("an Arrow table", 0.9),
    "parquet": ("a Parquet file", 0.9),
    "pandas": ("a pandas frame", 0.7),
    "command": ("a Parquet file with `rqfast publish`", 0.9),
}


def run_command(server: Server, path: str, rows: int) -> Cost:
    """As for `publish_many`, the time begins when the queue is open."""
    with queue_on(server) as queue:
        command = [sys.executable, "-m", "rqfast.cli", "publish", "--url", server.url, "--queue", queue, "--json"]
        with measured(server, rows) as cost:
            output = subprocess.check_output([*command, "--file", path, "--group-field", "customer"])
        check_published(server, queue, Work(rows, GROUPS))
    cost.seconds = json.loads(output)["seconds"]
    return cost


def test_rates(comparison: Comparison, server: Server, sizes: Sizes, tmp_path: Path) -> None:
    rows, path = sizes.scaled(ROWS), str(tmp_path / "orders.parquet")
    pq.write_table(tables.orders(rows, GROUPS), path)

    def run(form: str) -> Cost:
        if form == "command":
            server.drop(None)
            return run_command(server, path, rows)
        return Program(tables.publish_table, ROWS, {"form": form, "path": path}, GROUPS).run(server, sizes)

    order = ["polars", "arrow", "dicts", "parquet", "command", "pandas"]
    with comparison.of({form: partial(run, form) for form in order}):
        for form, (title, goal) in FORMS.items():
            comparison.add("tables", f"{rows:,} rows of eight columns from {title}", form, "dicts", "ready dicts", goal)


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
@pytest.mark.parametrize("form", ["parquet", "cursor"])
def test_memory(server: Server, report: Report, sizes: Sizes, form: str, tmp_path: Path) -> None:
    def extra(rows: int) -> float:
        path = str(tmp_path / f"{rows}.{form}")
        (pq.write_table if form == "parquet" else tables.write_database)(tables.orders(rows, GROUPS), path)
        with queue_on(server) as queue:
            output = subprocess.check_output([sys.executable, "-m", tables.__name__, server.url, queue, path], cwd=ROOT)
            check_published(server, queue, Work(rows, GROUPS))
        return int(output) / (1 << 20)

    many = min(sizes.memory, ROWS)
    small, large = [extra(many // 10), extra(many)]
    what = f"extra memory for {many:,} rows from a {'Parquet file' if form == 'parquet' else 'cursor'}, without the ids"
    against = f"{many // 10:,} rows"
    report.add(Row("tables", server.name, what, against, "MiB", [large], [small], MAX_GROWTH, at_most=True))


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_memory_of_repeated_text(server: Server, report: Report, sizes: Sizes, tmp_path: Path) -> None:
    rows = sizes.scaled(MAILS)
    mails = tables.orders(rows, GROUPS).append_column("body", pa.repeat("some text " * 6000, rows))

    def extra(use_dictionary: bool) -> float:
        path = str(tmp_path / "mails.parquet")
        pq.write_table(mails, path, use_dictionary=use_dictionary, write_batch_size=16)
        with queue_on(server) as queue:
            output = subprocess.check_output([sys.executable, "-m", tables.__name__, server.url, queue, path], cwd=ROOT)
            check_published(server, queue, Work(rows, GROUPS))
        return int(output) / (1 << 20)

    what = f"extra memory for {rows:,} rows from a Parquet file that stores their text of 60 kB once"
    once, each = [extra(True)], [extra(False)]
    report.add(Row("tables", server.name, what, "the text in each row", "MiB", once, each, MAX_REPEATED, at_most=True))
