"""SQL for the table in which adapters save what a task has returned. It is next to the queue's tables."""

from typing import Any

# How long results are kept by default, in seconds.
KEEP_RESULTS = 7 * 24 * 3600

# A new table is created as 0.5.0 had it, and then gets the same change as an existing one. `keep` is the number of
# seconds that the result's backend chose. It is NULL in the results of 0.5.0.
RESULTS_TABLE = """
CREATE TABLE IF NOT EXISTS rqfast_results(id TEXT PRIMARY KEY, result TEXT NOT NULL, done_at REAL NOT NULL);
ALTER TABLE rqfast_results ADD COLUMN keep REAL;
DROP INDEX IF EXISTS rqfast_results_done_at;
CREATE INDEX rqfast_results_keep ON rqfast_results(keep,done_at);
CREATE INDEX rqfast_results_until ON rqfast_results(done_at+keep)
"""
RESULTS_TABLE_EXISTS = "SELECT count(*) FROM sqlite_master WHERE type='table' AND name='rqfast_results'"
RESULTS_TABLE_IS_CURRENT = "SELECT count(*) FROM sqlite_master WHERE type='index' AND name='rqfast_results_until'"
RESULT = "SELECT result FROM rqfast_results WHERE id=?"

_SAVE = "INSERT OR REPLACE INTO rqfast_results(id,result,done_at,keep) VALUES(?,?,?,?)"
# Each part deletes more than one result, so that a backlog becomes smaller, and few, so that no commit takes long.
# Nothing says which backend has saved a result without `keep`. So it gets the longest time that is known.
_DELETE_OLD = """DELETE FROM rqfast_results WHERE id IN (
SELECT * FROM (SELECT id FROM rqfast_results WHERE done_at+keep<? ORDER BY done_at+keep,id LIMIT 4)
UNION ALL SELECT * FROM (SELECT id FROM rqfast_results WHERE keep IS NULL
AND done_at<?-max(?,(SELECT max(keep) FROM rqfast_results)) ORDER BY done_at,id LIMIT 4))"""


def save_result(task: str, result: str, now: float, keep: float, longest: float = 0) -> list[list[Any]]:
    """Return the statements that save a result for `keep` seconds, and delete some results whose time is over.

    Args:
        longest: the longest time for which another backend is known to keep results.
    """
    return [[_SAVE, task, result, now, keep], [_DELETE_OLD, now, now, max(longest, KEEP_RESULTS)]]


def waiting_task(messages: str, places: str) -> str:
    """Return the query for a task by its id. It runs in the user's transaction, which alone sees a new task."""
    return f"SELECT event FROM {messages} WHERE seq=(SELECT min(seq) FROM {places} WHERE key=?)"
