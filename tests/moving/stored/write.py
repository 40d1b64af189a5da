"""Write a database with every kind of state that the installed rqfast knows, for `test_stored.py`.

    python tests/moving/stored/write.py tests/moving/stored/version-4.5.db.gz

Add a file for each released version of the tables, and never write one again. The commits that wrote them:
1 df5c26f, 2 9ddb394, 3 9c3e635, 4 eb4eb64, 4.1 60f7fc7, 4.5 c8c9c74, 4.6 a2bcef1, 4.7 f94c235, 4.8 aed4fd5,
4.9 025bdfc, 4.10 14fe935, 4.10-0.5.0 a39bc9e. Before the last, the pure-Python transport had created the table
`messages` first.
"""

from __future__ import annotations

import asyncio
import gzip
import multiprocessing
import os
import sqlite3
import sys
import tempfile
from contextlib import closing, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any
from unittest import mock

import rqfast

WRITTEN_AT = 1_800_000_000.0
HOUR = 3600
QUEUES = (None, "orders")
# This queue has the state that revisions 1 and 7 added.
REVISED = "revised"
# This queue has the state that revisions 2 to 5 added.
UNFINISHED = "unfinished"
# These queues have the state that revision 9 added, and the rows that the lone calls of revision 10 leave.
MOVED, LONE = "moved", "lone"
LARGE_EVENT = "compressible " * 1000
WAITING_GROUPS = 5000
PERIOD = {"since": datetime.fromtimestamp(WRITTEN_AT, UTC), "until": datetime.fromtimestamp(WRITTEN_AT + HOUR, UTC)}
HEADERS: dict[str, Any] = {"city": "Zürich", "count": 3, "urgent": False}
EVENT = {"text": 'it\'s "quoted" ✓', "numbers": [2**62, -0.25], "nothing": None}


def fill(queue: Any) -> None:
    """Each group is named after its state. Those that can be claimed come last."""
    key = {"key": "invoice-1"} if hasattr(queue, "find") else {}

    def lease_of(group: str, count: int) -> Any:
        for number in range(count):
            queue.publish(group, number, headers=HEADERS, dedup_id=f"{group}-{number}", **key)
        return queue.claim("writer", HOUR)

    if hasattr(queue, "keep_history"):
        queue.keep_history(100 * HOUR)
    queue.ack(lease_of("handled", 1))
    running, dying = lease_of("running", 2), lease_of("dead", 1)
    if hasattr(queue, "save_step"):
        for lease in (running, dying):
            queue.save_step(lease, "paid", {"cents": 250}, HOUR)
    queue.dead_letter(dying, "no such customer")
    queue.nack(lease_of("retrying", 2), HOUR)
    queue.defer(lease_of("deferred", 1), HOUR)
    queue.publish_many([("in a run", number) for number in range(3)])
    queue.claim_run("writer", HOUR, 2)
    if hasattr(queue, "limit"):
        queue.limit("limited/", running=1)
        queue.limit("rated", rate=(1, HOUR))
        lease_of("limited/running", 1)
        queue.ack(lease_of("rated", 2))
        assert lease_of("limited/waiting", 1) is None and queue.claim() is None
        queue.schedule("report", timedelta(hours=2), "scheduled", 0)
        queue.schedule("paused", "* * * * *", "not scheduled", 0)
        queue.pause_schedule("paused")
        queue.publish("expiring", 0, delay=HOUR, expires=HOUR / 2)
    queue.publish("delayed", 0, delay=HOUR)
    queue.pause("paused")
    queue.publish("paused", 0)
    queue.publish_many([rqfast.Message("ranked", rank, rank=rank) for rank in (2, -1)])
    queue.publish("urgent", EVENT, 3, headers=HEADERS)
    queue.publish("lease", [running.seq, running.group_id, running.event, running.token])


async def pause_a_subscription(path: Path) -> None:
    worker = rqfast.Worker(str(path), clock=lambda: WRITTEN_AT)
    worker.subscriber(group="mail", name="mail")(lambda event: None)
    serving = asyncio.ensure_future(worker.serve())
    await worker.started()
    await worker.pause("mail")
    worker.stop()
    await serving


def fill_revised(path: Path) -> None:
    """Leave a retried message, a group that a claim asks for, and a cron schedule after a corrected clock."""
    with rqfast.connect(path, queue=REVISED, clock=lambda: WRITTEN_AT) as queue:
        if hasattr(queue, "replay"):
            queue.keep_history(100 * HOUR)
            queue.publish("replayed", 0)
            queue.ack(queue.claim())
            queue.replay("replayed", **PERIOD)
            queue.ack(queue.claim())
        queue.publish("retried", 0)
        queue.nack(queue.claim(), HOUR)
        queue.limit("limited/", running=1)
        queue.publish_many([("limited/running", 0), ("limited/other", 0), ("limited/asked", 0)])
        assert len(queue.claim_many("writer", HOUR, 3)) == 1
        assert queue.claim(prefix="limited/asked", wait=1) is None
        queue.schedule("daily", "0 12 * * *", "scheduled", 0)
    with (
        mock.patch("time.time", return_value=WRITTEN_AT - HOUR),
        rqfast.connect(path, queue=REVISED) as queue,
    ):
        assert queue.claim(wait=1) is None


def fill_unfinished(path: Path) -> None:
    """Leave an import, a compressed event, a long run, a crash in a last attempt, and a limit that is half removed."""
    with (
        rqfast.connect(path, queue=UNFINISHED, compress=True, clock=lambda: WRITTEN_AT) as queue,
        closing(sqlite3.connect(path)) as db,
    ):
        queue.publish("crashing", 0)
        for _ in range(3):  # The last crash happens while it runs alone.
            process = multiprocessing.get_context("spawn").Process(target=crash, args=[path])
            process.start()
            process.join()
            queue.release("crashing")
        queue.pause("crashing")
        queue.publish_many([("imported", number) for number in range(20)], resume="import")
        queue.claim_run("writer", HOUR, 20)
        queue.publish("compressed", LARGE_EVENT, delay=HOUR)
        queue.limit("freed/", running=1)
        queue.publish_many((f"freed/{number}", 0) for number in range(WAITING_GROUPS))
        running = queue.claim()
        assert queue.claim() is None
        queue.nack(running)
        db.execute(
            f"CREATE TRIGGER interrupt AFTER INSERT ON rqfast_{UNFINISHED}_lane "
            f"WHEN NOT EXISTS(SELECT 1 FROM rqfast_{UNFINISHED}_limits) BEGIN SELECT RAISE(ABORT,'interrupted'); END"
        )
        with suppress(rqfast.RqfastError):
            queue.limit("freed/", None)
        db.execute("DROP TRIGGER interrupt")


def fill_moved(path: Path) -> None:
    """Leave a history with two expiries, and with a failed message that a worker has moved to another group."""
    with rqfast.connect(path, queue=MOVED, clock=lambda: WRITTEN_AT) as queue:
        queue.keep_history(100 * HOUR)
        queue.publish("bill", "failed")
        queue.publish("code", "short", expires=HOUR / 2)
        queue.publish("code", "long", expires=2 * HOUR)
    worker = rqfast.Worker(str(path), queue=MOVED, clock=lambda: WRITTEN_AT)
    worker.subscriber(group="code", name="code")(lambda event: None)
    worker.subscriber(group="bill", name="bill", max_attempts=1, dead_letter="failed-bills")(lambda event: 1 / 0)
    worker.run(burst=True)


def fill_lone(path: Path) -> None:
    """Leave a parked group and an extended lease, by one call at a time."""
    with rqfast.connect(path, queue=LONE, clock=lambda: WRITTEN_AT) as queue:
        for number in range(10):
            queue.publish("parked", number)
        for _ in range(4):
            queue.ack(queue.claim())
        queue.nack(queue.claim(), HOUR)
        queue.publish("extended", 0)
        queue.extend(queue.claim("writer", 60), 2 * HOUR)


def crash(path: Path) -> None:
    worker = rqfast.Worker(str(path), queue=UNFINISHED, clock=lambda: WRITTEN_AT)
    worker.subscriber(group="crashing", max_attempts=2, dead_letter=True)(lambda event: os._exit(1))
    worker.run(burst=True)


async def copy_with_a_worker(path: Path, copy: Path) -> None:
    """Copy the database while a worker runs. Its handler has left a dead letter with a traceback."""
    worker = rqfast.Worker(str(path), queue=REVISED, name="writer", clock=lambda: WRITTEN_AT)

    @worker.subscriber(group="failing", max_attempts=1, dead_letter=True)
    def fail(event: Any) -> None:
        raise ValueError("no such customer")

    serving = asyncio.ensure_future(worker.serve())
    async with await rqfast.connect_async(path, queue=REVISED, clock=lambda: WRITTEN_AT) as queue:
        await queue.publish("failing", 0)
        while not (await queue.dead_letters() and await queue.workers()):  # noqa: ASYNC110
            await asyncio.sleep(0.05)
    with closing(sqlite3.connect(path)) as db:
        db.execute("VACUUM INTO ?", [str(copy)])
    worker.stop()
    await serving


def write(target: Path) -> None:
    with tempfile.TemporaryDirectory() as folder:
        path, copy = Path(folder, "queue.db"), Path(folder, "copy.db")
        asyncio.run(pause_a_subscription(path))
        for name in QUEUES:
            with rqfast.connect(path, queue=name, clock=lambda: WRITTEN_AT) as queue:
                fill(queue)
                queue.pause()
        fill_revised(path)
        fill_unfinished(path)
        fill_moved(path)
        fill_lone(path)
        asyncio.run(copy_with_a_worker(path, copy))
        target.write_bytes(gzip.compress(copy.read_bytes(), mtime=0))


if __name__ == "__main__":
    write(Path(sys.argv[1]))
