"""A small shop: two web processes take orders, and three kinds of workers charge, pack and send them.

    python examples/shop.py [URL [ORDERS_PER_SECOND [SECONDS]]]      URL: a file, or http://host:4001 for rqlite

Each order takes four commits. Each commit writes to a table of the shop and to the queue, so the two never differ. The
orders of a customer are handled one after another. With many processes, start `rqfast hub` with the same URL first, and
set RQFAST_HUB.
"""

from __future__ import annotations

import asyncio
import sys
import tempfile
import time
import uuid
from multiprocessing import get_context
from typing import Any

from rqfast import Ack, Message, Worker, connect, connect_async

# A real shop creates its tables when it is deployed.
TABLE = "CREATE TABLE IF NOT EXISTS orders(id TEXT PRIMARY KEY, customer INT, state TEXT)"
CUSTOMERS = 12
WEB_PROCESSES = 2
# What each kind of worker does, and which one comes next.
NEXT = {"charge": "pack", "pack": "send", "send": None}
STATES = {"charge": "paid", "pack": "packed", "send": "sent"}


def serve_web(url: str, number: int, per_second: float, seconds: float) -> None:
    """Take orders at a steady rate, as a web process would."""

    async def main() -> None:
        async with connect_async(url) as queue:
            start, orders = time.monotonic(), []
            for n in range(round(per_second * seconds)):
                await asyncio.sleep(start + n / per_second - time.monotonic())
                orders.append(asyncio.ensure_future(take_order(queue, (n * WEB_PROCESSES + number) % CUSTOMERS)))
            await asyncio.gather(*orders)

    asyncio.run(main())


async def take_order(queue: Any, customer: int) -> None:
    """Store an order and start its work, in one commit."""
    order = str(uuid.uuid4())
    insert = ["INSERT INTO orders(id, customer, state) VALUES(?, ?, 'new')", order, customer]
    await queue.publish(f"charge/{customer}", {"id": order, "customer": customer}, with_statements=[[TABLE], insert])


def work(url: str, step: str) -> None:
    """Run one kind of worker until it is stopped."""
    worker = Worker(url, name=step)

    @worker.subscriber(prefix=f"{step}/", concurrency=CUSTOMERS, max_attempts=5, dead_letter=True, backoff=10)
    async def handle(order: dict[str, Any]) -> Ack:
        update = ["UPDATE orders SET state=? WHERE id=?", STATES[step], order["id"]]
        following = NEXT[step]
        publish = [Message(f"{following}/{order['customer']}", order)] if following else []
        return Ack(publish=publish, with_statements=[update])

    worker.run()


def main(url: str, per_second: float, seconds: float) -> None:
    """Run all processes, and print how long the last order took."""
    processes = get_context("spawn")
    with connect(url) as queue:
        workers = [processes.Process(target=work, args=(url, step)) for step in NEXT]
        rate = per_second / WEB_PROCESSES
        web = [processes.Process(target=serve_web, args=(url, n, rate, seconds)) for n in range(WEB_PROCESSES)]
        for process in workers + web:
            process.start()
        for process in web:
            process.join()
        end = time.monotonic()
        while queue.stats().messages:
            time.sleep(0.05)
        print(f"{round(per_second * seconds)} orders are done")
        print(f"the last one was done {time.monotonic() - end:.1f} s after the web processes had ended")
        for process in workers:
            process.terminate()
            process.join()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        where, rate, duration = [*sys.argv[1:4], *(f"{folder}/shop.db", "10", "1")[len(sys.argv) - 1 :]]
        main(where, float(rate), float(duration))
