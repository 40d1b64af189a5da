"""Time-outs that share one timer, because a timer for each request is a tenth of what a lone call costs."""

from __future__ import annotations

import asyncio


class SharedTimeouts:
    """Lets `asyncio.Timeout` objects without a deadline expire. Belongs to one event loop."""

    def __init__(self) -> None:
        self._deadlines: dict[asyncio.Timeout, float] = {}
        self._timer: asyncio.TimerHandle | None = None

    def add(self, timeout: asyncio.Timeout, seconds: float) -> None:
        """Let a time-out that was entered expire after `seconds`. Discard it when its block ends."""
        loop = asyncio.get_running_loop()
        self._deadlines[timeout] = deadline = loop.time() + seconds
        if self._timer is None:
            self._timer = loop.call_at(deadline, self._schedule_each)
        elif deadline < self._timer.when():
            timeout.reschedule(self._deadlines.pop(timeout))

    def discard(self, timeout: asyncio.Timeout) -> None:
        self._deadlines.pop(timeout, None)

    def _schedule_each(self) -> None:
        """Give the few that are still open a timer of their own."""
        self._timer = None
        for timeout, deadline in self._deadlines.items():
            timeout.reschedule(deadline)
        self._deadlines.clear()

    def close(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._schedule_each()
