"""The tables of versions 1 to 4.10. These facts never change."""

import re
from collections.abc import Collection

from ..sql import Statements, harel
from ..sql.names import harel_prefix, quote

# Each write of an old process begins with one of these two, so dropping them locks it out.
LOCKS = ("state", "lane")
# The tables in the order in which their rows move, each with the revision of version 4 that added it. An older client
# did not drop such a table with its queue. So if the queue's revision is lower, the rows belong to a dropped queue.
TABLES = {
    "groups": 0, "messages": 0, "followers": 4, "trials": 3, "steps": 0, "dedup": 0, "dead": 0, "tracebacks": 1,
    "history": 0, "replayed": 7, "schedules": 0, "day_offset": 1, "limits": 0, "limit_counts": 0, "limit_sizes": 0,
    "limit_claims": 0, "crashed": 6, "imports": 2, "ended": 5, "workers": 0, "selections": 1, "reports": 7,
    "open_leases": 0,
}  # fmt: skip
# The upgrade converts or recomputes these tables instead of moving their rows. It creates the last one itself.
COMPUTED = ("ended", "workers", "selections", "reports", "open_leases")
# The columns that can be large.
PAYLOADS = ("event", "result", "traceback")
VIEWS = (
    "acking", "allowed", "any", "claiming", "continuing", "extending", "finishing", "following", "granted", "high",
    "keyed", "leased", "leasing", "leaving", "nacking", "named", "occupied", "offered", "opening", "publishing",
    "refunding", "removing", "room", "served", "shown", "stamped", "taken", "told", "unblocked",
)  # fmt: skip
# This trigger existed while harel's programs were allowed.
HAREL_ALLOWED = "old_publish"

_COLUMN = re.compile(r"\bOLD\.(\w+)")


def old_names(queue: str | None) -> dict[str, str]:
    """Return the real name of each old table and view. The default queue and harel's used harel's names."""
    owner = harel_prefix(queue)
    prefix = "rqfast_" if queue is None else f"rqfast_{queue}_" if owner is None else f"rqfast__{owner}_"
    names = {name: prefix + name for name in (*LOCKS, *TABLES, *VIEWS, HAREL_ALLOWED)}
    if (shared := harel.prefix_of(queue)) is not None:
        names["messages"], names["groups"] = harel.tables_of(shared)
    return names


def migration_statements(queue: str | None) -> dict[str, str]:
    """Return the statements of sql/migrations/to_5.sql."""
    pieces = {f"old_{name}": real for name, real in old_names(queue).items()}
    return Statements(queue).render("migrations/to_5.sql", pieces)


def copying(table: str, columns: Collection[str]) -> str:
    """Return the statement that copies the row OLD into a table that has all its columns."""
    names = [quote(one) for one in sorted(columns)]
    return f"INSERT INTO {table}({','.join(names)}) VALUES(OLD.{',OLD.'.join(names)})"


def for_columns(text: str, columns: Collection[str]) -> str:
    """Return a statement with NULL for each column of OLD that is not among `columns`."""
    return _COLUMN.sub(lambda match: f"OLD.{quote(match[1])}" if match[1] in columns else "NULL", text)
