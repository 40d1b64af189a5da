"""A source that serves groups with a higher priority first, as Django's tasks need it."""

from __future__ import annotations

import math
import time
from typing import Any

from .._core import Lease
from .sources import QueueSource

HIGHEST = 4
# For this many seconds after a search, claims take the same priority and so share a request with their acks.
SEARCH_LASTS = 0.05


class HighestFirstSource(QueueSource):
    """Tries each priority, from the highest down to that of the subscription."""

    _found = 0
    _valid_until = -math.inf
    _may_wait = False

    async def claim(self, limit: int, *, waits: bool = True, is_ahead: bool = False) -> list[Lease[Any]]:
        self._may_wait = waits
        is_valid = time.monotonic() < self._valid_until
        if is_valid and (claimed := await self._claim(limit, self._found, False, is_ahead)):
            return claimed
        for priority in range(HIGHEST, self._min_priority - 1, -1):
            if claimed := await self._claim(limit, priority, False, is_ahead):
                self._found, self._valid_until = priority, time.monotonic() + SEARCH_LASTS
                return claimed
        return await super().claim(limit) if self._may_wait else []

    def end_wait(self) -> None:
        self._may_wait = False
        super().end_wait()
