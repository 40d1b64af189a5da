"""Migrate from the pure-Python transport, worker by worker, while messages keep coming.

    python examples/moving_over.py http://host:4001

Two legacy workers and a legacy publisher are running. The first rqfast worker upgrades the tables and joins them. The
legacy workers then stop one by one, and the publisher changes last. No message is lost or handled twice, and every
group stays in order.  docs/guides/moving-over.md has the steps.
"""

from __future__ import annotations

import asyncio
import json
import sys
import time
import uuid
from collections import Counter, defaultdict
from typing import Any
from urllib.request import Request, urlopen

from rqfast import Context, Worker, connect_async
from rqfast.worker.lifespan import serving

GROUPS = 8
EACH = 40  # messages per stage


class OldTransport:
    """The part of the legacy client that this example needs. Each call blocks."""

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


class Journal:
    """A record of who handled what."""

    def __init__(self) -> None:
        self.by: Counter[str] = Counter()
        self.numbers: dict[str, list[int]] = defaultdict(list)

    def done(self, who: str, group_id: str, number: int) -> None:
        """Record a message."""
        self.by[who] += 1
        self.numbers[group_id].append(number)


async def old_worker(url: str, name: str, journal: Journal) -> None:
    """Run a legacy worker until it is cancelled. It finishes its message first."""
    old = await asyncio.to_thread(OldTransport, url)

    def handle_next() -> None:
        if (found := old.claim()) is not None:
            seq, group_id, number = found
            journal.done(name, group_id, number)
            old.ack(seq)

    while True:
        message = asyncio.ensure_future(asyncio.to_thread(handle_next))
        try:
            await asyncio.shield(message)
        except asyncio.CancelledError:
            await message
            raise


async def main(url: str) -> None:
    """Run all stages in order."""
    journal = Journal()
    old = OldTransport(url)
    numbers = iter(range(10**6))

    async def publish_old() -> None:
        for _ in range(EACH):
            number = next(numbers)
            await asyncio.to_thread(old.publish, f"account-{number % GROUPS}", number)

    # 1. Only legacy clients.
    workers = [asyncio.ensure_future(old_worker(url, f"old {n}", journal)) for n in (1, 2)]
    await publish_old()
    print(f"old workers alone: {sum(journal.by.values())} done")

    # 2. The first rqfast worker upgrades the tables. The legacy workers continue as before.
    worker = Worker(url, name="new", max_poll=0.05)

    @worker.subscriber()
    async def handle(number: int, ctx: Context) -> None:
        journal.done("new", ctx.group, number)

    async with serving(worker):
        await publish_old()
        # 3. Stop the legacy workers one by one. Each finishes its message.
        for position, old_one in enumerate(workers, 1):
            old_one.cancel()
            await asyncio.wait((old_one,))
            await publish_old()
            print(f"old worker {position} is gone: {sum(journal.by.values())} done")
        # 4. Change publishers last. They can now use `delay`, `rank`, `dedup_id` and so on.
        async with connect_async(url) as queue:
            for _ in range(EACH):
                number = next(numbers)
                await queue.publish(f"account-{number % GROUPS}", number)
            while (await queue.stats()).messages:
                await asyncio.sleep(0.05)
    # 5. After the last legacy process has stopped: rqfast schema finish --url URL

    in_order = sum(done == sorted(done) for done in journal.numbers.values())
    once = sorted(number for done in journal.numbers.values() for number in done) == list(range(5 * EACH))
    print(f"{sum(journal.by.values())} messages, each once: {once}; {in_order} groups in order")
    print("all three took part:", sorted(journal.by) == ["new", "old 1", "old 2"])


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: python examples/moving_over.py http://host:4001")
    asyncio.run(main(sys.argv[1]))
