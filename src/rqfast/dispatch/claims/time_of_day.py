"""Keeps cron schedules at their time of day when a clock is corrected.

Timers count in the queue's time, which ignores corrections. The queue stores how far the time of day is ahead of it.
A client that finds another difference stores that, and moves the cron schedules with it.
"""

from __future__ import annotations

import logging
import math
import time
from typing import Any

from ..._core import AdminOperation
from ...arguments.schedules import Rule
from ...backends.base import Query, Rows
from ...backends.clock import QueueClock
from ...errors import RqfastError
from ...sql import Statements

log: logging.Logger = logging.getLogger("rqfast")

# Smaller differences are left alone, so that clients do not correct each other. Both are in seconds.
TOLERANCE = 5
CHECK_INTERVAL = 30.0


class TimeOfDay:
    """Compares the time of day with the queue's time. It does no I/O."""

    def __init__(self, statements: Statements, clock: QueueClock, has_server: bool) -> None:
        self._statements = statements
        self._clock = clock
        self._has_server = has_server
        self._checked_offset = 0
        self._next_check = -math.inf

    def _offset(self) -> int:
        return round(self._clock.time_of_day() - self._clock.now())

    def _has_moved(self, offset: int) -> bool:
        return abs(self._offset() - offset) > TOLERANCE

    @property
    def needs_check(self) -> bool:
        """Whether the last check is old, or a clock has jumped since."""
        return time.monotonic() >= self._next_check or self._has_moved(self._checked_offset)

    def guard(self, timers: Query[AdminOperation[Any] | None]) -> Query[AdminOperation[Any] | None]:
        """Extend the query for due timers. If the stored difference is wrong, its result corrects that instead."""
        texts, asked_at = self._statements.operate, time.time()
        offset = self._checked_offset = self._offset()
        self._next_check = time.monotonic() + CHECK_INTERVAL
        reads: dict[str, list[Any]] = {"day_offset_read": [texts["day_offset_read"]]}
        if self._has_server:
            reads["server_wall"] = [self._statements.opening["server_wall"]]
        reads["cron_schedules"] = [texts["cron_schedules"], offset, TOLERANCE]

        def answer(rows: list[Rows]) -> AdminOperation[Any] | None:
            stored, now = rows[0][0]
            self._clock.saw(now)
            if self._has_server and rows[1][0][0] is not None:
                self._clock.saw_server(rows[1][0][0], asked_at)
            if self._has_moved(offset):
                return None  # The next poll reads again.
            if abs(offset - stored) > TOLERANCE:
                return self._correction(offset, stored, rows[len(reads) - 1])
            return timers.answer(rows[len(reads) :])

        # A weak read never enters the Raft log. Old rows do no harm, because each write checks them.
        return Query([*reads, *timers.names], [*reads.values(), *timers.statements], answer, is_weak=True)

    def _correction(self, offset: int, stored: int, schedules: Rows) -> AdminOperation[int]:
        if schedules:
            log.warning(
                "the time of day has moved by %+d s against the queue's clock; cron schedules follow it, and leases, "
                "delays and intervals do not", offset - stored,
            )  # fmt: skip
        now, earlier = int(self._clock.time_of_day()), []
        for name, planned, text, has_run in schedules if offset < stored else ():
            try:
                next_at = Rule.decode(text).next_after_step_back(planned, now, stored - offset, has_run)
            except RqfastError as error:
                log.error("schedule %r has no run until the clock has caught up: %s", name, error)
            else:
                earlier.append([name, planned, next_at])
        return AdminOperation("correct_day", int, [offset, earlier])
