"""Runs the timers of a queue. They publish the runs of schedules, and remove messages that have expired.

There is no scheduler process. Each client learns from its polls and replies when a timer is due. The first one that
reacts runs it, and the database refuses the others (`run_timers` in sql/operate/timers.sql).
"""

from __future__ import annotations

import asyncio
import logging
import math
import random
import time
from typing import Any

from ..._core import AdminOperation
from ...arguments.schedules import MAX_LATE, Rule
from ...backends.base import Backend, Query, Rows
from ...backends.clock import QueueClock
from ...errors import Closed, RqfastError
from ...sql import Statements
from .calls import Calls
from .jobs import Job, run_job_async
from .time_of_day import TimeOfDay

log: logging.Logger = logging.getLogger("rqfast")

# A client of a cluster waits for a random time of up to this many seconds before it runs due timers. Otherwise all
# clients would send the same write at once, although only the first one succeeds.
MAX_DELAY = 0.05
# How long a client ignores timers if it cannot compute the next run of a schedule, in seconds.
UNABLE_PAUSE = 5.0
# How often a client logs that a schedule skips runs, in seconds.
LOG_INTERVAL = 60.0
# For how many schedules a client remembers when it has last logged a skipped run.
MAX_LOGGED = 10_000


class DueTimers:
    """Reads which timers are due, and creates the operation that runs them. It does no I/O."""

    def __init__(self, statements: Statements, clock: QueueClock | None = None, has_server: bool = False) -> None:
        self._day = TimeOfDay(statements, clock, has_server) if clock and clock.source is None else None
        self._next_log: dict[str, float] = {}
        self._texts = statements.operate
        self._reported: set[str] = set()
        self._ignored_until = -math.inf
        self._last_due = math.inf

    @property
    def are_ignored(self) -> bool:
        """Whether this client leaves all timers to others for now."""
        return time.monotonic() < self._ignored_until

    def need_a_look(self, next_ready: float | None) -> bool:
        """Return whether to run `query` after a poll. See `WorkFound` for `next_ready`."""
        return next_ready == 0 or (next_ready is not None and self._day is not None and self._day.needs_check)

    def are_behind(self, next_ready: float | None, now: float) -> bool:
        """Return whether timers may be left that were due at `now`. Each operation runs only some of them."""
        return next_ready == 0 and self._last_due < now and not self.are_ignored

    def run(self, now: float) -> Job[None]:
        """Run the due timers, unless another client was faster. Claims work without them, so only log errors."""
        try:
            if not self.are_ignored and (operation := (yield self.query(now))) is not None:
                yield operation
        except RqfastError as error:
            self._last_due = math.inf
            if not isinstance(error, Closed):
                log.warning("the timers of the queue could not be run, the next poll tries again: %s", error)

    def query(self, now: float) -> Query[AdminOperation[Any] | None]:
        """Return a query for the operation that runs the due timers. Its result is None if there are none."""
        self._last_due = math.inf
        names = ["next_timer", "schedules_due"]
        query = Query(names, [[self._texts[name], now] for name in names], self._operation)
        return query if self._day is None else self._day.guard(query)

    def _operation(self, rows: list[Rows]) -> AdminOperation[None] | None:
        next_timer, now = rows[0][0]
        if next_timer is None or next_timer > now:
            return None
        self._last_due = next_timer
        runs: list[Any] = []
        for name, *stored in rows[1]:
            try:
                runs.append(self._timer(now, name, *stored))
            except RqfastError as error:
                self._report(name, error)
        return AdminOperation("run_timers", _discard, runs)

    def _timer(
        self, now: float, name: str, next_at: int, text: str, offset: int = 0, waiting: int | None = None
    ) -> list[Any]:
        """Return the row of `run_timers` for a row of `schedules_due`."""
        rule, first = Rule.decode(text), next_at + offset
        times, following = rule.due(first, now + offset)
        missed = None if rule.catch_up == "all" else waiting
        if missed is not None:
            self._log_skip(name, now, "its previous run, because its worker is down, paused or still busy")
        elif times[:1] != [first]:
            # A frequent job misses some runs in each restart, which is no reason for a warning.
            level = logging.WARNING if now - next_at > MAX_LATE else logging.INFO
            what = f"runs since {rule.format(first)}, because it was paused or no worker ran then"
            self._log_skip(name, now, what, level)
        return [name, next_at, following - offset, [rule.run(name, run, offset) for run in times], missed]

    def _log_skip(self, name: str, now: float, what: str, level: int = logging.WARNING) -> None:
        if log.isEnabledFor(level) and now >= self._next_log.get(name, 0.0):
            if len(self._next_log) >= MAX_LOGGED:
                self._next_log.clear()
            self._next_log[name] = now + LOG_INTERVAL
            log.log(level, "schedule %r skips %s; catch_up='all' would keep every run", name, what)

    def _report(self, name: str, error: RqfastError) -> None:
        self._ignored_until = time.monotonic() + UNABLE_PAUSE
        if name not in self._reported:
            self._reported.add(name)
            log.error("schedule %r is due, but this process cannot run it and leaves it to others: %s", name, error)


class Timers:
    """Runs the timers of one async transport."""

    def __init__(self, calls: Calls, backend: Backend, due: DueTimers) -> None:
        self._calls = calls
        self._backend = backend
        self._due = due
        self._running: asyncio.Task[None] | None = None

    def start(self, at_once: bool = False) -> asyncio.Task[None] | None:
        """Run the due timers in the background. Return the task, or None if this client ignores them."""
        if self._running is None and not self._due.are_ignored and not self._calls.closed:
            self._running = asyncio.ensure_future(self._run(at_once))
            self._running.add_done_callback(self._on_done)
        return self._running

    async def run(self, at_once: bool = False) -> None:
        """Run the due timers, and wait until that is done. `at_once` leaves out the random delay."""
        if (running := self.start(at_once)) is not None:
            await asyncio.wait((running,))

    def _on_done(self, _: object) -> None:
        self._running = None

    async def _run(self, at_once: bool) -> None:
        if self._backend.is_replicated and not at_once:
            await asyncio.sleep(random.uniform(0.0, MAX_DELAY))
        await run_job_async(self._due.run(self._backend.now()), self._carry_out)

    async def _carry_out(self, need: Query[Any] | AdminOperation[Any]) -> Any:
        return await (self._calls.query(need) if isinstance(need, Query) else self._calls.submit(need))

    async def close(self) -> None:
        """Stop."""
        if self._running is not None:
            self._running.cancel()
            await asyncio.wait((self._running,))


def _discard(count: int) -> None:
    return None
