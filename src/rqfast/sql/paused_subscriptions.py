"""Statements for the table of paused subscriptions. All queues of a database share it."""

from __future__ import annotations

PAUSES = "rqfast_paused"
PAUSES_TABLE = "CREATE TABLE IF NOT EXISTS rqfast_paused(subscription TEXT PRIMARY KEY) WITHOUT ROWID"
PAUSES_TABLE_EXISTS = "SELECT count(*) FROM sqlite_master WHERE type='table' AND name='rqfast_paused'"
PAUSED = "SELECT subscription FROM rqfast_paused"


def pause(name: str) -> list[str]:
    """Return SQL that pauses `name`."""
    return ["INSERT OR IGNORE INTO rqfast_paused(subscription) VALUES(?)", name]


def resume(name: str) -> list[str]:
    """Undo `pause`."""
    return ["DELETE FROM rqfast_paused WHERE subscription=?", name]


def change_pause(name: str, is_paused: bool) -> list[list[str]]:
    """Return the transaction with which workers, commands and the page pause or resume `name`."""
    return [[PAUSES_TABLE], pause(name) if is_paused else resume(name)]
