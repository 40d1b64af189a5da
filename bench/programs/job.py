"""The input and the results of one round of a program."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager

import rqfast

from ..harness.events import Work
from .memory import STATUS, peak_memory


class Job(Work):
    """The messages of a round, and what the program did with them.

    Attributes:
        done: the group and number of each handled message, in the order of handling.
        latencies: the seconds of each call, if the program records them.
        cpu: the processor time of the timed block. None if other processes did the work.
        imported: the rows that an import next to the program has published meanwhile.
    """

    def __init__(self, url: str, messages: int, groups: int, size: int) -> None:
        super().__init__(messages, groups, size)
        self.url = url
        self.done: list[tuple[str, int]] = []
        self.latencies: list[float] = []
        self.seconds = 0.0
        self.cpu: float | None = None
        self.imported: int | None = None

    def fill(self) -> None:
        """Publish all messages."""
        with rqfast.connect(self.url) as queue:
            queue.publish_many(self.rows())

    @contextmanager
    def timed(self) -> Iterator[None]:
        """Measure the block. Before and after it, wait while the parent reads the server's counters."""
        input("ready\n")
        start, cpu = time.perf_counter(), time.process_time()
        yield
        self.seconds, self.cpu = time.perf_counter() - start, time.process_time() - cpu
        input("finished\n")

    def report(self) -> None:
        """Send the results to the parent."""
        results = {name: getattr(self, name) for name in ("seconds", "cpu", "done", "latencies", "imported")}
        results["memory"] = peak_memory() / 1e6 if STATUS.exists() else None
        sys.stdout.write(json.dumps(results | {"package": rqfast.__file__}))
