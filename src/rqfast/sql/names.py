"""Checks and quotes the names of a queue's tables and indexes. No other module creates identifiers."""

import re

from ..errors import ConfigError
from .objects import NUMBER, OBJECTS, SCHEMA_VERSION

_QUEUE = re.compile(r"[a-z][a-z0-9_]{0,23}")
# The same check as in harel, but without the names of rqfast's and SQLite's tables.
_PREFIX = re.compile(r"(?!rqfast|sqlite)[a-z_][a-z0-9_]{0,29}", re.IGNORECASE | re.ASCII)
# The queue that was harel's is called "prefix:harel", in the registry as well as for operators.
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
    """Return the prefix of harel's tables if the queue replaces such tables, else None."""
    return queue.removeprefix(_IN_HAREL) if queue is not None and queue.startswith(_IN_HAREL) else None


def quote(name: str) -> str:
    """Quote an identifier for SQL."""
    return '"' + name.replace('"', '""') + '"'


def table_names(queue: str | None) -> dict[str, str]:
    """Return the real name of each table, index, view and trigger of a queue. None needs quotes.

    The names begin with the version, so processes of other versions find none of their tables. A queue that was harel's
    has a second underscore. These names cannot collide, because the name of a queue begins with a letter.
    """
    harel = harel_prefix(queue)
    prefix = f"rqfast_{SCHEMA_VERSION}_" + ("" if queue is None else f"{queue}_" if harel is None else f"_{harel}_")
    names = {name: prefix + name + (f"_{NUMBER}" if one.is_numbered else "") for name, one in OBJECTS.items()}
    # SQLite itself names the index of the primary key.
    names["g_key"] = f"sqlite_autoindex_{names['groups']}_1"
    return names
