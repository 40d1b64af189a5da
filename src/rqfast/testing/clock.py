"""A clock for tests, and the times when something becomes due."""

from __future__ import annotations

from datetime import datetime, timedelta

from ..arguments import validation
from ..inbox.publish import to_iso8601
from ..inbox.table import Inbox
from ..sql.names import quote
from ..transport.user_sql import Database


class Clock:
    """A clock that only moves when the test calls `advance`. Pass it as `clock=`.

    Args:
        start: the first time, in seconds since 1970 UTC.
    """

    def __init__(self, start: float = 1_700_000_000.0) -> None:
        self.now: float = float(start)

    def __call__(self) -> float:
        return self.now

    def advance(self, seconds: float | timedelta) -> None:
        """Move the clock forward. Unlike `TestWorker.advance`, this does not wait for handlers."""
        self.now += validation.seconds(seconds, "seconds")

    def __repr__(self) -> str:
        return f"Clock({self.now})"


async def next_due(inbox: Inbox, database: Database, now: float) -> float | None:
    """Return when the next lease or delay of a table's rows ends, or None."""
    times: list[float] = []
    for role in ("locked_until", "retry_at"):
        column = inbox.roles.get(role)
        if column is None:
            continue
        at = to_iso8601(now) if column in inbox.iso_text else now
        sql = f"SELECT min({quote(column)}) FROM {quote(inbox.table)} WHERE {quote(column)}>=?"
        (found,) = (await database.query(sql, at))[0]
        if found is not None:
            times.append(datetime.fromisoformat(found).timestamp() if isinstance(found, str) else float(found))
    return min(times, default=None)
