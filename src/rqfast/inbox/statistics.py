"""Removes the planner's statistics of a user table if they show a nearly empty one.

A healthy inbox is nearly empty when ANALYZE runs, which rqlite does once a day. SQLite then reads the whole table to
find a few rows by their ids, even after it has grown. No index hint prevents this.
"""

from __future__ import annotations

import orjson

from .._core import Transaction
from ..backends.base import ReadFunction
from ..sql import Statements

# Seconds between two checks while a worker claims rows.
CHECK_INTERVAL = 60.0

# SQLite searches by id from about 100 rows on. The first number of `stat` counts the rows of an index.
SMALL_TABLE = (
    "SELECT tbl FROM sqlite_stat1 WHERE tbl=(?1->>0) COLLATE NOCASE GROUP BY tbl HAVING max(CAST(stat AS INT))<200"
)


async def statistics_cleanup(table: str, statements: Statements, read: ReadFunction) -> Transaction | None:
    """Return the transaction that removes misleading statistics of a table, if it has any."""
    opening = statements.opening
    if not (await read(["statistics_there"], [[opening["statistics_there"]]]))[0][0][0]:
        return None
    small = (await read(["inbox_statistics"], [[SMALL_TABLE, orjson.dumps([table]).decode()]]))[0]
    if not small:
        return None
    delete = [opening["statistics_delete"], orjson.dumps(small[0]).decode()]
    return Transaction([], [], [("statistics_delete", delete), ("statistics_reload", [opening["statistics_reload"]])])
