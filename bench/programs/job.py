"""The input and the results of one round of a program."""

from __future__ import annotations

import json
import math
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import rqfast

from ..harness.events import Work
from .memory import STATUS, peak_memory

# `rows_for` reads the clock once for this many rows, so that it costs the program nothing.
ROWS_PER_CHECK = 100


class Job(Work):
    """The messages of a round, and what the program did with them.

    Attributes:
        done: the group and number of each handled message, in the order of handling.
        latencies: the seconds of each call, if the program records them.
        cpu: the processor time of the timed block. None if other processes did the work.
        imported: the rows that an import next to the program has published meanwhile.
        progress: the seconds since the timed block began, each with the number of stored messages.
    """

    def __init__(self, url: str, messages: int, groups: int, size: int) -> None:
        super().__init__(messages, groups, size)
        self.url = url
        self.done: list[tuple[str, int]] = []
        self.latencies: list[float] = []
        self.seconds = 0.0
        self.cpu: float | None = None
        self.imported: int | None = None
        self.progress: list[tuple[float, int]] = []
        self._start = -math.inf

    def rows_for(self, seconds: float) -> Iterator[tuple[str, dict[str, Any]]]:
        """Yield more messages until the timed block has run this long, and count them in `messages`."""
        while not self.messages or time.perf_counter() - self._start < seconds:
            first = self.messages
            self.messages += ROWS_PER_CHECK
            yield from self.rows(first)

    def note_progress(self, stored: int) -> None:
        """Record that this many messages are stored by now."""
        self.progress.append((time.perf_counter() - self._start, stored))

    def fill(self) -> None:
        """Publish all messages."""
        with rqfast.connect(self.url) as queue:
            queue.publish_many(self.rows())

    @contextmanager
    def timed(self) -> Iterator[None]:
        """Measure the block. Before and after it, wait while the parent reads the server's counters."""
        input("ready\n")
        self._start, cpu = time.perf_counter(), time.process_time()
        yield
        self.seconds, self.cpu = time.perf_counter() - self._start, time.process_time() - cpu
        input("finished\n")

    def report(self) -> None:
        """Send the results to the parent."""
        names = "messages", "seconds", "cpu", "done", "latencies", "imported", "progress"
        results = {name: getattr(self, name) for name in names}
        results["memory"] = peak_memory() / 1e6 if STATUS.exists() else None
        sys.stdout.write(json.dumps(results | {"package": rqfast.__file__}))
