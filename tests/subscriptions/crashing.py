"""Leaves messages as a crash does, without killing a process."""

from __future__ import annotations

import asyncio

from rqfast import Context
from tests.support.place import serving, until

GROUPS = [f"g{n}" for n in range(4)]


def capped(max_attempts, backoff=0):
    return {"max_attempts": max_attempts, "backoff": backoff}


async def crash(queue):
    """Claim all ready messages, and end their leases as a supervisor does when their process has died."""
    for lease in await queue.claim_many(limit=1000):
        await queue.release(lease.group_id)


async def crash_in_slots(place, calls, table=None, inbox=None, **options):
    """Let a worker begin this many calls. Then end its leases, so that it can save nothing more."""
    worker, begun = place.worker(), []

    @worker.subscriber(inbox, **options)
    async def hang(event):
        begun.append(event)
        await asyncio.Event().wait()

    async with serving(worker), place.connect() as queue:
        await until(lambda: len(begun) == calls, f"{calls} calls")
        worker.stop()
        await asyncio.sleep(0)
        if table is None:
            await queue.release(list({group for group, token in place.held() if token.startswith("~")}))
        else:
            place.execute(f"UPDATE {table.name} SET token='~dead', locked_until=1.000001 WHERE locked_until>0")


async def make_suspects(place, groups=GROUPS):
    """Publish its name to each group, and let it crash twice."""
    async with place.connect() as queue:
        await queue.publish_many((group, group) for group in groups)
        await crash(queue)
    await crash_in_slots(place, len(groups))


class Together:
    """A handler that records its attempt and how many calls run at once. It waits until `count` have begun."""

    def __init__(self, count=1):
        self.running, self.seen, self._everyone = 0, [], asyncio.Barrier(count)

    async def __call__(self, event, ctx: Context):
        self.running += 1
        await self._everyone.wait()
        await asyncio.sleep(0.01)
        self.seen.append((ctx.attempt, self.running))
        await self._everyone.wait()
        self.running -= 1
