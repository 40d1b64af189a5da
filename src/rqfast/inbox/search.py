"""Decides where and when to search a user table for rows, and which rows to skip."""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import orjson

from ..arguments.group_filter import GroupFilter, prefix_upper_bound
from ..dispatch.claims.poll_policy import PollPauses
from .statements import InboxStatements, Search

# After how many claims the search changes its direction.
CLAIMS_PER_DIRECTION = 16

# How many times the timer remembers at which rows become due. Other rows are found within the maximum interval.
MAX_DUE_TIMES = 10_000

# How long a row is skipped after a refused claim, in seconds. The delay doubles up to the maximum.
MIN_DELAY, MAX_DELAY = 1.0, 30.0

# How many rows are skipped at once. If there are more, the whole table has a problem.
MAX_REFUSED = 100


class GroupCursor:
    """Visits the groups of a table in turn. Each search starts after the group that was served last.

    For some claims it visits the groups in the order of their names, and then for as many in the reverse order. With a
    single direction, new groups that always come next could take all turns.

    Args:
        dead_group: the group of the same table that gets dead letters. It is skipped.
    """

    def __init__(self, selection: GroupFilter, dead_group: str | None) -> None:
        self._selection = selection
        self._dead_group = dead_group
        self._last_groups: dict[bool, Any] = {False: None, True: None}
        self._claims = 0
        self._few_are_due = False
        self._count_again_at = 0
        # Where the current search started, and whether it has continued at the other end.
        self._start: Any = None
        self._has_wrapped = False

    @property
    def _is_downward(self) -> bool:
        # A list of groups is always visited in the same order.
        return self._selection.groups is None and self._claims // CLAIMS_PER_DIRECTION % 2 == 1

    @property
    def _last_group(self) -> Any:
        return self._last_groups[self._is_downward]

    def advance(self, group: Any) -> None:
        """Continue after this group, which was served."""
        self._last_groups[self._is_downward] = group
        self._claims += 1

    @property
    def needs_count(self) -> bool:
        """Whether the due rows should be counted again before the next claim."""
        return self._claims >= self._count_again_at

    def counted(self, few_are_due: bool) -> None:
        """Choose the faster search for the next claims. Both find the same rows."""
        self._few_are_due = few_are_due
        self._count_again_at = self._claims + CLAIMS_PER_DIRECTION

    def search(self, statements: InboxStatements) -> Search:
        """Return the statements for the current direction."""
        if self._few_are_due and statements.among_due:
            return statements.among_due[self._is_downward]
        return statements.downward if self._is_downward else statements.upward

    def parameter(self) -> str:
        """Return the position as a parameter of the statements."""
        selection = self._selection
        if selection.groups is not None:
            groups = list(selection.groups)
            # The column may hold numbers, but the list has texts.
            last = None if self._last_group is None else str(self._last_group)
            start = groups.index(last) + 1 if last in groups else 0
            return orjson.dumps(groups[start:] + groups[:start]).decode()
        low = high = None
        if selection.prefix is not None:
            low, high = selection.prefix, prefix_upper_bound(selection.prefix)
        last_group = self._last_group if isinstance(self._last_group, str | int | float) else None
        return orjson.dumps([last_group, low, high, self._dead_group]).decode()

    def start_search(self) -> None:
        """Remember the position, so that `skip_to` notices when all groups were visited."""
        self._start, self._has_wrapped = self._last_group, False

    def skip_to(self, group: Any, wraps: int) -> bool:
        """Continue after the group where a statement stopped. Return False if all groups were visited.

        Args:
            wraps: 1 if the statement has continued at the other end, otherwise 0.
        """
        self._last_groups[self._is_downward] = group
        if self._has_wrapped and (wraps or self._has_passed_start()):
            return False
        self._has_wrapped = self._has_wrapped or bool(wraps)
        return True

    def _has_passed_start(self) -> bool:
        last, start = self._last_group, self._start
        return isinstance(last, type(start)) and bool(last <= start if self._is_downward else last >= start)


class RefusedRows:
    """The rows that claims skip for a while. The database refused to claim them, or cannot store their delay."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        # When each row is tried again, and the delay before that.
        self._retries: dict[Any, tuple[float, float]] = {}
        self._delayed: dict[Any, float] = {}

    @property
    def is_full(self) -> bool:
        return len(self._retries) >= MAX_REFUSED

    def delay(self, row_id: Any, seconds: float) -> None:
        """Skip a row that has failed."""
        self._delayed[row_id] = self._now() + seconds

    def add(self, row_id: Any) -> float:
        """Skip a row. Return for how many seconds."""
        _, last_delay = self._retries.get(row_id, (0.0, MIN_DELAY / 2))
        delay = min(last_delay * 2, MAX_DELAY)
        self._retries[row_id] = (self._now() + delay, delay)
        return delay

    def parameter(self) -> str:
        """Return the ids of the rows to skip now, as a parameter of the statements."""
        now = self._now()
        # A row that was not refused again for a while is forgotten.
        self._retries = {row_id: (at, delay) for row_id, (at, delay) in self._retries.items() if now < at + delay}
        self._delayed = {row_id: at for row_id, at in self._delayed.items() if now < at}
        refused = [row_id for row_id, (at, _) in self._retries.items() if now < at]
        return orjson.dumps([*refused, *self._delayed]).decode()


class PollTimer:
    """Waits between two polls of a table, longer and longer.

    The wait ends early when a row becomes due, or when `poll_now` or `poll_once` is called.
    """

    def __init__(self, now: Callable[[], float], max_interval: float) -> None:
        self._now = now
        self.pauses: PollPauses = PollPauses(max_interval)
        self._due_times: list[float] = []
        self._changed = asyncio.Event()

    def poll_now(self) -> None:
        """End the wait, and use the shortest interval again."""
        self.pauses.restart()
        self._changed.set()

    def poll_once(self) -> None:
        """End the wait, but keep the interval. The change may have nothing to do with the table."""
        self._changed.set()

    def poll_in(self, delay: float) -> None:
        """Poll when a row becomes due, `delay` seconds from now."""
        if len(self._due_times) < MAX_DUE_TIMES:
            heapq.heappush(self._due_times, self._now() + delay)

    def start_poll(self) -> None:
        """Note that a poll starts. It sees all changes before this."""
        self._changed.clear()

    async def wait(self) -> None:
        """Wait until the next poll."""
        interval, now = self.pauses.next(), self._now()
        while self._due_times and self._due_times[0] <= now:
            heapq.heappop(self._due_times)
        if self._due_times:
            interval = min(interval, self._due_times[0] - now + 0.001)
        with suppress(TimeoutError):
            async with asyncio.timeout(interval):
                await self._changed.wait()
