"""Removes the proxy that OpenTelemetry puts around a SQLite connection.

Its instrumentation replaces `sqlite3.connect`. The proxy passes `isinstance`, but C code refuses it, as in
`source.backup(db)` and `sqlite3.Connection.rollback(db)`.
"""

from __future__ import annotations

import sqlite3


def unwrapped(db: sqlite3.Connection) -> sqlite3.Connection:
    """Return the real connection behind any proxies."""
    while not issubclass(type(db), sqlite3.Connection) and hasattr(db, "__wrapped__"):
        db = db.__wrapped__
    return db
