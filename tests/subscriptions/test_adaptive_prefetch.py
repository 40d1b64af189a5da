"""Without prefetch=, a worker claims ahead of quick handlers, and programs notice only the speed."""

from __future__ import annotations

import asyncio
import threading
from collections import Counter

import pytest

from rqfast import Ack, Column, Context, Inbox, Retry, Worker
from rqfast.testing import TestWorker
from tests.support.place import SECONDS, run, serving, until

CAP = {"max_attempts": 5, "dead_letter": True}


class Claims:
    """Counts the messages of each claim. They share their fence."""

    def __init__(self):
        self.sizes = Counter()

    def note(self, ctx):
        self.sizes[ctx.fence] += 1

    @property
    def largest(self):
        return max(self.sizes.values())


async def fill(place, messages, groups, size=0):
    async with place.connect() as queue:
        await queue.publish_many((f"g/{n % groups}", [n, "x" * size]) for n in range(messages))


def largest_claim(place, *, messages=1500, size=0, limit=None, **options):
    worker, claims = place.worker(), Claims()

    @worker.subscriber(**options)
    async def handle(event, ctx: Context):
        claims.note(ctx)

    async def scenario():
        async with place.connect() as queue:
            if limit:
                await queue.limit(*limit)
        await fill(place, messages, 500, size)
        assert (await worker.serve(burst=True)).acked == messages

    run(scenario())
    return claims.largest


@pytest.mark.virtual_time
@pytest.mark.parametrize("colour", ["async", "plain"])
def test_quick_handlers_get_large_claims_in_order(place, colour):
    worker, claims, done, running, peaks = place.worker(), Claims(), {}, set(), []

    def plain(event, ctx: Context):
        assert ctx.group not in running
        running.add(ctx.group)
        peaks.append(len(running))
        claims.note(ctx)
        running.remove(ctx.group)
        if event[0] % 97 == 0 and ctx.attempt == 1:
            return Retry()
        done.setdefault(ctx.group, []).append((event[0], ctx.attempt))
        return Ack() if event[0] % 2 else None

    async def waits(event, ctx: Context):
        await asyncio.sleep(0)
        return plain(event, ctx)

    worker.subscriber(prefix="g/", **CAP)(plain if colour == "plain" else waits)
    run(fill(place, 4000, 400))
    counts = run(worker.serve(burst=True))
    assert done == {f"g/{k}": [(n, 1 + (n % 97 == 0)) for n in range(k, 4000, 400)] for k in range(400)}
    assert (counts.claimed, counts.acked, counts.retried, counts.failed) == (4042, 4000, 42, 0)
    assert claims.largest > 30 and max(peaks) <= 10


@pytest.mark.virtual_time
@pytest.mark.parametrize(
    ("options", "most"),
    [
        ({"prefetch": 0}, 10),
        ({"max_attempts": 1, "dead_letter": True}, 10),
        ({"concurrency": 1, "messages": 200}, 1),
        ({"limit": ("g/", 400)}, 10),
        ({"limit": ("other/", 1)}, None),
        ({"limit": ("g/499", 1)}, None),
    ],
    ids=str,
)
def test_it_is_off_only_where_it_would_change_a_promise(embedded_place, options, most):
    largest = largest_claim(embedded_place, **options)
    assert largest == most if most else largest > 30


@pytest.mark.virtual_time
@pytest.mark.slow
def test_large_events_are_not_held_ahead(embedded_place):
    assert largest_claim(embedded_place, messages=90, size=1_000_000) <= 16


@pytest.mark.virtual_time
@pytest.mark.slow
@pytest.mark.parametrize("hangs", [False, True])
def test_quick_handlers_get_half_of_a_thousand_messages_at_once(embedded_place, hangs):
    worker, claims, held = embedded_place.worker(), Claims(), []

    @worker.subscriber()
    async def handle(event, ctx: Context):
        claims.note(ctx)
        if event[0] % 100 == 0:
            held.append(len(embedded_place.held()))
        if hangs and event[0] == 0:
            await until(lambda: worker.counts.acked == 7999, "the acks of all other messages")

    run(fill(embedded_place, 8000, 8000))
    assert run(worker.serve(burst=True)).acked == 8000
    assert sum(size for size in claims.sizes.values() if size > 450) > 6000 and max(held) <= 1000


def sizes_that_jump(small, large):
    """Yield one event for each group. The claims are at their largest when the large events begin."""
    yield from ((f"g/a{n:05}", [n, ""]) for n in range(small))
    yield from ((f"g/b{n:05}", [small + n, "x" * 200_000]) for n in range(large))


@pytest.mark.virtual_time
@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"prefix": "g/"}, {"batch": 5}], ids=str)
def test_a_claim_leaves_events_that_are_suddenly_large(place, options):
    worker, sizes, seen = place.worker(), Counter(), []

    async def one(event, ctx: Context):
        sizes[ctx.fence] += len(event[1])
        seen.append((event[0], ctx.attempt))

    async def many(events: list, contexts):
        for event, ctx in zip(events, contexts, strict=True):
            await one(event, ctx)

    worker.subscriber(**options, **CAP)(many if "batch" in options else one)

    async def scenario():
        async with place.connect() as queue:
            await queue.publish_many(sizes_that_jump(3000, 300))
        await worker.serve(burst=True)

    run(scenario())
    assert sorted(seen) == [(n, 1) for n in range(3300)]
    assert max(sizes.values()) < 21_000_000


@pytest.mark.virtual_time
@pytest.mark.slow
def test_a_claim_leaves_rows_that_are_suddenly_large(place):
    worker, seen, table = place.worker(), [], f"jobs_{place.queue}"
    place.execute(f"CREATE TABLE {table}(id INTEGER PRIMARY KEY, target TEXT, until REAL, payload TEXT)")
    place.execute(
        "WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n+1 FROM numbers WHERE n<3300) "
        f"INSERT INTO {table}(target, payload) "
        "SELECT 1000+n, json_array(n, hex(zeroblob((n>3000)*100000))) FROM numbers"
    )
    # Rows that go back never reach the handler, so the database notes each claim.
    place.execute(f"CREATE TABLE {table}_claims(until REAL, size INT)")
    place.execute(
        f"CREATE TRIGGER {table}_note AFTER UPDATE OF until ON {table} WHEN NEW.until NOTNULL "
        f"BEGIN INSERT INTO {table}_claims VALUES(NEW.until, length(NEW.payload)); END"
    )
    identity = Column("id", generated=True)
    inbox = Inbox.describe(table, id=identity, group="target", locked_until="until", payload="payload")

    @worker.subscriber(inbox)
    async def handle(event):
        seen.append(event[0])

    run(worker.serve(burst=True))
    sizes = place.sql(f"SELECT sum(size) FROM {table}_claims GROUP BY until")
    place.execute(f"DROP TABLE {table}")
    place.execute(f"DROP TABLE {table}_claims")
    assert sorted(seen) == list(range(1, 3301))
    assert max(size for [size] in sizes) < 21_000_000


@pytest.mark.virtual_time
@pytest.mark.slow
def test_large_events_that_a_claim_leaves_use_up_no_rate(embedded_place):
    """The rate allows one claim for each large event, so no claim may be wasted."""
    worker = embedded_place.worker()

    @worker.subscriber(**CAP)
    async def handle(event):
        pass

    async def scenario():
        async with embedded_place.connect() as queue:
            await queue.limit("g/b", rate=(300, 3600))
            await queue.publish_many(sizes_that_jump(3000, 300))
        async with serving(worker):
            await until(lambda: worker.counts.acked == 3300, "all messages")

    run(scenario())
    assert embedded_place.held() == []


@pytest.mark.steady_clock
@pytest.mark.slow
def test_it_is_off_in_a_test():
    worker, claims = Worker(), Claims()

    @worker.subscriber()
    async def handle(event, ctx: Context):
        claims.note(ctx)

    with TestWorker(worker, timeout=60) as test:
        test.transport.publish_many((f"g{n % 500}", n) for n in range(1500))
        test.idle()
    assert claims.largest == 10


async def refill(queue, published, seen):
    """Keep a backlog. On a busy machine, the first large claim may come late."""
    if len(published) - len(seen) < 2000:
        more = range(len(published), len(published) + 4000)
        # In one request, so that the groups have their turns in this order.
        published += await queue.publish_many([(f"g/{n}", [n]) for n in more], atomic=True)


def unhandled(place, seen, condition):
    """Return the group and turn of each message that was claimed, has reached no handler, and meets the condition."""
    tables = f"{place.table('queued')} m JOIN {place.table('groups')} g USING(group_id)"
    rows = place.sql(f"SELECT group_id, g.turn FROM {tables} WHERE g.last_claimed_at>0 AND {condition}")
    return {(group, turn) for group, turn in rows if int(group[2:]) not in seen}


def are_back(place, seen, fence, how):
    if how != "blocked loop":
        return len(place.held()) == 10
    # A blocked loop cannot save outcomes or read replies. A claim on its way may take the same messages again.
    return len(unhandled(place, seen, f"m.token NOTNULL AND g.turn={fence}")) < 10


@pytest.mark.steady_clock
@pytest.mark.parametrize("how", ["await", "thread", "blocked loop"])
def test_held_messages_go_back_when_handlers_turn_slow(place, how):
    """They have used no attempt, and they are next in line."""
    worker, claims, seen, published, slow_fences = place.worker(), Claims(), set(), [], []
    is_slow, may_end = threading.Event(), threading.Event()

    def must_wait(event, ctx):
        """The first slow message is the first one of a large claim."""
        if claims.sizes and ctx.fence not in claims.sizes and claims.sizes[max(claims.sizes)] > 60:
            slow_fences.append(ctx.fence)
            is_slow.set()
        claims.note(ctx)
        seen.add(event[0])
        return is_slow.is_set()

    def plain(event, ctx):
        assert not must_wait(event, ctx) or may_end.wait(SECONDS)

    async def blocks(event, ctx):
        plain(event, ctx)

    async def waits(event, ctx):
        if must_wait(event, ctx):
            await until(may_end.is_set, "the end of the test")

    worker.subscriber(**CAP)({"await": waits, "thread": plain, "blocked loop": blocks}[how])

    async def has_turned_slow(queue):
        await refill(queue, published, seen)
        return is_slow.is_set()

    async def scenario():
        async with place.connect() as queue:
            await refill(queue, published, seen)
        running = asyncio.create_task(asyncio.to_thread(worker.run))
        try:
            async with place.connect() as queue:
                await until(lambda: has_turned_slow(queue), "the first slow call")
                await until(lambda: are_back(place, seen, slow_fences[0], how), "the held messages to go back")
                returned = unhandled(place, seen, "m.token ISNULL")
                leases = await queue.claim_many(limit=min(len(returned) + 15, 1000))
                assert {lease.attempts for lease in leases} == {1} and not unhandled(place, seen, "attempts>1")
                assert returned.isdisjoint(unhandled(place, seen, "m.token ISNULL"))
        finally:
            worker.stop()
            may_end.set()
            counts = await running
        assert (counts.claimed, counts.lost, counts.given_back) == (len(seen), 0, 0)

    run(scenario())


@pytest.mark.parametrize("colour", ["async", "plain"])
def test_no_held_message_starts_after_a_handler_has_stopped_the_worker(embedded_place, colour):
    worker, seen = embedded_place.worker(), []

    def plain(event):
        seen.append(event)
        if event[0] == 2000:
            worker.stop()
            seen.append("stop")

    async def handle(event):
        plain(event)

    worker.subscriber()(plain if colour == "plain" else handle)
    run(fill(embedded_place, 4000, 4000))
    assert worker.run().acked == len(seen) - 1
    assert len(seen) - seen.index("stop") <= 10 and embedded_place.held() == []


@pytest.mark.virtual_time
def test_a_second_worker_gets_its_share_of_a_few_groups(place):
    """One worker has room for all groups, and could claim each again with its ack."""
    workers, handled = [place.worker(), place.worker()], Counter()
    for n, worker in enumerate(workers):

        async def handle(event, n=n):
            await asyncio.sleep(0.002)
            handled[n] += 1

        worker.subscriber()(handle)

    async def scenario():
        await fill(place, 8000, 80)
        async with serving(workers[0]):
            await until(lambda: handled[0] > 500, "the first worker to be fast")
            async with serving(workers[1]):
                await until(lambda: handled[1], "the second worker to get a message")
                handled.clear()
                await until(lambda: handled.total() > 2000, "both to work")

    run(scenario())
    assert min(handled[0], handled[1]) > handled.total() / 4, handled
