"""Estimates the queue's time in a client.

The time t is a row in the database that only moves forward (rule 7 in docs/reference/guarantees.md).
A client learns t with its first reply and continues with its own monotonic clock. It reads a wall clock only at the
start, to move t past the time without clients.
"""

from __future__ import annotations

import logging
import socket
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from .._core import set_default_clock
from ..interrupts import raise_interrupt
from .boot import macos_boot, windows_boot

log: logging.Logger = logging.getLogger("rqfast")

JUMP_THRESHOLD = 60.0
# Two wall clocks that differ by less than this many seconds agree.
SKEW_THRESHOLD = 2.0
OBSERVE_SECONDS = 1.0
LAG_THRESHOLD = 0.5
IDLE_THRESHOLD = 3600.0
# The prefix of the substitute boot id for a system that has no id for each boot.
ANY_BOOT = "any boot of "

set_default_clock(time.time)


class Reading(NamedTuple):
    """The database row with the queue's time `t`.

    `boot` and `boot_t` are the *anchor*: the id of a boot of the machine, and the queue's time at that boot. `held` is
    True if a jump of `t` would affect a lease or delay.
    """

    t: float
    boot: str | None
    boot_t: float | None
    held: bool


class QueueClock:
    """Estimates the queue's time. `source` is the user's `clock=`, which replaces the real time."""

    def __init__(self, source: Callable[[], float] | None = None) -> None:
        self.source = source
        # The estimate is a single number, so that another thread never reads half an update. With a `source` it is the
        # highest t seen, otherwise t - monotonic().
        self._base = 0.0 if source is not None else -time.monotonic()
        # How far the wall clock of the database's server is ahead of ours.
        self._server_ahead = 0.0

    def now(self) -> float:
        """Return the queue's time, in seconds since 1970 UTC."""
        if self.source is not None:
            return max(self._base, float(self.source()))
        return self._base + time.monotonic()

    def time_of_day(self) -> float:
        """Return the wall clock of the machine that has the database. Unlike `now`, it follows corrections."""
        return self.now() if self.source is not None else time.time() + self._server_ahead

    def saw_server(self, wall: float, asked_at: float) -> None:
        """Learn the server's wall clock from a read that began at `asked_at` on ours.

        The server read its clock at some point during the read. So the offset changes only if it fits no such point.
        """
        self._server_ahead = min(max(self._server_ahead, wall - time.time()), wall - asked_at)

    def saw(self, t: float, at: float | None = None) -> None:
        """Learn t from a reply, so that the estimate is never behind the database.

        If t is from an earlier moment, `at` is that moment on the monotonic clock.
        """
        if self.source is None:
            t -= time.monotonic() if at is None else at
        if t > self._base:
            self._base = t


def needs_jump(reading: Reading, wall: float) -> bool:
    """Return True if the wall clock is too far ahead to continue from it.

    A step of up to a minute counts as idle time. Any step is harmless in a queue whose time never moved.
    """
    return wall - reading.t > JUMP_THRESHOLD and reading.t > 0.0


def may_be_ahead(reading: Reading, wall: float) -> bool:
    """Return True if the server's clock is ahead of both t and our clock, and a jump would shorten a lease or delay."""
    return reading.held and wall - max(reading.t, time.time()) > SKEW_THRESHOLD


def needs_observation(reading: Reading, wall: float) -> bool:
    """Return True if t may be behind the time of other clients by an unknown amount.

    Without a leader t does not move, but the other clients keep counting. If a client starts then, and the server's
    clock is behind t, its leases would end too early. So it waits until the others have moved t.
    """
    return reading.held and reading.t - wall > LAG_THRESHOLD


def log_refused(ahead: float, node: str) -> None:
    """Log a refused jump. Other clients are moving t, so this node's clock is wrong."""
    log.warning(
        "the clock of %s is %.0f s ahead of the queue's time, so the queue ignores it; correct that clock", node, ahead
    )


def boot_clock() -> tuple[str, float]:
    """Return an id of the machine's boot, and the seconds since that boot. Setting the wall clock changes neither."""
    try:
        if sys.platform == "darwin":
            return macos_boot()
        if sys.platform == "win32":
            return windows_boot()
        if sys.platform == "linux":
            boot = Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
            return boot, time.clock_gettime(time.CLOCK_BOOTTIME)
    except (OSError, AttributeError, ImportError) as error:
        raise_interrupt(error)
    # This substitute id stays the same after a reboot, but the monotonic clock starts again. The queue's time computed
    # from it is then behind, so a lease can end late but never early.
    return f"{ANY_BOOT}{socket.gethostname()}", time.monotonic()


def time_from_boot(reading: Reading, boot: tuple[str, float]) -> float | None:
    """Return the queue's time from this boot's anchor, or None without one.

    All processes of a machine count from one anchor. So a wall clock that is faked, or changed between two starts,
    does not matter.
    """
    if reading.boot != boot[0] or reading.boot_t is None:
        return None
    now = reading.boot_t + boot[1]
    has_rebooted = boot[0].startswith(ANY_BOOT) and reading.t - now > JUMP_THRESHOLD
    return None if has_rebooted else max(reading.t, now)
