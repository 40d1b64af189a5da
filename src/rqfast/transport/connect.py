"""Open a queue by its URL."""

from __future__ import annotations

import logging
import os
from collections.abc import Callable, Iterable, Mapping
from functools import cache
from typing import Any, TypeVar, Unpack

from ..arguments.database_url import QUEUE_VARIABLE, DatabaseUrl, parse_database_url
from ..arguments.options import TransportOptions, reject_unknown_options
from ..backends.base import Backend
from ..hooks import Hooks, HookSet, validate_hooks
from ..texts.redaction import redact_options, redact_url
from . import ending, rqlite, sqlite
from .aio import AsyncTransport, PendingConnection
from .publish_hooks import PublishHooks
from .rqlite import AsyncRqliteTransport, RqliteTransport
from .sqlite import AsyncSqliteTransport, SqliteTransport
from .sync import Transport
from .types import ConnectOptions, T

log: logging.Logger = logging.getLogger("rqfast")

_OF_RQLITE = frozenset({*rqlite.RQLITE_OPTIONS, "timeout", "connect_retries", "retry_delay"})
_OF_SQLITE = frozenset(sqlite.SQLITE_OPTIONS)
TRANSPORT_OPTIONS: frozenset[str] = _OF_RQLITE | _OF_SQLITE | {*TransportOptions.__dataclass_fields__}

Q = TypeVar("Q", bound=Transport[Any] | AsyncTransport[Any])

ending.register()


def connect(
    url: str | os.PathLike[str] | None = None,
    *,
    decode: Callable[[str], T] | None = None,
    hooks: Iterable[Hooks] = (),
    **options: Unpack[ConnectOptions],
) -> Transport[T]:
    """Open a queue.

    Args:
        url: For an rqlite cluster, `http(s)://[user:password@]host:port[,host:port..]`. Name all nodes. For a SQLite
            file, its path or `sqlite:///relative.db`. `:memory:` is a queue in memory. Defaults to the variable
            RQFAST_URL.
        hooks: `Hooks` that are called for each published message.
        **options: All backends have `queue` (the queue's name), `prefix` (opens harel's queue with this table prefix),
            `create`, `encode`, `decode`, `clock`, `lost` ("raise" or "warn"), `max_batch`, `max_in_flight`, `max_poll`,
            `claim_ahead` (how many leases `claim` gets at once), `ack_soon` (True acknowledges in the background),
            `compress` (True stores large events compressed),
            `dedup_window`, `dedup_scope` ("queue" or "group"), `timeout` (how long a call waits for the database) and
            `hub` (`unix:/path` of a hub, or False to ignore the variable RQFAST_HUB). rqlite also has
            `connect_retries`, `retry_delay` (by default, opening waits 30 times 1 s for a leader, whatever `timeout`
            is), `auth`, `discover`, `trim_log` (False never asks the nodes to cut a large Raft log) and `ssl`, an
            `ssl.SSLContext`. For your own authority, use `ssl.create_default_context(cafile="ca.pem")`. For a client
            certificate, call its `load_cert_chain(certificate, key)`. SQLite also has `synchronous` and `busy_timeout`,
            which replaces `timeout`. The options of the other database have no effect.

    Raises:
        ConfigError: the URL is missing or invalid, or an option is wrong.
        Unavailable: no leader was found in time.
        SchemaError: the queue is missing (with `create=False`), incomplete or of a newer version.

    Example:
        >>> with connect("queue.db") as t:
        ...     t.publish("customer-7", {"total": 3})
        1
    """
    url = redact_url(url)
    where = parse_database_url(url)
    options = redact_options(options)
    _check_queue_variable(where.url, options)
    hook_set = HookSet(validate_hooks(hooks))
    kind: Any = RqliteTransport if where.is_rqlite else SqliteTransport
    transport: Transport[T] = kind.from_url(where.url, decode=decode, **_options_for(where, options))
    return _add_hooks(transport, hook_set)


def connect_async(
    url: str | os.PathLike[str] | None = None,
    *,
    decode: Callable[[str], T] | None = None,
    hooks: Iterable[Hooks] = (),
    **options: Unpack[ConnectOptions],
) -> PendingConnection[AsyncTransport[T]]:
    """Open a queue for asyncio. Await the result, or use it with `async with`. See `connect` for the arguments.

    Example:
        >>> async with connect_async("queue.db") as t:
        ...     await t.publish("customer-7", {"total": 3})
    """
    url = redact_url(url)
    where = parse_database_url(url)
    options = redact_options(options)
    _check_queue_variable(where.url, options)
    hook_set = HookSet(validate_hooks(hooks))
    kind: Any = AsyncRqliteTransport if where.is_rqlite else AsyncSqliteTransport
    own = _options_for(where, options)
    connection: PendingConnection[AsyncTransport[T]] = kind.from_url(where.url, decode=decode, **own)
    return PendingConnection(lambda: _add_hooks(connection.make(), hook_set))


def make_backend(url: str | os.PathLike[str] | None, **options: Any) -> Backend:
    """Return the backend of a queue, not yet open. See `connect` for the arguments."""
    url = redact_url(url)
    where = parse_database_url(url)
    if where.is_rqlite:
        return rqlite.make_backend(AsyncRqliteTransport, where.url, options.pop("timeout", 10.0), options)[1]
    return sqlite.make_backend("AsyncSqliteTransport", where.url, options)[1]


def _options_for(where: DatabaseUrl, options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options without those that only the other database has."""
    reject_unknown_options("a connection", options, TRANSPORT_OPTIONS | {"hooks"})
    others = _OF_SQLITE - _OF_RQLITE if where.is_rqlite else _OF_RQLITE - _OF_SQLITE
    return {name: value for name, value in options.items() if name not in others}


def _check_queue_variable(url: str, options: Mapping[str, Any]) -> None:
    """Warn if commands with the same environment would open another queue. `queue=None` is a choice."""
    name = os.environ.get(QUEUE_VARIABLE)
    if name and "queue" not in options and not options.get("prefix") and not url.endswith(":memory:"):
        _warn_once(name)


@cache
def _warn_once(name: str) -> None:
    log.warning(
        "%s is %r, but only the rqfast command reads it, and this program opens the default queue; to use the same "
        "queue, pass queue=os.environ[%r]", QUEUE_VARIABLE, name, QUEUE_VARIABLE,
    )  # fmt: skip


def _add_hooks(transport: Q, hook_set: HookSet) -> Q:
    if hook_set.publishing or hook_set.published:
        transport._hooks = PublishHooks(hook_set, transport._options.queue)
    return transport
