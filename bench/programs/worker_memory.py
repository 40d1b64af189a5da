"""Print the peak memory of the README's worker in bytes: `python -m bench.programs.worker_memory URL MESSAGES`."""

from __future__ import annotations

import sys
from typing import Any

import rqfast

from .memory import peak_memory


def main(url: str, messages: int) -> None:
    """Handle the messages that are in the queue."""
    worker, done = rqfast.Worker(url), []

    @worker.subscriber(prefix="customer-", max_attempts=5, dead_letter=True)
    async def ship(order: dict[str, Any]) -> None:
        done.append(order["number"])
        if len(done) == messages:
            worker.stop()

    assert worker.run().acked == messages
    print(peak_memory())


if __name__ == "__main__":
    main(sys.argv[1], int(sys.argv[2]))
