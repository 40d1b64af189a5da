"""Notices tables of harel that a connection does not use. Their messages would wait without anybody seeing them.

Each function takes prefixes from the statement `harel_there`.
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Iterable, Sequence

from ..errors import NotTakenOver, QueueMissing, SchemaError
from .names import harel_prefix, quote

log: logging.Logger = logging.getLogger("rqfast")


def in_use(prefix: str) -> str:
    """Return a query that gives 1 if harel's tables with this prefix hold a message."""
    return f"SELECT EXISTS(SELECT 1 FROM {quote(_table(prefix))})"


def unserved(prefixes: Iterable[str], queues: Collection[str | None]) -> list[str]:
    """Return the prefixes of the tables that belong to none of these queues."""
    served = {harel_prefix(queue) for queue in queues} - {None}
    # The tables without a prefix only matter to a user who has passed one.
    return [prefix for prefix in prefixes if prefix not in served and (prefix or served)]


def warn_of_messages(prefix: str) -> None:
    """Log that these tables hold messages."""
    remedy = _how_to_use(prefix) if prefix else "To use that queue, omit prefix="
    log.warning(
        "messages wait in %r, a table of the pure-Python transport or harel, and this connection does not serve them. "
        "%s", _table(prefix), remedy,
    )  # fmt: skip


def check_new_queue(
    prefixes: Iterable[str], used: Sequence[str], queue: str | None, create: bool, has_queues: bool
) -> None:
    """Check a queue that does not exist yet against harel's tables in the same database.

    Args:
        used: the prefixes whose tables hold messages. Empty tables cause only a warning.
        has_queues: whether the database has other queues. The user probably means one of them, so the error for a
            missing queue must list them instead of pointing to harel's.

    Raises:
        SchemaError: harel's workers use another queue, so this would be a second one.
    """
    found = [prefix for prefix in (*used, *prefixes) if prefix]
    if queue is None and found and (create or not has_queues):
        advice = (
            f"this database has no default queue of rqfast, but the queue of harel in {_table(found[0])!r}. "
            f'{_how_to_use(found[0])}. For a queue of its own, pass a name such as queue="orders"'
        )
        if not create:
            raise QueueMissing(advice)
        if any(used):
            raise SchemaError(advice)
        log.warning("%s. The tables of harel are empty, so the default queue is created next to them", advice)
    wanted = harel_prefix(queue)
    if wanted in found and not create:
        raise NotTakenOver(f'queue {queue!r} does not exist until a program connects with prefix="{wanted}"')
    if wanted is not None and wanted not in found:
        # SQLite ignores the case of table names, but our comparisons do not.
        for prefix in found:
            if prefix.lower() == wanted.lower():
                raise SchemaError(f'the tables of harel in this database begin with {prefix}: pass prefix="{prefix}"')


def _table(prefix: str) -> str:
    return f"{prefix}_transport_messages" if prefix else "messages"


def _how_to_use(prefix: str) -> str:
    shown = repr(prefix)[1:-1]  # The name of a table can contain control characters.
    return f'To use that queue, pass prefix="{shown}" (--queue prefix:{shown} on the command line)'
