"""Create and fill tables as the legacy client does."""

from typing import Any

from tests.support.command import call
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


def take_over(q: Queue, queue: str | None = None) -> None:
    """Take over a queue on a cluster. In a file, the first program does that itself."""
    if q.url.startswith("http"):
        assert call("schema", "upgrade", "--url", q.url, "--queue", queue or "", "--yes").ok


def by_group(view: View) -> dict[str, list[Any]]:
    """Claim all messages. Return the events of each group in order."""
    seen: dict[str, list[Any]] = {}
    while leases := view.claim_many("w", 600, 1000):
        for lease in leases:
            seen.setdefault(lease.group_id, []).append(lease.event)
        view.ack_many(leases)
    return seen


def order(view: View) -> list[tuple[str, Any]]:
    """Claim all messages. Return their groups and events in order."""
    seen = []
    while (lease := view.claim("w")) is not None:
        seen.append((lease.group_id, lease.event))
        view.ack(lease)
    return seen
