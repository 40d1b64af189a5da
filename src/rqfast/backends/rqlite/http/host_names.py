"""Looks up host names, and keeps the last good answer for all connections of the process.

Each lookup runs in a daemon thread of its own. Handlers may fill the loop's executor, and Python waits for the threads
of an executor when it exits.
"""

from __future__ import annotations

import asyncio
import math
import os
import socket
import threading
import time
from contextlib import suppress
from typing import NamedTuple

from ...threads import NoThread, start_thread

# If a lookup takes longer than this many seconds, another one may start next to it.
HANGS_AFTER = 5.0
MAX_THREADS = 4
THREAD_NAME = "rqfast: name lookup"


class Address(NamedTuple):
    """An IP address. That of a link-local IPv6 host ends with its zone."""

    family: int
    ip: str


class HostName:
    """A name with its lookups. Threads and event loops share it.

    Attributes:
        addresses: the last good answer, empty before the first one.
        error: why the last lookup failed.
    """

    def __init__(self, host: str) -> None:
        self._host = host
        self.addresses: list[Address] = []
        self.error = OSError("the name has no address")
        self._addresses_asked_at = self._blocked_until = -math.inf
        self.forget_threads()

    def forget_threads(self) -> None:
        """Start without running lookups. A forked process has none of its parent's threads."""
        self._lock = threading.Lock()
        self._threads = 0
        self._asked_at = -math.inf
        self._is_pending = False
        self._waiters: set[asyncio.Future[None]] = set()

    @property
    def age(self) -> float:
        """The seconds since the last lookup began."""
        return time.monotonic() - self._asked_at

    def refresh(self) -> None:
        """Start a lookup, unless one is running."""
        with self._lock:
            is_running = self._is_pending and self.age < HANGS_AFTER
            self._is_pending = True
            if is_running or self._threads >= MAX_THREADS:
                return
            self._threads += 1
            asked_at = self._asked_at = time.monotonic()
        try:
            start_thread(threading.Thread(target=self._look_up, args=(asked_at,), name=THREAD_NAME, daemon=True))
        except NoThread as error:
            # A lookup in this thread blocks its loop. So make few of them, or a slow name server would stop all work.
            if asked_at - self._blocked_until < HANGS_AFTER:
                self._finish(asked_at, OSError(f"cannot look up the name: {error}"))
            else:
                self._look_up(asked_at)
                self._blocked_until = time.monotonic()

    async def wait(self, seconds: float | None = None) -> None:
        """Wait until a running lookup ends. It continues if the caller gives up, so the next caller gets its answer."""
        waiter = asyncio.get_running_loop().create_future()
        with self._lock:
            if not self._is_pending:
                return
            self._waiters.add(waiter)
        try:
            await asyncio.wait([waiter], timeout=seconds)
        finally:
            # The garbage collector may run this in a thread that holds the lock.
            self._waiters.discard(waiter)

    def _look_up(self, asked_at: float) -> None:
        try:
            answer: list[Address] | OSError = _ask_system(self._host)
        except Exception as error:
            answer = error if isinstance(error, OSError) else OSError(f"cannot look up the name: {error}")
        self._finish(asked_at, answer)

    def _finish(self, asked_at: float, answer: list[Address] | OSError) -> None:
        with self._lock:
            self._threads -= 1
            self._is_pending = False
            if isinstance(answer, OSError):
                self.error = answer
            elif answer and asked_at >= self._addresses_asked_at:
                self.addresses, self._addresses_asked_at = answer, asked_at
            waiters, self._waiters = self._waiters.copy(), set()
        for waiter in waiters:
            with suppress(RuntimeError):  # Its loop may be closed.
                waiter.get_loop().call_soon_threadsafe(waiter.set_result, None)


def _ask_system(host: str) -> list[Address]:
    # Without a network, Windows does not find localhost with this flag.
    flags = 0 if os.name == "nt" and host.rstrip(".") == "localhost" else socket.AI_ADDRCONFIG
    return [
        Address(family, f"{address[0]}%{address[3]}" if len(address) == 4 and address[3] else address[0])
        for family, _, _, _, address in socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM, flags=flags)
        if isinstance(address[0], str)
    ]


_names: dict[str, HostName] = {}


def host_name(host: str) -> HostName:
    """Return the process's record of a name."""
    return _names.get(host) or _names.setdefault(host, HostName(host))


def _after_fork() -> None:
    for name in _names.values():
        name.forget_threads()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_after_fork)
