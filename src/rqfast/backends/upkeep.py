"""Decides when a client deletes old rows, and with which statements (sql/operate/prune.sql). It does no I/O."""

from typing import Any

from ..sql import Statements
from .clock import QueueClock

# Seconds of the queue's time between two upkeeps.
INTERVAL = 3600.0


class Upkeep:
    """The upkeep of one client. It prunes in rounds, each in a short transaction, until `left` finds nothing."""

    def __init__(self, statements: Statements, clock: QueueClock) -> None:
        self._texts = statements.operate
        self._names = statements.operations["prune"]
        self._clock = clock
        self._due_at = 0.0

    @property
    def is_due(self) -> bool:
        """Whether an hour has passed since `postpone`."""
        return self._clock.now() >= self._due_at

    def postpone(self) -> None:
        """Start the next hour."""
        self._due_at = self._clock.now() + INTERVAL

    def at_opening(self, lane: str) -> list[list[Any]]:
        """Return one round for a client with this lane. It may only read, so its clock does not count."""
        self.postpone()
        return self._round(0.0, lane)

    def round(self, start: str = "") -> list[list[Any]]:
        """Return the statements of one round. `start` is the result of `left`."""
        return self._round(self._clock.now(), start)

    def left(self) -> list[Any]:
        """Return the query for the `start` of the next round. It gives NULL if none is needed."""
        return [self._texts["prune_left"], self._clock.now()]

    def _round(self, now: float, start: str) -> list[list[Any]]:
        timed = [[self._texts[name], now] for name in self._names]
        return [*timed, [self._texts["prune_lanes"], now, start]]
