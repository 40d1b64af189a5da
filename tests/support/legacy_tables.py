"""Create and fill tables as the legacy client does."""

from typing import Any

from tests.support.views import Queue, View

# The legacy client's tables.
OLD_TABLES = [
    "CREATE TABLE IF NOT EXISTS messages (seq INTEGER PRIMARY KEY AUTOINCREMENT, group_id TEXT NOT NULL, "
    "event TEXT NOT NULL, locked_by TEXT, lock_expiry REAL)",
    'CREATE TABLE IF NOT EXISTS "groups" (group_id TEXT PRIMARY KEY, '
    "last_claimed_at REAL NOT NULL DEFAULT 0.0, priority INT NOT NULL DEFAULT 0)",
]
OLD_PUBLISH = "INSERT INTO messages(group_id,event) VALUES(?,?)"
OLD_GROUP = 'INSERT OR IGNORE INTO "groups"(group_id,priority) VALUES(?,?)'


def old_publish(q: Queue, group: str, event: str, priority: int = 0) -> None:
    """Publish as the legacy client."""
    q.execute(OLD_PUBLISH, group, event)
    q.execute(OLD_GROUP, group, priority)


def make_old(q: Queue) -> None:
    for statement in OLD_TABLES:
        q.execute(statement)


def order(view: View) -> list[tuple[str, Any]]:
    """Claim all messages. Return their groups and events in order."""
    seen = []
    while (lease := view.claim("w")) is not None:
        seen.append((lease.group_id, lease.event))
        view.ack(lease)
    return seen
