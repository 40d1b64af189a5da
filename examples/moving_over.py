"""Move over from the pure-Python transport while its publisher keeps running.

    python examples/moving_over.py http://host:4001

The old worker stops, rqfast takes over the queue, and a new worker continues. The publisher changes last. No message is
lost or handled twice, and every group stays in order. docs/guides/moving-over.md has the steps.
"""

import json
import subprocess
import sys
import time
import uuid
from collections import defaultdict
from collections.abc import Callable
from typing import Any
from urllib.request import Request, urlopen

from rqfast import Context, Worker, connect

GROUPS = 8
EACH = 40  # messages per stage


class OldTransport:
    """The part of the pure-Python transport that this example needs. Each call blocks."""

    def __init__(self, url: str) -> None:
        self.url = url.partition(",")[0]
        self.send(
            "execute",
            "CREATE TABLE IF NOT EXISTS messages (seq INTEGER PRIMARY KEY AUTOINCREMENT, group_id TEXT NOT NULL, "
            "event TEXT NOT NULL, locked_by TEXT, lock_expiry REAL)",
        )
        self.send(
            "execute",
            'CREATE TABLE IF NOT EXISTS "groups" (group_id TEXT PRIMARY KEY, '
            "last_claimed_at REAL NOT NULL DEFAULT 0.0, priority INT NOT NULL DEFAULT 0)",
        )

    def send(self, path: str, sql: str, *parameters: Any) -> dict[str, Any]:
        """Run a statement."""
        body = json.dumps([[sql, *parameters]]).encode()
        with urlopen(Request(f"{self.url}/db/{path}", body, {"Content-Type": "application/json"}), timeout=10) as reply:
            result: dict[str, Any] = json.load(reply)["results"][0]
        if "error" in result:
            raise RuntimeError(result["error"])
        return result

    def publish(self, group_id: str, event: Any) -> None:
        """Append to the group."""
        self.send("execute", "INSERT INTO messages (group_id, event) VALUES (?, ?)", group_id, json.dumps(event))
        self.send("execute", 'INSERT OR IGNORE INTO "groups" (group_id) VALUES (?)', group_id)

    def claim(self) -> tuple[int, str, Any] | None:
        """Claim the first message of a group that has no lease."""
        token, now = f"old:{uuid.uuid4().hex}", time.time()
        taken = self.send(
            "execute",
            "UPDATE messages SET locked_by = ?1, lock_expiry = ?2 WHERE seq = ("
            'SELECT m.seq FROM messages m JOIN "groups" g ON g.group_id = m.group_id '
            "WHERE (m.locked_by IS NULL OR m.lock_expiry < ?3) AND m.group_id NOT IN "
            "(SELECT group_id FROM messages WHERE locked_by IS NOT NULL AND lock_expiry >= ?3) "
            "ORDER BY g.last_claimed_at, m.seq LIMIT 1)",
            token,
            now + 30,
            now,
        )
        if not taken.get("rows_affected"):
            return None
        rows = self.send("query?level=strong", "SELECT seq, group_id, event FROM messages WHERE locked_by = ?", token)
        seq, group_id, event = rows["values"][0]
        self.send("execute", 'UPDATE "groups" SET last_claimed_at = ? WHERE group_id = ?', now, group_id)
        return seq, group_id, json.loads(event)

    def ack(self, seq: int) -> None:
        """Delete it."""
        self.send("execute", "DELETE FROM messages WHERE seq = ?", seq)


def schema(command: str, url: str) -> None:
    """Run `rqfast schema COMMAND`, as an operator would."""
    subprocess.run([sys.executable, "-m", "rqfast.cli", "schema", command, "--url", url], check=True)


def fails(call: Callable[[], object]) -> bool:
    """Return True if the database refuses a call of the old transport."""
    try:
        call()
    except RuntimeError:
        return True
    return False


def main(url: str) -> None:
    """Run all steps in order."""
    handled: dict[str, list[int]] = defaultdict(list)
    numbers = iter(range(4 * EACH))

    def publish_with(publish: Callable[[str, int], object]) -> None:
        for _ in range(EACH):
            number = next(numbers)
            publish(f"account-{number % GROUPS}", number)

    # The old worker handles some messages and stops. The old publisher continues.
    old = OldTransport(url)
    publish_with(old.publish)
    for _ in range(EACH // 2):
        if found := old.claim():
            seq, group_id, number = found
            handled[group_id].append(number)
            old.ack(seq)
    publish_with(old.publish)

    schema("upgrade", url)
    print("the old worker is locked out:", fails(old.claim))
    publish_with(old.publish)

    worker = Worker(url)

    @worker.subscriber()
    async def handle(number: int, ctx: Context) -> None:
        handled[ctx.group].append(number)

    worker.run(burst=True)

    # The publisher changes last. It can now use `delay`, `rank`, `dedup_id` and so on.
    with connect(url) as queue:
        publish_with(queue.publish)
    schema("finish", url)
    print("the old publisher is locked out:", fails(lambda: old.publish("account-0", -1)))
    worker.run(burst=True)

    in_order = sum(done == sorted(done) for done in handled.values())
    every = sorted(number for done in handled.values() for number in done)
    print(f"{len(every)} messages, each once: {every == list(range(4 * EACH))}; {in_order} groups in order")


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: python examples/moving_over.py http://host:4001")
    main(sys.argv[1])
