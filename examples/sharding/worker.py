"""The worker of one cluster. `shop.handle` is your function."""

import asyncio
import os

import shards
from shop import handle

import rqfast

SHARD = os.environ["SHARD"]
worker = rqfast.Worker(shards.URLS[SHARD], queue="shop")


@worker.subscriber(prefix="customer-", max_attempts=5, dead_letter=True, backoff=30)
async def handle_in_order(event, ctx: rqfast.Context) -> rqfast.Outcome | None:
    if SHARD == shards.JOINING and await asyncio.to_thread(shards.must_wait, ctx.group):
        return rqfast.Retry(delay=1, count=False)
    return await handle(event, ctx)


if __name__ == "__main__":
    worker.run()
