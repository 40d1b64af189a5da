"""A source that serves groups with a higher priority first, as Django's tasks need it."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Generator
from dataclasses import dataclass
from typing import Any

from .sources import QueueSource

HIGHEST = 4
# For this many seconds after a search, claims take the same priority and so share a request with their ack.
SEARCH_LASTS = 0.05


@dataclass
class LazyClaim:
    """A claim that starts when it is awaited."""

    start: Callable[[], Awaitable[Any]]

    def __await__(self) -> Generator[Any, None, Any]:
        return self.start().__await__()

    def drop(self) -> None:
        """Give up the claim. It has no message to return yet."""


class HighestFirstSource(QueueSource):
    """Tries each priority, from the highest down to that of the subscription."""

    _found = 0
    _valid_until = 0.0

    def claim(self, limit: int, *, waits: bool = True) -> Any:
        if not waits and time.monotonic() < self._valid_until:
            return self._claim_from(self._found, limit)
        return LazyClaim(lambda: self._search(limit, waits))

    async def _search(self, limit: int, waits: bool) -> Any:
        for priority in range(HIGHEST, self._min_priority - 1, -1):
            if claimed := await self._claim_from(priority, limit):
                self._found, self._valid_until = priority, time.monotonic() + SEARCH_LASTS
                return claimed
        return await super().claim(limit) if waits else []

    def _claim_from(self, priority: int, limit: int) -> Any:
        return self._api.claim_among(self._groups, self._worker_id, self._visibility, limit, priority, waits=False)
