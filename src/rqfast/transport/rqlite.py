"""The transports for an rqlite cluster."""

from __future__ import annotations

import warnings
import weakref
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Generic

from ..arguments import validation
from ..arguments.database_url import DISCOVER_VARIABLE, TRIM_LOG_VARIABLE, is_on, parse_nodes
from ..arguments.options import TransportOptions, split_options
from ..dispatch.blocking_loop import BlockingLoopDispatcher
from ..encoding.process_bound import ProcessBound
from ..errors import ConfigError, Unavailable
from ..interrupts import raise_interrupt
from ..texts.redaction import redact_options, redact_url
from .aio import AsyncTransport, PendingConnection
from .sync import Transport
from .types import D, T

if TYPE_CHECKING:
    from ..backends.rqlite.backend import RqliteBackend

RQLITE_OPTIONS: dict[str, Any] = {"auth": None, "ssl": None, "discover": True, "trim_log": True}

_open: weakref.WeakSet[RqliteTransport[Any]] = weakref.WeakSet()


def finish_all() -> None:
    """Wait for the calls in the background of all blocking queues."""
    for transport in list(_open):
        transport._dispatcher.outgoing.finish_at_exit()


def close_all() -> None:
    """Close all blocking queues."""
    for transport in list(_open):
        transport._close().log_unreported()


class RqliteTransport(Transport[T], ProcessBound, Generic[T]):
    """A queue on an rqlite cluster. It connects and creates its tables at once. Threads can share it.

    Args:
        base_url: `http(s)://[user:pass@]host:port[,host:port..]` or `rqlite(s)://..`.
        timeout: maximum seconds for a call, including retries and elections.
        clock: see `connect`.
        decode: see `connect`.
        **options: see `connect`, also for `auth`, `ssl`, `discover` and `trim_log`.

    Raises:
        ConfigError: wrong URL, option or credentials.
        Unavailable: no leader was found within `timeout`.
        SchemaError, StatementError: invalid tables.
    """

    def __init__(
        self,
        base_url: str,
        timeout: float = 10.0,
        clock: Callable[[], float] | None = None,
        *,
        decode: Callable[[str], T] | None = None,
        **options: Any,
    ) -> None:
        base_url, options = redact_url(base_url), redact_options(options)
        self._connect(base_url, timeout, {"clock": clock, "decode": decode} | options)

    @classmethod
    def from_url(
        cls,
        url: str,
        *,
        decode: Callable[[str], D] | None = None,
        timeout: float = 10.0,
        connect_retries: int = 30,
        retry_delay: float = 1.0,
        **options: Any,
    ) -> RqliteTransport[D]:
        """Open a queue. Wait up to `connect_retries` times `retry_delay` seconds for a leader."""
        url, options = redact_url(url), redact_options(options)
        transport: Any = cls.__new__(cls)
        transport._connect(url, timeout, {"decode": decode} | options, _open_timeout(connect_retries, retry_delay))
        return transport  # type: ignore[no-any-return]

    def _connect(self, url: str, timeout: float, options: dict[str, Any], open_timeout: float | None = None) -> None:
        shared, backend = make_backend(type(self), url, timeout, options, open_timeout)
        self._dispatcher: BlockingLoopDispatcher = BlockingLoopDispatcher(backend, shared)
        super().__init__(shared, self._dispatcher)
        _open.add(self)

    def __del__(self) -> None:
        # A transport that did not connect has no dispatcher.
        if "_dispatcher" in vars(self) and self._dispatcher.is_open:
            self._dispatcher.close_soon()
            text = f"{self!r} was not closed; call close() or use `with`"
            warnings.warn(text, ResourceWarning, stacklevel=2, source=self)


class AsyncRqliteTransport(AsyncTransport[T], ProcessBound, Generic[T]):
    """A queue on an rqlite cluster, for asyncio.

    It opens when entered or at its first call, and belongs to the first loop that uses it. See `RqliteTransport` for
    the arguments.
    """

    def __init__(
        self,
        base_url: str,
        timeout: float = 10.0,
        clock: Callable[[], float] | None = None,
        *,
        decode: Callable[[str], T] | None = None,
        **options: Any,
    ) -> None:
        base_url, options = redact_url(base_url), redact_options(options)
        super().__init__(*make_backend(type(self), base_url, timeout, {"clock": clock, "decode": decode} | options))

    @classmethod
    def from_url(
        cls,
        url: str,
        *,
        decode: Callable[[str], D] | None = None,
        timeout: float = 10.0,
        connect_retries: int = 30,
        retry_delay: float = 1.0,
        **options: Any,
    ) -> PendingConnection[AsyncRqliteTransport[D]]:
        """Open a queue. Await the result, or use it with `async with`.

        Args:
            decode: see `connect`.
            timeout: maximum seconds for a call, including retries and elections.
            connect_retries: maximum number of retries to find a leader.
            retry_delay: seconds between retries.
        """
        url, options = redact_url(url), redact_options(options)
        kind: type[Any] = cls
        arguments = cls, url, timeout, {"decode": decode} | options, _open_timeout(connect_retries, retry_delay)
        return PendingConnection(lambda: kind._with(*make_backend(*arguments)))


def make_backend(
    transport: type[Any], url: Any, timeout: float, options: dict[str, Any], open_timeout: float | None = None
) -> tuple[TransportOptions, RqliteBackend]:
    """Return the options of a transport and its backend, not yet open.

    Args:
        timeout: how long a call may take, in seconds.
        open_timeout: how long opening waits for a leader, in seconds. Defaults to `timeout`.

    Raises:
        ConfigError: the URL or an option is wrong. The error shows no password.
    """
    # aiohttp takes half of the time that importing everything takes, and SQLite files do not need it.
    try:
        from ..backends.rqlite.backend import RqliteBackend
    except OSError as error:
        raise_interrupt(error)
        # Such as a process that has too many open files.
        raise Unavailable(f"cannot open a connection: {error}") from error

    shared, own = split_options(options, RQLITE_OPTIONS, transport.__name__)
    if "discover" not in options:
        own["discover"] = is_on(DISCOVER_VARIABLE)
    nodes, auth = parse_nodes(url, own["auth"], own["ssl"], own["discover"])
    trim_log = own["trim_log"] if "trim_log" in options else is_on(TRIM_LOG_VARIABLE)
    if not isinstance(trim_log, bool):
        raise ConfigError(f"trim_log= must be True or False, got {trim_log!r}")
    seconds = validation.option_seconds(timeout, "timeout")
    wait = seconds if open_timeout is None else open_timeout
    return shared, RqliteBackend(shared, nodes, own["discover"], auth, own["ssl"], seconds, wait, trim_log)


def _open_timeout(connect_retries: Any, retry_delay: Any) -> float:
    """Return how long opening waits for a node with a leader, in seconds."""
    if isinstance(connect_retries, bool) or not isinstance(connect_retries, int) or connect_retries < 0:
        raise ConfigError(f"connect_retries must be an int of 0 or more, got {connect_retries!r}")
    return max(0.05, connect_retries * validation.option_seconds(retry_delay, "retry_delay", positive=False))
