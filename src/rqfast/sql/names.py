"""Checks and quotes the names of a queue's tables and indexes. No other module creates identifiers."""

from __future__ import annotations

import re

from ..errors import ConfigError
from .objects import NUMBER, OBJECTS

_QUEUE = re.compile(r"[a-z][a-z0-9_]{0,23}")
# The same check as in harel, but without the names of rqfast's and SQLite's tables.
_PREFIX = re.compile(r"(?!rqfast|sqlite)[a-z_][a-z0-9_]{0,29}", re.IGNORECASE | re.ASCII)
# The queue in harel's tables is called "prefix:harel", in the registry as well as for operators.
_IN_HAREL = "prefix:"


def check_queue(queue: str | None) -> str | None:
    """Return `queue`, or raise `ConfigError` if it is not a valid name.

    Few characters are allowed, because SQLite ignores case in table names and operators type them.
    """
    if queue is None:
        return None
    if not isinstance(queue, str):
        raise ConfigError(f"queue must be a str or None, got {type(queue).__name__}")
    if harel_prefix(queue) is not None:
        return queue_of(None, harel_prefix(queue))
    if not _QUEUE.fullmatch(queue):
        raise ConfigError(
            f"queue must be 1 to 24 lower-case letters, digits and underscores, and begin with a letter, got {queue!r}"
        )
    return queue


def queue_of(queue: str | None, prefix: str | None) -> str | None:
    """Return the name of the queue that `queue=` or `prefix=` selects.

    Raises:
        ConfigError: one of them is invalid, or both are given.
    """
    if prefix is None:
        return check_queue(queue)
    if queue is not None:
        raise ConfigError("queue= and prefix= both select a queue: pass only one of them")
    if not isinstance(prefix, str):
        raise ConfigError(f"prefix must be a str or None, got {type(prefix).__name__}")
    if not _PREFIX.fullmatch(prefix):
        raise ConfigError(
            "prefix must be 1 to 30 letters, digits and underscores, and begin neither with a digit nor with rqfast or "
            f"sqlite, got {prefix!r}"
        )
    return _IN_HAREL + prefix


def harel_prefix(queue: str | None) -> str | None:
    """Return the prefix of harel's tables if the queue is in such tables, else None."""
    return queue.removeprefix(_IN_HAREL) if queue is not None and queue.startswith(_IN_HAREL) else None


def is_shared(queue: str | None) -> bool:
    """Return True if legacy workers can reach this queue."""
    return queue is None or harel_prefix(queue) is not None


def quote(name: str) -> str:
    """Quote an identifier for SQL."""
    return '"' + name.replace('"', '""') + '"'


def table_names(queue: str | None) -> dict[str, str]:
    """Return the real name (not yet quoted) of each table, index, view and trigger of a queue.

    The default queue uses the tables of the legacy client, `messages` and `groups`. A queue in harel's tables uses
    harel's two. Its other tables begin with `rqfast__`, which no named queue does. Every other queue has its own
    prefix.
    """
    harel = harel_prefix(queue)
    prefix = "rqfast_" if queue is None else f"rqfast_{queue}_" if harel is None else f"rqfast__{harel}_"
    names = {name: prefix + name + (f"_{NUMBER}" if one.is_numbered else "") for name, one in OBJECTS.items()}
    if queue is None:
        names["messages"], names["groups"] = "messages", "groups"
    elif harel is not None:
        names["messages"], names["groups"] = f"{harel}_transport_messages", f"{harel}_transport_groups"
    # SQLite itself names the index of the primary key.
    names["g_key"] = f"sqlite_autoindex_{names['groups']}_1"
    return names
