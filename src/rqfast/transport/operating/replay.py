"""Plans the reads and writes of `Transport.replay`. The sync and the async transport carry them out."""

from __future__ import annotations

import logging
from bisect import bisect_right
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from datetime import datetime
from itertools import accumulate
from operator import attrgetter
from typing import Any, NamedTuple

from ..._core import AdminOperation, error_after_steps
from ...arguments.group_filter import GroupFilter
from ...backends.base import Query, Rows
from ...dispatch.claims.time_of_day import TOLERANCE
from ...errors import ConfigError, InvalidMessage, RqfastError
from ...texts.text import count, timestamp
from .admin import AdminFactory, json_list

log: logging.Logger = logging.getLogger("rqfast")

# A datetime has whole microseconds. With this margin, a time that was taken from the history includes its message.
ROUNDING = 1e-6
# The maximum number of messages in one transaction.
STEP = AdminOperation("replay", int).step
# The maximum size of their events and headers. A larger message moves alone.
STEP_BYTES = 4 << 20


class Row(NamedTuple):
    """A message of the history, which a replay reads group by group."""

    group: str
    done_at: float
    seq: int
    expires: float
    size: int


class Replay:
    """One call of `replay`. It does no I/O.

    Attributes:
        moved: how many messages are back in the queue.
        expired: how many stay out because they have expired, as of the last count.
    """

    def __init__(
        self, admin: AdminFactory, groups: Iterable[GroupFilter], since: Any, until: Any, min_priority: int = 0
    ) -> None:
        self._admin = admin
        self._ranges = _ranges(groups)
        self._min_priority = min_priority
        self._since, self._until = _seconds(since, "since") - ROUNDING, _seconds(until, "until") + ROUNDING
        if self._since > self._until:
            raise InvalidMessage(f"since must not be after until, got {since} and {until}", "since")
        self._began_at: float | None = None
        self._page: list[Row] = []
        self.moved = self.expired = 0

    @classmethod
    def of(cls, admin: AdminFactory, group_id: Any, prefix: Any, since: Any, until: Any) -> Replay:
        """Create a call from the arguments of `Transport.replay`."""
        admin.group_bounds(group_id, prefix)  # This validates them.
        return cls(admin, [GroupFilter(None if group_id is None else (group_id,), prefix)], since, until)

    def check(self) -> Query[None]:
        """Return the first read. It refuses a queue without a history, and warns if messages may be missed."""
        return self._admin._query(self._begin, ["replay_history", self._admin._now()], may_be_slow=False)

    def count(self) -> Query[int]:
        """Count the messages that are left to move. `check` must have run."""
        read = ["replay_count", self._admin._now(), json_list(self._call()), json_list(self._ranges)]
        return self._admin._query(self._counted, read)

    def steps(self) -> Iterator[Query[Any] | AdminOperation[None]]:
        """Yield the reads and writes. Each must have ended before the next one is taken."""
        if self._began_at is None:
            yield self.check()
        rows: list[Row] = []
        for read in self._reads():
            yield read
            rows += self._page
            while (length := _step_length(rows)) < len(rows):
                # The last group may have more messages. It moves in the next step, unless it fills this one alone.
                whole = [row for row in rows[:length] if row.group != rows[length].group]
                yield self._move(whole or rows[:length], blocks=not whole)
                del rows[: len(whole) or length]
        if rows:
            yield self._move(rows, blocks=False)
        yield self.count()

    def result(self) -> int:
        """Return the number of moved messages, and log that of the expired ones."""
        if self.expired:
            log.warning("the replay left out %s", count(self.expired, "expired message"))
        return self.moved

    def _reads(self) -> Iterator[Query[None]]:
        for first, end in self._ranges:
            group, done_at, seq = first, self._since - ROUNDING, 0
            while True:
                read = ["replay_page", json_list(self._call()), json_list([group, end]), done_at, seq, STEP + 1]
                yield self._admin._query(self._set_page, read)
                if len(self._page) <= STEP:
                    break
                group, done_at, seq = self._page[-1][:3]

    @contextmanager
    def reporting_progress(self) -> Iterator[None]:
        """Replace errors which say that nothing was applied, if earlier steps were."""
        try:
            yield
        except RqfastError as error:
            if stopped := error_after_steps(error, self.moved):
                raise stopped from error
            raise

    def _begin(self, rows: list[Rows]) -> None:
        now, keep, start = rows[0][0]
        if keep is None:
            raise ConfigError(
                "this queue keeps no history, so nothing can be replayed; for later messages, turn it on with "
                "keep_history() or `rqfast history --keep 7d`"
            )
        if start > self._since + 2 * ROUNDING:
            log.warning(
                "the history begins at %s UTC, after the start of the period (since); messages that were handled "
                "earlier cannot be replayed", timestamp(start),
            )  # fmt: skip
        ahead = self._admin._now() - self._admin._time_of_day()
        if abs(ahead) > TOLERANCE:
            log.warning(
                "the queue's clock differs from the time of day by %+.0f s, because a clock was corrected; since and "
                "until are compared with the times that the history shows", ahead,
            )  # fmt: skip
        self._since, self._began_at = max(self._since, now - keep), now + ROUNDING

    def _call(self, holder: int | None = None) -> list[Any]:
        """Return the row `replay` of sql/operate/replay.sql."""
        return [self._since, self._until, self._min_priority, self._began_at, holder]

    def _set_page(self, rows: list[Rows]) -> None:
        self._page = [Row(*row) for row in rows[0]]

    def _counted(self, rows: list[Rows]) -> int:
        valid, self.expired = map(int, rows[0][0])
        return valid

    def _move(self, rows: list[Row], *, blocks: bool) -> AdminOperation[None]:
        # A message that expires stops blocking its group.
        holder = max(rows, key=attrgetter("expires")).seq if blocks else None
        return AdminOperation("replay", self._add, self._call(holder), sorted(row.seq for row in rows))

    def _add(self, moved: int) -> None:
        self.moved += moved


def _step_length(rows: list[Row]) -> int:
    """Return how many of the first rows fit in one step."""
    return max(1, bisect_right(list(accumulate(row.size for row in rows[:STEP])), STEP_BYTES))


def _ranges(filters: Iterable[GroupFilter]) -> list[tuple[str, str]]:
    """Return the ranges of names that the filters select, in order and without overlaps."""
    merged: list[tuple[str, str]] = []
    for first, end in sorted(bounds for one in filters for bounds in one.ranges()):
        if merged and first <= merged[-1][1]:
            merged[-1] = merged[-1][0], max(end, merged[-1][1])
        else:
            merged.append((first, end))
    return merged


def _seconds(moment: Any, name: str) -> float:
    if not isinstance(moment, datetime):
        raise TypeError(f"{name} must be a datetime with a time zone, got {type(moment).__name__}")
    if moment.utcoffset() is None:
        raise InvalidMessage(f"{name} must have a time zone, got {moment}; for local time, add .astimezone()", name)
    return moment.timestamp()
