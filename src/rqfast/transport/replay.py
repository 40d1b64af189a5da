"""Plans the reads and writes of `Transport.replay`. The sync and the async transport carry them out."""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from typing import Any, NamedTuple

import orjson

from .._core import AdminOperation, error_after_steps
from ..backends.base import Query, Rows
from ..dispatch.claims.time_of_day import TOLERANCE
from ..errors import ConfigError, InvalidMessage, RqfastError
from ..group_filter import prefix_upper_bound
from ..text import timestamp
from .admin import AdminFactory, group_bounds, json_list

log: logging.Logger = logging.getLogger("rqfast")

# A datetime has whole microseconds. With this margin, a time that was taken from the history includes its message.
ROUNDING = 1e-6
# The maximum number of messages in one transaction.
STEP = AdminOperation("replay", int).step


class Position(NamedTuple):
    """A place in the history, which a replay reads group by group."""

    group: str
    done_at: float
    seq: int


class Replay:
    """One call of `replay`. It does no I/O.

    Attributes:
        moved: how many messages are back in the queue.
    """

    def __init__(self, admin: AdminFactory, group_id: Any, prefix: Any, since: Any, until: Any) -> None:
        self._admin = admin
        bounds = group_bounds(group_id, prefix)
        self._bounds = ["", prefix_upper_bound("")] if bounds is None else orjson.loads(bounds)
        self._since, self._until = _seconds(since, "since") - ROUNDING, _seconds(until, "until") + ROUNDING
        if self._since > self._until:
            raise InvalidMessage(f"since must not be after until, got {since} and {until}", "since")
        self._began_at: float | None = None
        self._page: list[Position] = []
        self.moved = 0

    def check(self) -> Query[None]:
        """Return the first read. It refuses a queue without a history, and warns if messages may be missed."""
        return self._admin._query(self._begin, ["replay_history", self._admin._now()], may_be_slow=False)

    def count(self) -> Query[int]:
        """Count the messages that are left to move. `check` must have run."""
        return self._admin._query(lambda rows: int(rows[0][0][0]), ["replay_count", json_list(self._call())])

    def steps(self) -> Iterator[Query[None] | AdminOperation[None]]:
        """Yield the reads and writes. Each must have ended before the next one is taken."""
        if self._began_at is None:
            yield self.check()
        start = Position(self._bounds[0], self._since - ROUNDING, 0)
        while True:
            call, group = json_list(self._call()), json_list([start.group])
            read = ["replay_page", call, group, start.done_at, start.seq, STEP + 1]
            yield self._admin._query(self._set_page, read)
            page = self._page
            if len(page) <= STEP:
                break
            # The last group may have more messages. It moves in the next step, unless it fills this one alone.
            whole = [row for row in page if row.group != page[-1].group]
            yield self._move(whole) if whole else self._move(page[:STEP], holder=page[0].seq)
            start = page[len(whole) or STEP]
        if page:
            yield self._move(page)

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
        return [*self._bounds, self._since, self._until, self._began_at, holder]

    def _set_page(self, rows: list[Rows]) -> None:
        self._page = [Position(*row) for row in rows[0]]

    def _move(self, rows: list[Position], holder: int | None = None) -> AdminOperation[None]:
        return AdminOperation("replay", self._add, self._call(holder), sorted(row.seq for row in rows))

    def _add(self, count: int) -> None:
        self.moved += count


def _seconds(moment: Any, name: str) -> float:
    if not isinstance(moment, datetime):
        raise TypeError(f"{name} must be a datetime with a time zone, got {type(moment).__name__}")
    if moment.utcoffset() is None:
        raise InvalidMessage(f"{name} must have a time zone, got {moment}; for local time, add .astimezone()", name)
    return moment.timestamp()
