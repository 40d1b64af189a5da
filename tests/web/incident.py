"""Brings a queue into the states of an incident."""

import threading
from contextlib import contextmanager

import rqfast
from tests.support.cluster import wait_until


def dead_letter(queue, groups, reason="broken"):
    """Add a dead letter to each group, and return their ids."""
    seqs = list(queue.publish_many((group, 1, 4) for group in groups))
    queue.dead_letter_many(queue.claim_many(limit=len(seqs), min_priority=4), reason)
    return seqs


@contextmanager
def running(worker, queue):
    """Run a worker in a thread, and wait for its first report."""
    thread = threading.Thread(target=worker.run)
    thread.start()
    try:
        wait_until(lambda: "the report of the worker", lambda: bool(queue.workers()))
        yield
    finally:
        worker.stop()
        thread.join()


@contextmanager
def blocked(url, queue, hung="hung"):
    """Run a worker that serves shop/ and the group `hung`, whose handler is past its timeout."""
    worker, may_end = rqfast.Worker(url, queue=queue._options.queue, name="shop"), threading.Event()

    @worker.subscriber(group=hung, timeout=0.05)
    def report(event):
        may_end.wait(100)

    @worker.subscriber(prefix="shop/")
    async def remind(event, ctx: rqfast.Context) -> None:
        await ctx.sleep(3600)

    queue.publish(hung, 1)
    with running(worker, queue):
        try:
            wait_until(lambda: "the report", lambda: bool(queue.workers()[0].overdue))
            yield
        finally:
            queue.pause()
            may_end.set()


@contextmanager
def shop(url, queue):
    """Run a worker under which the group shop/sleeps sleeps, and shop/fails has a dead letter."""
    worker = rqfast.Worker(url, queue=queue._options.queue, name="shop" * 20)

    @worker.subscriber(prefix="shop/", max_attempts=1, dead_letter=True)
    async def charge(order: dict, ctx: rqfast.Context) -> None:
        if not order:
            await ctx.sleep(3600)
            return
        card = order["card"]
        raise LookupError(f"no bank for a card with {len(card)} digits")

    dead = queue.stats().dead
    queue.publish("shop/sleeps", {}, key="sleeps")
    queue.publish("shop/fails", {"card": "4111-1111"}, key="fails")
    with running(worker, queue):
        wait_until(lambda: "both messages", lambda: (queue.stats().sleeping, queue.stats().dead) == (1, dead + 1))
        yield
