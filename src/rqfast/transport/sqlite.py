"""The transports for a SQLite file."""

from __future__ import annotations

import logging
import os
import weakref
from collections.abc import Callable
from typing import Any, Generic

from ..arguments import validation
from ..arguments.database_url import sqlite_path
from ..arguments.options import TransportOptions, split_options
from ..backends.hub.address import chosen_hub
from ..backends.sqlite.backend import SqliteBackend
from ..backends.sqlite.database import SYNCHRONOUS, SqliteDatabase
from ..dispatch.blocking_loop import BlockingLoopDispatcher
from ..dispatch.blocking_sqlite import BlockingSqliteDispatcher
from ..encoding.process_bound import ProcessBound
from ..errors import ConfigError, RqfastError
from ..texts.redaction import redact_url
from .aio import AsyncTransport, PendingConnection
from .sync import Transport
from .types import D, T

log: logging.Logger = logging.getLogger("rqfast")

SQLITE_OPTIONS: dict[str, Any] = {"synchronous": "FULL", "timeout": 10.0, "busy_timeout": None}

_open: weakref.WeakSet[BlockingSqliteDispatcher | BlockingLoopDispatcher] = weakref.WeakSet()


def _after_fork() -> None:
    for dispatcher in list(_open):
        if isinstance(dispatcher, BlockingSqliteDispatcher):
            dispatcher.restart()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)


def _close_dropped(reference: weakref.ref[BlockingSqliteDispatcher]) -> None:
    # The reference is weak, because `decode` may refer to the transport. A freed database closes its own files.
    if (dispatcher := reference()) is not None:
        dispatcher.close_soon()


def finish_all() -> None:
    """Wait for the calls in the background of all blocking queues."""
    for dispatcher in list(_open):
        dispatcher.outgoing.finish_at_exit()


def close_all() -> None:
    """Close all blocking queues."""
    for dispatcher in list(_open):
        try:
            dispatcher.close()
        except RqfastError as error:
            log.error("%s: %s", dispatcher.name, error)
        dispatcher.outgoing.log_unreported()


class SqliteTransport(Transport[T], ProcessBound, Generic[T]):
    """A queue in a SQLite file. Several processes can share it, and every commit is synced to disk.

    Each call runs its transaction in the calling thread.

    Args:
        path: the file, or a `sqlite://` URL. ":memory:" creates a new queue in memory.
        decode: see `connect`.
        **options: see `connect`, also for `timeout` (10 seconds), `busy_timeout` and `synchronous` ("FULL").

    Raises:
        ConfigError: wrong option or path.
        SchemaError: the queue is missing (`create=False`), incomplete or of a newer version.

    Example:
        >>> with SqliteTransport("queue.db") as t:
        ...     t.publish("customer-7", {"total": 3})
    """

    def __init__(
        self, path: str | os.PathLike[str], *, decode: Callable[[str], T] | None = None, **options: Any
    ) -> None:
        path = redact_url(path)
        shared, database = _make_database("SqliteTransport", path, {"decode": decode} | options)
        hub = _hub_for(database, shared)
        dispatcher: BlockingSqliteDispatcher | BlockingLoopDispatcher
        if hub is None:
            database.open()
            dispatcher = BlockingSqliteDispatcher(database, shared)
            self._finalizer: weakref.finalize[..., Any] = weakref.finalize(
                self, _close_dropped, weakref.ref(dispatcher)
            )
        else:
            dispatcher = BlockingLoopDispatcher(SqliteBackend(database, hub), shared)
            self._finalizer = weakref.finalize(self, dispatcher.close_soon)
        self._finalizer.atexit = False
        super().__init__(shared, dispatcher)
        _open.add(dispatcher)

    def close(self) -> None:
        """See `Transport.close`."""
        super().close()
        # Otherwise, `_open` removes it in a callback when it is freed. A Ctrl-C that arrives there would be lost.
        _open.discard(self._dispatcher)
        self._finalizer.detach()

    @classmethod
    def from_url(cls, url: str, *, decode: Callable[[str], D] | None = None, **options: Any) -> SqliteTransport[D]:
        """Open a queue by its `sqlite://` URL."""
        url = redact_url(url)
        kind: type[Any] = cls
        transport: SqliteTransport[D] = kind(url, decode=decode, **options)
        return transport


class AsyncSqliteTransport(AsyncTransport[T], ProcessBound, Generic[T]):
    """`SqliteTransport` for asyncio, with the same arguments. It opens when entered or at its first call."""

    def __init__(
        self, path: str | os.PathLike[str], *, decode: Callable[[str], T] | None = None, **options: Any
    ) -> None:
        path = redact_url(path)
        super().__init__(*make_backend("AsyncSqliteTransport", path, {"decode": decode} | options))

    @classmethod
    def from_url(
        cls, url: str, *, decode: Callable[[str], D] | None = None, **options: Any
    ) -> PendingConnection[AsyncSqliteTransport[D]]:
        """Open a `sqlite://` URL with `await` or `async with`."""
        url = redact_url(url)
        kind: type[Any] = cls
        return PendingConnection(lambda: kind(url, decode=decode, **options))


def make_backend(transport: str, path: Any, options: dict[str, Any]) -> tuple[TransportOptions, SqliteBackend]:
    """Return the options of a transport and its backend, not yet open."""
    shared, database = _make_database(transport, path, options)
    return shared, SqliteBackend(database, _hub_for(database, shared))


def _hub_for(database: SqliteDatabase, options: TransportOptions) -> str | None:
    """Return the path of the hub's socket, or None. No other process can reach a database in memory."""
    return None if database.path == ":memory:" else chosen_hub(options)


def _make_database(transport: str, path: Any, options: dict[str, Any]) -> tuple[TransportOptions, SqliteDatabase]:
    """Return the options of a transport, and its database, not yet open."""
    shared, own = split_options(options, SQLITE_OPTIONS, transport)
    path = sqlite_path(path)
    synchronous = own["synchronous"]
    if not isinstance(synchronous, str) or synchronous.upper() not in SYNCHRONOUS:
        raise ConfigError(f"synchronous must be one of {', '.join(SYNCHRONOUS)}, got {synchronous!r}")
    # A file is only out of reach while it is locked, so both options limit the same wait.
    busy_timeout = validation.option_seconds(own["timeout"], "timeout")
    if "busy_timeout" in options:
        busy_timeout = validation.option_seconds(own["busy_timeout"], "busy_timeout", positive=False)
    return shared, SqliteDatabase(path, shared, synchronous.upper(), busy_timeout)
