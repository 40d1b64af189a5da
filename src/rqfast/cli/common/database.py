"""Find and open the database and the queue that a command works on."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from ...arguments.database_url import URL_VARIABLE, DatabaseUrl, parse_database_url, sqlite_path
from ...errors import ConfigError, QueueMissing, RqfastError
from ...maintenance.backup_mark import VERSIONS, WITHOUT_WAL
from ...maintenance.file_backup import side_files
from ...maintenance.schema_admin import list_queues, refuse_old_file
from ...texts.redaction import redact_url
from ...texts.text import describe_queue
from ...transport.connect import connect
from ...transport.sync import Transport

# How often a command tries to find the leader of a cluster, once per second.
CONNECT_RETRIES = 5

IN_MEMORY = ":memory:"
# What to do if the queue does not exist.
ADVICE = "check --url and --queue"
ADVICE_OR_CREATE = "check --url and --queue, or create it with --create"


def resolve_database(url: str | None) -> DatabaseUrl:
    """Return the database that a command works on.

    Raises:
        ConfigError: There is no URL, or it cannot be used by a command.
    """
    if not url:
        raise ConfigError(f"no database given: use --url or set {URL_VARIABLE}")
    where = parse_database_url(url)
    if not where.is_rqlite and sqlite_path(where.url) == IN_MEMORY:
        raise ConfigError(f"{where.url} cannot be used here, because it would be empty; use a file or a server")
    return where


def open_queue(
    url: str | None,
    queue: str | None,
    *,
    create: bool | None = None,
    timeout: float | None = None,
    **options: Any,
) -> Transport[Any]:
    """Open a queue. Without a name, open the default queue or else the only one of the database.

    Args:
        queue: The name. "" is always the default queue.
        create: Create the queue, and the file, if they do not exist. None if the command has no option for that.
        timeout: Limits each call to a cluster, in seconds.

    Raises:
        QueueMissing: The queue does not exist.
        SchemaError, ConfigError, Unavailable: See `connect`.
    """
    where = resolve_database(url)
    options |= where.short_waits(CONNECT_RETRIES, timeout=timeout)
    try:
        return connect(where.url, queue=queue or None, create=bool(create), **options)
    except QueueMissing as error:
        only = only_queue(where) if queue is None else None
        if only is not None:
            return connect(where.url, queue=only, create=False, **options)
        raise QueueMissing(f"{error}; {ADVICE if create is None else ADVICE_OR_CREATE}") from error


def open_to_read(url: str | None, queue: str | None, timeout: float | None = None) -> Transport[Any]:
    """Open a queue like `open_queue`, for a command that only reads."""
    refuse_old_file(resolve_database(url), queue)
    return open_queue(url, queue, timeout=timeout)


def is_closed_file(url: str | None) -> bool:
    """Return True for a file that no process has open, and that is no backup. A backup is not in WAL mode."""
    where = resolve_database(url)
    if where.is_rqlite or not (path := Path(sqlite_path(where.url)).resolve()).is_file() or side_files(path):
        return False
    with path.open("rb") as file:
        return file.read(VERSIONS.stop)[VERSIONS] != WITHOUT_WAL


def only_queue(where: DatabaseUrl) -> str | None:
    """Return the name of the queue if the database has exactly one."""
    with suppress(RqfastError):
        names = list(asyncio.run(list_queues(where)))
        return names[0] if len(names) == 1 else None
    return None


def describe_target(url: str | None, transport: Transport[Any]) -> str:
    """Name an open queue and its database, without a password and whatever the current folder is."""
    where = resolve_database(url)
    location = redact_url(where.url) if where.is_rqlite else Path(sqlite_path(where.url)).resolve()
    return f"{describe_queue(name_of(transport))} of {location}"


def name_of(transport: Transport[Any]) -> str | None:
    """Return the name of an open queue. None is the default queue."""
    return transport._options.queue


@contextmanager
def temporary_database(where: DatabaseUrl) -> Iterator[None]:
    """Remove a SQLite file that did not exist before, unless it has queues, which may belong to someone else."""
    file = None if where.is_rqlite else Path(sqlite_path(where.url))
    if file is None or file.exists():
        yield
        return
    try:
        yield
    finally:
        with suppress(RqfastError):  # Keep the file if in doubt.
            if file.exists() and not asyncio.run(list_queues(where)):
                for suffix in ("", "-wal", "-shm"):
                    Path(f"{file}{suffix}").unlink(missing_ok=True)
