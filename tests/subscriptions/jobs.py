"""A user table of jobs."""

from __future__ import annotations

from rqfast import Column, Inbox
from tests.support.place import Place
from tests.support.views import queue_name

TABLE = (
    "CREATE TABLE {table}(id INTEGER PRIMARY KEY, target {kind}, retry_at REAL, attempt INT NOT NULL DEFAULT 0, "
    "locked_until REAL, token TEXT, payload TEXT)",
    "CREATE INDEX {table}_claim ON {table}(target, retry_at)",
    "CREATE INDEX {table}_lock ON {table}(target, locked_until) WHERE locked_until IS NOT NULL",
)


class Jobs:
    """A table of jobs."""

    def __init__(self, place: Place, kind: str = "TEXT NOT NULL") -> None:
        self.place, self.name = place, f"jobs_{queue_name()}"
        for statement in TABLE:
            place.execute(statement.format(table=self.name, kind=kind))

    def box(self, token: bool = True) -> Inbox:
        """Its Inbox, with or without a token column."""
        return Inbox.describe(
            self.name,
            id=Column("id", generated=True),
            fifo_group="target",
            retry_at="retry_at",
            attempt="attempt",
            locked_until="locked_until",
            token="token" if token else None,
            payload="payload",
        )

    def add(self, *groups: str) -> None:
        """Insert a row per group."""
        for group in groups:
            self.place.execute(f"INSERT INTO {self.name}(target, payload) VALUES(?, '1')", group)

    def fill(self, rows: int, groups: int) -> None:
        """Many rows."""
        self.place.execute(
            f"WITH RECURSIVE c(x) AS (VALUES(1) UNION ALL SELECT x+1 FROM c WHERE x<{rows}) "
            f"INSERT INTO {self.name}(target, payload) SELECT 'g'||(x%{groups}), '1' FROM c"
        )

    def ends(self) -> list[float]:
        """Lease end times."""
        found = self.place.sql(f"SELECT locked_until FROM {self.name} WHERE locked_until IS NOT NULL ORDER BY id")
        return [row[0] for row in found]
