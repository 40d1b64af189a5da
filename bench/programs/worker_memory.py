"""Print the peak memory of a worker in bytes: `python -m bench.programs.worker_memory URL MESSAGES [RUN]`."""

from __future__ import annotations

import sys
from typing import Any

import rqfast

from .memory import peak_memory


def main(url: str, messages: int, run: int | None = None) -> None:
    """Handle the messages that are in the queue, as the README does. With `run`, take them in batches of runs."""
    worker, done = rqfast.Worker(url), []

    async def ship(order: dict[str, Any]) -> None:
        done.append(order["number"])
        if len(done) == messages:
            worker.stop()

    async def ship_all(orders: list[dict[str, Any]]) -> None:
        for order in orders:
            await ship(order)

    options = {"run": run, "batch": run} if run else {}
    worker.subscriber(prefix="customer-", max_attempts=5, dead_letter=True, **options)(ship_all if run else ship)
    assert worker.run().acked == messages
    print(peak_memory())


if __name__ == "__main__":
    main(sys.argv[1], *map(int, sys.argv[2:]))
