"""Types for type checkers: the options of `connect`, and the type of the events."""

from __future__ import annotations

import ssl
from collections.abc import Callable
from datetime import timedelta
from typing import Any, Literal, TypedDict, TypeVar

# What `decode=` returns. Without it, events can have any type.
T = TypeVar("T", default=Any)
D = TypeVar("D", default=Any)


class BackendOptions(TypedDict, total=False):
    """Options of all backends. Each backend ignores those of the other."""

    prefix: str | None
    create: bool
    encode: Callable[[Any], str | bytes] | None
    clock: Callable[[], float] | None
    lost: Literal["raise", "warn"]
    max_batch: int
    max_in_flight: int
    claim_ahead: int
    ack_soon: bool
    max_poll: float | timedelta
    dedup_window: float | timedelta
    dedup_scope: Literal["queue", "group"]
    hub: str | Literal[False] | None
    compress: bool
    timeout: float | timedelta
    connect_retries: int
    retry_delay: float | timedelta
    auth: tuple[str, str] | None
    ssl: ssl.SSLContext | None
    discover: bool
    trim_log: bool
    synchronous: str
    busy_timeout: float | timedelta


class ConnectOptions(BackendOptions, total=False):
    """The options of `connect`, except for those that its overloads name."""

    queue: str | None


class WorkerOptions(BackendOptions, total=False):
    """The options that `Worker` passes to its transport."""

    decode: Callable[[str], Any] | None
