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
    reading, wall, boot = _read_clock(writer, statements), time.time(), boot_clock()
    start = time_from_boot(reading, boot) or 0.0
    # If the wall clock was wrong at boot and was corrected later, an idle queue follows it.
    is_idle = reading.t > 0.0 and start - reading.t > IDLE_THRESHOLD
    # Without any anchor, clients may be running that set none. After a reboot, no client is left.
    if reading.boot is None or (is_idle and wall - start > JUMP_THRESHOLD):
        start, boot = max(start, _advance_clock(writer, statements, reading, wall)), boot_clock()
    elif not start:
        start = max(reading.t, wall)
    writer.transaction([[statements.opening["boot_anchor"], boot[0], start - boot[1], reading.boot_t]])
    clock.saw(time_from_boot(_read_clock(writer, statements), boot_clock()) or start)


def _advance_clock(writer: SqliteWriter, statements: Statements, reading: Reading, wall: float) -> float:
    """Move t past the time without clients. Return the time to start from."""
    if not needs_jump(reading, wall):
        return max(reading.t, wall)
    if reading.held:
        time.sleep(OBSERVE_SECONDS)
        wall += OBSERVE_SECONDS
    writer.transaction([[statements.opening["clock_jump"], reading.t, wall, int(reading.held)]])
    now = _read_clock(writer, statements).t
    if wall - now > JUMP_THRESHOLD:
        log_refused(wall - now, "this machine")
    return now


def _read_clock(writer: SqliteWriter, statements: Statements) -> Reading:
    t, boot, boot_t, held = writer.read(statements.opening["clock"])[0]
    return Reading(float(t), boot, boot_t, bool(held))
