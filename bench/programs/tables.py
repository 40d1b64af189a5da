"""Programs that publish the same orders, with eight columns, from each kind of table."""

from __future__ import annotations

import gc
import sqlite3
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

import rqfast

from ..harness.events import Work
from .job import Job


def orders(rows: int, groups: int) -> Any:
    """Return an Arrow table with text, numbers, times and gaps."""
    numbers, work = range(rows), Work(rows, groups)
    return pa.table(
        {
            "number": pa.array(numbers),
            "customer": [work.group(n) for n in numbers],
            "placed_at": pa.array([1_790_000_000_000_000 + n * 1_234_567 for n in numbers], pa.timestamp("us", "UTC")),
            "ships_on": pa.array([20_700 + n % 90 for n in numbers], pa.date32()),
            "amount": [n * 7919 % 50_000 / 100 for n in numbers],
            "coupon": [None if n % 5 else f"C-{n % 977}" for n in numbers],
            "paid": [n % 3 > 0 for n in numbers],
            "article": [f"article {n * 7919 % 100_003}" for n in numbers],
        }
    )


def open_parquet(path: str) -> Any:
    """Open a file as the docs do."""
    return pq.ParquetFile(path, buffer_size=65536, pre_buffer=False)


def _ready(table: Any) -> list[tuple[str, dict[str, Any]]]:
    """Return rows that need no conversion at all."""
    times = {name: [one.isoformat() for one in table[name].to_pylist()] for name in ("placed_at", "ships_on")}
    rows = pa.table({name: times.get(name, table[name]) for name in table.column_names}).to_pylist()
    return [(row["customer"], row) for row in rows]


def publish_table(job: Job, form: str, path: str) -> None:
    """Publish the rows of a Parquet file. Only the form "parquet" reads it while the time runs."""
    if form == "parquet":
        source = open_parquet(path)
    elif form == "polars":
        import polars as pl

        source = pl.read_parquet(path)
    else:
        source = {"arrow": lambda table: table, "pandas": pa.Table.to_pandas, "dicts": _ready}[form](
            pq.read_table(path)
        )
    options = {} if form == "dicts" else {"group": "customer"}
    # The collector must not walk over the input.
    gc.freeze()
    with rqfast.connect(job.url) as queue, job.timed():
        queue.publish_many(source, **options)


def _memory(field: str) -> int:
    return int(Path("/proc/self/status").read_text().split(f"{field}:")[1].split()[0]) << 10


def extra_memory(url: str, queue_name: str, path: str) -> int:
    """Publish a Parquet file or a table of SQLite. Return by how much the process grew, without the ids."""
    with rqfast.connect(url, queue=queue_name) as queue, closing(sqlite3.connect(f"{path}.db")) as connection:
        before = _memory("VmRSS")
        source = open_parquet(path) if path.endswith(".parquet") else connection.execute("SELECT * FROM orders")
        ids = queue.publish_many(source, group="customer")
        return _memory("VmHWM") - before - ids.itemsize * len(ids)


def write_database(table: Any, path: str) -> None:
    """Save the table where `extra_memory` finds it."""
    with closing(sqlite3.connect(f"{path}.db")) as connection, connection:
        connection.execute(f"CREATE TABLE orders ({', '.join(table.column_names)})")
        connection.executemany(
            "INSERT INTO orders VALUES (?,?,?,?,?,?,?,?)", ([*row.values()] for _, row in _ready(table))
        )


if __name__ == "__main__":
    print(extra_memory(*sys.argv[1:]))
