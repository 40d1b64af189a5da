"""The options that all transports share."""

import os
import socket
from collections.abc import Callable, Iterable
from dataclasses import InitVar, dataclass
from functools import cache
from typing import Any

from .._core import load_json, load_zstd
from ..errors import ConfigError
from ..sql.names import queue_of
from . import validation

LOST_LEASE_POLICIES = ("raise", "warn")
DEDUP_SCOPES = ("queue", "group")
MAX_WORKER_ID = 200

_marks: dict[int, str] = {}


def process_mark() -> str:
    """Return the end of all worker ids of this process: a random part and the process id.

    Host name and process id are not unique. Containers can share a host name, and each counts its processes from 1.
    """
    pid = os.getpid()
    return _marks.get(pid) or _marks.setdefault(pid, f"-{os.urandom(4).hex()}-{pid}")


@cache
def default_worker_id(prefix: str = "") -> str:
    """Return the default name of this process in leases. A long name is cut before the mark of the process."""
    return (prefix + socket.gethostname())[: MAX_WORKER_ID - len(process_mark())] + process_mark()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_marks.clear)
    os.register_at_fork(after_in_child=default_worker_id.cache_clear)


@dataclass(slots=True, kw_only=True)
class TransportOptions:
    """Options of every transport.

    Attributes:
        queue: name of the queue. None is the default queue.
        prefix: use the queue that rqfast takes over from harel's tables with this prefix, instead of `queue`.
        create: create the queue if it does not exist.
        encode: turns an event into JSON text (str or bytes).
        decode: turns the stored text into an event.
        clock: returns the queue's time, for tests and simulations on their own database.
        lost: "raise" raises `LeaseLost`, "warn" logs it and returns.
        max_batch: maximum number of messages in a request.
        max_in_flight: maximum number of messages of `publish_many` and `publish_soon` on their way at once.
        claim_ahead: how many leases `claim` gets from the database at once. It hands them out one by one.
        ack_soon: `ack` returns at once, and is committed in the background. `flush` and `close` raise its errors.
        max_poll: maximum pause between two polls of a waiting claim, in seconds. In a file, commits cause polls too.
        dedup_window: how long a `dedup_id` is remembered, in seconds.
        dedup_scope: "queue" lets a `dedup_id` count in the whole queue, "group" only in its group.
        hub: `unix:/path` of the hub on this machine, or False for none. Defaults to the variable RQFAST_HUB.
        compress: store large events compressed. Reading them needs no option.
    """

    queue: str | None = None
    prefix: InitVar[str | None] = None
    create: bool = True
    encode: Callable[[Any], str | bytes] | None = None
    decode: Callable[[str], Any] | None = None
    clock: Callable[[], float] | None = None
    lost: str = "raise"
    max_batch: int = 5000
    max_in_flight: int = 32_768
    claim_ahead: int = 1
    ack_soon: bool = False
    max_poll: float = 0.5
    dedup_window: float = 300.0
    dedup_scope: str = "queue"
    hub: str | bool | None = None
    compress: bool = False

    def __post_init__(self, prefix: str | None) -> None:
        self.queue = queue_of(self.queue, prefix)
        for option in ("encode", "decode", "clock"):
            validation.option_callable(getattr(self, option), option)
        if self.lost not in LOST_LEASE_POLICIES:
            raise ConfigError(f"lost must be one of {', '.join(LOST_LEASE_POLICIES)}, got {self.lost!r}")
        if self.dedup_scope not in DEDUP_SCOPES:
            raise ConfigError(f"dedup_scope must be one of {', '.join(DEDUP_SCOPES)}, got {self.dedup_scope!r}")
        if not isinstance(self.create, bool):
            raise ConfigError(f"create must be True or False, got {self.create!r}")
        validation.option_count(self.max_batch, "max_batch")
        validation.option_count(self.max_in_flight, "max_in_flight")
        validation.option_count(self.claim_ahead, "claim_ahead")
        if not isinstance(self.ack_soon, bool):
            raise ConfigError(f"ack_soon must be True or False, got {self.ack_soon!r}")
        self.max_poll = validation.option_seconds(self.max_poll, "max_poll")
        self.dedup_window = validation.option_seconds(self.dedup_window, "dedup_window")
        if not isinstance(self.compress, bool):
            raise ConfigError(f"compress must be True or False, got {self.compress!r}")
        if self.compress:
            load_zstd("compress=True")

    @property
    def decoder(self) -> Callable[[str], Any]:
        return self.decode or load_json


def reject_unknown_options(what: str, given: Iterable[str], known: Iterable[str]) -> None:
    """Raise ConfigError for an unknown option, and suggest a similar one."""
    names = sorted(known)
    for name in given:
        if name not in names:
            from difflib import get_close_matches  # Importing it at the top would slow the start of every program.

            similar = get_close_matches(name, names, 1)
            hint = f"did you mean {similar[0]}=? " if similar else ""
            raise ConfigError(f"{what} has no option {name}=; {hint}It has {', '.join(names)}")


def split_options(options: dict[str, Any], own: dict[str, Any], what: str) -> tuple[TransportOptions, dict[str, Any]]:
    """Split options into those of all transports and those of one backend.

    Args:
        own: the options of the backend, with their defaults.

    Raises:
        ConfigError: an option is unknown.
    """
    reject_unknown_options(what, options, {*TransportOptions.__dataclass_fields__, *own})
    shared = {name: value for name, value in options.items() if name not in own}
    return TransportOptions(**shared), own | {name: options[name] for name in options if name in own}
