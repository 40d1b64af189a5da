"""A Parquet file goes through the queue into a table, each row exactly once and in order for each customer.

    python examples/pipeline.py [URL]                           runs the three steps below with a small file
    python examples/pipeline.py sample orders.parquet 200000    writes a file to try it with
    python examples/pipeline.py load orders.parquet shop.db     publishes it, with a progress bar
    python examples/pipeline.py store shop.db                   inserts the orders, and ends when the queue is empty

You can kill `load` and `store` at any time, and run them again. Instead of shop.db, pass http://host:4001 for rqlite.
It needs pyarrow and tqdm.
"""

from __future__ import annotations

import asyncio
import json
import sys
import tempfile
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
from tqdm import tqdm

import rqfast
from rqfast.worker.lifespan import serving

INSERT = "INSERT INTO orders SELECT value->>0, value->>1, value->>2, value->>3 FROM json_each(?) ORDER BY key"


@dataclass
class Order:
    number: int
    customer_id: int
    placed_at: datetime
    total: Decimal


def sample(path: str, count: str) -> None:
    start = datetime(2026, 3, 1, tzinfo=UTC)
    orders = (Order(n, n % 500, start + timedelta(seconds=n), Decimal(n % 9000) / 100) for n in range(int(count)))
    pq.write_table(pa.Table.from_pylist([vars(order) for order in orders]), path)


def load(path: str, url: str) -> None:
    """Publish the file. The queue stores the position under the file's name, in the same commit as the messages."""
    with (
        pq.ParquetFile(path, buffer_size=65536, pre_buffer=False) as file,
        rqfast.connect(url) as queue,
        tqdm(total=file.metadata.num_rows, unit=" rows") as bar,
    ):
        ids = queue.publish_many(
            file, group="customer_id", resume=Path(path).name, progress=lambda stored: bar.update(stored - bar.n)
        )
    print(f"published {len(ids)} new rows")


async def insert(orders: list[Order]) -> rqfast.Ack:
    """Insert a batch. The statement commits with the acknowledgements, so no order is inserted twice."""
    rows = [[one.number, one.customer_id, one.placed_at.isoformat(), str(one.total)] for one in orders]
    return rqfast.Ack(with_statements=[[INSERT, json.dumps(rows)]])


async def create_table(db: rqfast.Database) -> None:
    await db.execute("CREATE TABLE IF NOT EXISTS orders(number INT, customer_id INT, placed_at TEXT, total TEXT)")


async def report(db: rqfast.Database) -> None:
    [[count]] = await db.query("SELECT count(*) FROM orders")
    print(f"the table has {count} orders")


def store(url: str) -> None:
    asyncio.run(work_until_empty(url))


async def work_until_empty(url: str) -> None:
    async with rqfast.connect_async(url) as queue:
        # The messages of a worker that was killed wait for `visibility` seconds.
        worker = rqfast.Worker(queue, visibility=5)
        worker.subscriber(batch=500, run=500)(insert)
        worker.on_startup(create_table)
        worker.on_shutdown(report)
        async with serving(worker):
            while (await queue.stats()).messages:  # A service keeps running.
                await asyncio.sleep(0.2)


def whole(url: str | None = None) -> None:
    with tempfile.TemporaryDirectory() as folder:
        path, url = f"{folder}/orders.parquet", url or f"{folder}/shop.db"
        sample(path, "5000")
        load(path, url)
        store(url)


if __name__ == "__main__":
    steps = {"sample": sample, "load": load, "store": store}
    if sys.argv[1:] and sys.argv[1] in steps:
        steps[sys.argv[1]](*sys.argv[2:])
    else:
        whole(*sys.argv[1:])
