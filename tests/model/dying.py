"""Uses rqfast on an SQLite file and is killed before the n-th statement, for every n.

It runs as a script. Its argument is a folder. It forks for each n, or for every second one in a normal run. The child
works on a copy of the first file, records which calls have returned, and kills itself. The last child is not killed.
"""

from __future__ import annotations

import os
import shutil
import signal
import sqlite3
import sys
import traceback
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import rqfast

NOW = 5000.0
NEXT = [("next", n) for n in range(4)]
TABLES = (
    "rqfast_5_messages",
    "rqfast_5_places",
    "rqfast_5_notes",
    "rqfast_5_groups",
    "rqfast_5_dedup",
    "rqfast_5_dead",
    "rqfast_5_state",
    "sqlite_sequence",
    "own",
)


class Mortal(sqlite3.Connection):
    """Kills the process before statement number `last`, counted over all connections."""

    done = 0
    last = -1

    def execute(self, *args: Any) -> sqlite3.Cursor:
        self._count()
        return super().execute(*args)

    def commit(self) -> None:
        self._count()
        super().commit()

    def _count(self) -> None:
        if Mortal.done == Mortal.last:
            os.kill(os.getpid(), signal.SIGKILL)
        Mortal.done += 1


def begin(path: Path) -> None:
    """Create a queue with some messages, and a user table."""
    with rqfast.connect(str(path), clock=lambda: NOW - 100) as queue:
        queue.publish_many((f"g{n % 6}", n) for n in range(24))
    with closing(sqlite3.connect(path)) as db:
        db.execute("CREATE TABLE own(n INT)")


def calls(queue: rqfast.Transport) -> Iterator[Callable[[], Any]]:
    """Yield calls of every kind, in an order that gives each something to do."""
    held: list[rqfast.Lease[Any]] = []

    def take(limit: int = 1) -> None:
        held.extend(queue.claim_many("w", 30, limit))

    yield lambda: queue.publish("g0", "plain")
    yield lambda: queue.publish("new", "full", 3, rank=-1, delay=5, headers={"a": 1}, dedup_id="id")
    yield lambda: queue.publish("new", "not again", dedup_id="id")
    yield lambda: queue.publish_many([("g1", 1), ("g2", 2), ("other", 3)], atomic=True)
    yield lambda: queue.publish("g1", "with", with_statements=[["INSERT INTO own VALUES(?)", 1]])
    yield lambda: take(5)
    yield lambda: queue.extend(held[0], 60)
    yield lambda: queue.ack(held.pop(0))
    yield lambda: queue.nack(held.pop(0), 7)
    yield lambda: queue.defer(held.pop(0), 3)
    yield lambda: queue.dead_letter(held.pop(0), "why")
    yield lambda: queue.ack(held.pop(0), publish=NEXT, with_statements=[["INSERT INTO own VALUES(?)", 2]])
    yield lambda: take()
    yield lambda: held.extend(queue.claim_many("w", 30, 1, ack=[held.pop(0)]))
    yield lambda: held.__setitem__(slice(None), queue.claim_run("w", 30, 3))
    yield lambda: queue.extend_many(held, 40)
    yield lambda: queue.ack_many([held.pop(0)])
    yield lambda: queue.nack_many(held)
    yield lambda: queue.pause("g3")
    yield lambda: queue.resume("g3")
    yield lambda: queue.pause()
    yield lambda: queue.resume()
    yield lambda: queue.redrive()
    yield lambda: queue.delete(queue.peek("g0", 1)[0].seq)
    yield lambda: queue.claim("w", 30)
    yield lambda: queue.release("g1")
    yield lambda: queue.purge("g5")
    yield lambda: queue.purge(everything=True)


def snapshot(path: Path) -> list[list[Any]]:
    """Return the content of the file without lanes and without the unique part of tokens."""
    with closing(sqlite3.connect(path)) as db:
        tables = []
        for table in TABLES:
            cursor = db.execute(f'SELECT * FROM "{table}" ORDER BY 1')
            names = [column[0] for column in cursor.description]
            tables.append([[_plain(value, name) for value, name in zip(row, names, strict=True)] for row in cursor])
        assert db.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        return tables


def _plain(value: Any, name: str) -> Any:
    return value and value.split(":")[0] if name in ("token", "outside") else value


def work(path: Path, told: Callable[[int], None]) -> None:
    """Make the calls, and report each that has returned."""
    with rqfast.connect(str(path), clock=lambda: NOW, synchronous="OFF") as queue:
        for number, call in enumerate(calls(queue)):
            call()
            told(number)


def child(path: Path, last: int) -> None:
    """Work on this file until statement number `last`."""
    Mortal.last = last
    real = sqlite3.connect
    sqlite3.connect = lambda *args, **kwargs: real(*args, **{**kwargs, "factory": Mortal})  # type: ignore[assignment]
    with open(f"{path}.told", "ab", buffering=0) as told:
        work(path, lambda number: told.write(b"."))
        told.write(b"!")


def fork(path: Path, last: int) -> int:
    """Fork a child that does the work. Return its exit code."""
    pid = os.fork()
    if pid == 0:
        code = 1
        try:
            child(path, last)
            code = 0
        except BaseException:
            traceback.print_exc()
        finally:
            os._exit(code)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])


def main() -> None:
    folder = Path(sys.argv[1])
    begin(folder / "first.db")
    last, code = 0, -signal.SIGKILL
    while code == -signal.SIGKILL:
        path = folder / f"{last}.db"
        shutil.copy(folder / "first.db", path)
        code = fork(path, last)
        last += 1
    sys.exit(code)


if __name__ == "__main__":
    main()
