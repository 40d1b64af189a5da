"""Counts the steps of SQLite's virtual machine. Unlike times, they are the same on a busy machine."""

from __future__ import annotations

import sqlite3
import threading
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest

STEPS_PER_TICK = 10

# The steps of each statement, for each call.
Work = dict[str, Counter[str]]
Statistics = list[tuple[str, str | None, str]]


class Meter:
    """A counter on all connections that are opened from now on. Only one of them may work at a time.

    Attributes:
        work: the result of the last `call` with each name.
    """

    def __init__(self, patch: pytest.MonkeyPatch) -> None:
        self.work: Work = {}
        self._ticks = bytearray()
        self._steps: Counter[str] = Counter()
        self._text = ""
        self._connections: list[sqlite3.Connection] = []
        patch.setattr(sqlite3, "connect", partial(self._connect, sqlite3.connect))

    def _connect(self, connect: Any, *args: Any, factory: Any = sqlite3.Connection, **options: Any) -> Any:
        if threading.current_thread().name == "rqfast: shrink":
            # It wakes by real time, so its steps would count for whichever call runs then.
            return connect(*args, factory=factory, **options)
        meter = self

        class Counted(factory):  # type: ignore[misc]
            def execute(self, text: str, *parameters: Any) -> Any:
                meter._start(text)
                return super().execute(text, *parameters)

            def close(self) -> None:
                if self in meter._connections:
                    meter._connections.remove(self)
                super().close()

        db = connect(*args, factory=Counted, **options)
        db.set_progress_handler(partial(self._ticks.append, 0), STEPS_PER_TICK)
        self._connections.append(db)
        return db

    def _start(self, text: str) -> None:
        self._steps[self._text] += len(self._ticks) * STEPS_PER_TICK
        self._ticks.clear()
        self._text = text

    @contextmanager
    def call(self, name: str) -> Iterator[None]:
        """Count all statements of the body, with their triggers."""
        self._start("")
        self._steps.clear()
        yield
        self._start("")
        self.work[name] = self._steps.copy()

    def mislead(self, statistics: Statistics) -> None:
        """Give the first open connection these statistics, as if its database had grown since ANALYZE."""
        if statistics:
            db = self._connections[0]
            db.execute("ANALYZE sqlite_master")
            db.executemany("INSERT INTO sqlite_stat1 VALUES(?,?,?)", statistics)
            db.execute("ANALYZE sqlite_master")


def statistics_of(path: Path) -> Statistics:
    """Run ANALYZE and return its result."""
    with closing(sqlite3.connect(path, isolation_level=None)) as db:
        db.execute("ANALYZE")
        return db.execute("SELECT * FROM sqlite_stat1").fetchall()


def growth(small: Work, large: Work, added: int, name_of: Callable[[str], str]) -> dict[str, str]:
    """Describe the calls that need more steps after `added` rows were added.

    Reading a row takes at least two steps. So a call fails if it reads a twentieth of the new rows.
    """
    assert small and small.keys() == large.keys()
    grown = {}
    for call, few in small.items():
        many = large[call]
        assert few.total(), f"{call} ran no statement"
        if many.total() - few.total() > added / 10:
            names = [name_of(text) for text, more in (many - few).most_common(3) if more > added / 20]
            grown[call] = f"{few.total():,} -> {many.total():,} steps in {', '.join(names)}"
    return grown
