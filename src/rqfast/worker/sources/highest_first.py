"""A source that serves groups with a higher priority first, as Django's tasks need it."""

from __future__ import annotations

import math
import time
from typing import Any

from ..._core import ClaimFuture, Lease
from .sources import QueueSource

HIGHEST = 4
# For this many seconds after a search, claims take the same priority and so share a request with their acks.
SEARCH_LASTS = 0.05


class HighestFirstSource(QueueSource):
    """Tries each priority, from the highest down to that of the subscription."""

    _found = 0
    _valid_until = -math.inf
    _ends = 0

    def claim(self, limit: int, *, waits: bool = True, ahead_of: int = 0) -> ClaimFuture:
        is_valid = time.monotonic() < self._valid_until
        # The first claim starts at once, so that it joins the request of the settlements.
        first = self._claim(limit, self._found if is_valid else HIGHEST, False, ahead_of)
        return self._in_task(self._search(first, is_valid, limit, self._ends if waits else -1, ahead_of), [first])

    async def _search(
        self, first: ClaimFuture, is_valid: bool, limit: int, ends: int, ahead_of: int
    ) -> list[Lease[Any]]:
        """Continue after the first claim. Wait for a message if `end_wait` was called exactly `ends` times."""
        claimed: list[Lease[Any]] = await first
        if claimed and is_valid:
            return claimed
        for priority in range(HIGHEST, self._min_priority - 1, -1):
            if is_valid or priority < HIGHEST:
                claimed = await self._claim(limit, priority, False, ahead_of)
            if claimed:
                self._found, self._valid_until = priority, time.monotonic() + SEARCH_LASTS
                return claimed
        return await super().claim(limit) if ends == self._ends else []

    def end_wait(self) -> None:
        self._ends += 1
        super().end_wait()
