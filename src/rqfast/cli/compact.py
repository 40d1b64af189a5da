"""`rqfast compact`: return the free space of a SQLite file."""

from __future__ import annotations

from ..arguments.database_url import sqlite_path
from ..maintenance.compact import compact_file
from .common.console import print_result, redact_url
from .common.database import resolve_database
from .common.exit_codes import InvalidUsage
from .common.options import Json, Url


def compact(url: Url = None, json: Json = False) -> None:
    """Return the free space of a SQLite file to the disk. Programs can keep running.

    A file with only rqfast's tables returns its space by itself afterwards. Any other file keeps its settings.
    """
    where = resolve_database(url)
    if where.is_rqlite:
        raise InvalidUsage(
            "compact works only on a SQLite file; rqlite compacts its own database if you start each node with "
            "-auto-vacuum-int, for example -auto-vacuum-int 24h"
        )
    name, done = redact_url(where.url), compact_file(sqlite_path(where.url))
    text = f"Compacted {name} from {done.before / 1e6:,.1f} MB to {(done.after - done.pending) / 1e6:,.1f} MB."
    if done.pending:
        text += f" Another program is reading it, so it takes {done.after / 1e6:,.1f} MB until that read has ended."
    if not done.shrinks_by_itself:
        text += " It has tables of your own, so it does not shrink by itself."
    values = {"database": name, "bytes_before": done.before, "bytes": done.after, "bytes_pending": done.pending}
    print_result(json, values | {"shrinks_by_itself": done.shrinks_by_itself}, text)
