"""Starts the clock of a queue from the times that its file has stored."""

from __future__ import annotations

import time

from ...sql import Statements
from ..clock import (
    IDLE_THRESHOLD,
    JUMP_THRESHOLD,
    OBSERVE_SECONDS,
    QueueClock,
    Reading,
    boot_clock,
    log_refused,
    needs_jump,
    time_from_boot,
)
from .writer import SqliteWriter


def start_clock(writer: SqliteWriter, statements: Statements, clock: QueueClock) -> None:
    """Set the clock, unless the user has given it a source."""
    if clock.source is not None:
        return
    # `wall`, `boot` and `start` refer to the moment `at`, so it does not matter how long the steps take.
    reading, at = _read_clock(writer, statements), time.monotonic()
    wall, boot = _clocks_at(at)
    start = time_from_boot(reading, boot) or 0.0
    # If the wall clock was wrong at boot and was corrected later, an idle queue follows it.
    is_idle = reading.t > 0.0 and start - reading.t > IDLE_THRESHOLD
    # Without any anchor, clients may be running that set none. After a reboot, no client is left.
    if reading.boot is None or (is_idle and wall - start > JUMP_THRESHOLD):
        start = max(start, _advance_clock(writer, statements, reading, wall, at))
    elif not start:
        start = max(reading.t, wall)
    writer.transaction([[statements.opening["boot_anchor"], boot[0], start - boot[1], reading.boot_t]])
    anchored = _read_clock(writer, statements)
    # Another connection may have moved t since `at`, so the new t counts from now.
    clock.saw(time_from_boot(anchored._replace(t=reading.t), boot) or start, at)
    clock.saw(anchored.t)


def _clocks_at(at: float) -> tuple[float, tuple[str, float]]:
    """Return what the wall clock and the boot clock showed at this moment of the monotonic clock.

    A busy machine can pause a thread between two readings. That makes a result too small, so the largest one counts.
    """
    walls, boots = [], []
    for _ in range(3):
        walls.append(time.time() - (time.monotonic() - at))
        boot_id, age = boot_clock()
        boots.append((boot_id, age - (time.monotonic() - at)))
    return max(walls), max(boots, key=lambda boot: boot[1])


def _advance_clock(writer: SqliteWriter, statements: Statements, reading: Reading, wall: float, at: float) -> float:
    """Move t past the time without clients. Return the time to start from. Like `wall`, it refers to `at`."""
    if not needs_jump(reading, wall):
        return max(reading.t, wall)
    if reading.held:
        time.sleep(OBSERVE_SECONDS)
    target = wall + (time.monotonic() - at)
    writer.transaction([[statements.opening["clock_jump"], reading.t, target, int(reading.held)]])
    now = _read_clock(writer, statements).t
    if target - now > JUMP_THRESHOLD:
        log_refused(target - now, "this machine")
    return wall if now >= target else now - (time.monotonic() - at)


def _read_clock(writer: SqliteWriter, statements: Statements) -> Reading:
    t, boot, boot_t, held = writer.read(statements.opening["clock"])[0]
    return Reading(float(t), boot, boot_t, bool(held))
