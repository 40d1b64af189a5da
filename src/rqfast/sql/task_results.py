"""SQL for the table in which adapters save what a task has returned. It is next to the queue's tables."""

from __future__ import annotations

from typing import Any

from .names import quote

RESULTS_TABLE = """
CREATE TABLE IF NOT EXISTS rqfast_results(id TEXT PRIMARY KEY, result TEXT NOT NULL, done_at REAL NOT NULL);
CREATE INDEX IF NOT EXISTS rqfast_results_done_at ON rqfast_results(done_at)
"""
RESULTS_TABLE_EXISTS = "SELECT count(*) FROM sqlite_master WHERE type='table' AND name='rqfast_results'"
RESULT = "SELECT result FROM rqfast_results WHERE id=?"


def save_result(task: str, result: str, now: float, keep: float) -> list[list[Any]]:
    """Return the statements that save a result, and delete the oldest ones when `keep` seconds are over."""
    return [
        ["INSERT OR REPLACE INTO rqfast_results(id,result,done_at) VALUES(?,?,?)", task, result, now],
        # More than one, so that a backlog becomes smaller, and few, so that no commit takes long.
        [
            "DELETE FROM rqfast_results WHERE id IN (SELECT id FROM rqfast_results WHERE done_at<? ORDER BY done_at,id"
            " LIMIT 4)",
            now - keep,
        ],
    ]


def waiting_task(messages: str) -> str:
    """Return the query for a task by its id. It runs in the user's transaction, which alone sees a new task."""
    return f"SELECT event FROM {quote(messages)} WHERE key=?"
