"""The source of a `publish_many` may be slow or endless, and the program may be interrupted."""

import asyncio
import gc
import itertools
import pickle
import re
import signal
import sqlite3
import threading
import time
import tracemalloc
from array import array
from contextlib import closing

import pytest

import rqfast
from tests.producers.site import TIMEOUT
from tests.support.cluster import wait_until


def counts_of(error):
    """Return the stored and the unknown rows that the note of an interrupt names."""
    [note] = error.__notes__
    numbers = [int(word) for word in re.findall(r"\d+", note)]
    return numbers[0], sum(numbers[1:])


@pytest.mark.parametrize("resume", [None, "a"])
def test_rows_are_sent_while_the_source_waits(site, resume):
    def rows():
        for burst in (1, 2, 3):
            yield from (("g", n) for n in range(20))
            wait_until("the rows", lambda burst=burst: site.count() == 20 * burst)
            threads.add(threading.current_thread())

    threads = set()
    with rqfast.connect(site.url, **site.options()) as queue:
        assert len(queue.publish_many(rows(), resume=resume)) == 60
    assert threads == {threading.current_thread()}


@pytest.mark.parametrize("resume", [None, "a"])
def test_rows_are_sent_while_an_async_source_waits(site, resume):
    async def rows():
        for burst in (1, 2, 3):
            for n in range(20):
                yield "g", n
            await asyncio.to_thread(wait_until, "the rows", lambda burst=burst: site.count() == 20 * burst)

    async def script():
        async with rqfast.connect_async(site.url, **site.options()) as queue:
            return await queue.publish_many(rows(), resume=resume)

    assert len(asyncio.run(script())) == 60


@pytest.mark.steady_clock
@pytest.mark.slow
def test_a_slow_source_uses_up_no_timeout(site, connect):
    def rows():
        for n in range(3):
            time.sleep(1.2)
            seen.append(site.count())
            yield "g", n

    seen = []
    assert len(connect(timeout=1).publish_many(rows())) == 3
    assert seen[-1] > 0


@pytest.mark.steady_clock
@pytest.mark.slow
def test_a_quiet_source_outlasts_an_outage(site):
    def rows():
        with site.outage():
            yield "g", 0
            time.sleep(4 * TIMEOUT)
            yield "g", 1
        wait_until("the rows", lambda: site.count() == 2)

    with rqfast.connect(site.url, **site.options(timeout=TIMEOUT)) as queue:
        assert len(queue.publish_many(rows())) == 2


def test_a_cursor_is_read_in_its_own_thread(site, tmp_path):
    with closing(sqlite3.connect(":memory:")) as database, rqfast.connect(site.url, **site.options()) as queue:
        query = "WITH c(n) AS (SELECT 0 UNION ALL SELECT n+1 FROM c LIMIT 6000) SELECT 'g',n FROM c"
        queue.publish_many(database.execute(query))
    assert site.events("g") == list(range(6000))


@pytest.mark.parametrize("kind", [KeyboardInterrupt, SystemExit])
def test_an_interrupt_keeps_its_type_and_says_what_is_stored(site, kind):
    def rows():
        yield from ((f"g{n % 3}", n) for n in range(250))
        raise kind

    with rqfast.connect(site.url, **site.options()) as queue, pytest.raises(kind) as caught:
        queue.publish_many(rows())
    stored, unknown = counts_of(caught.value)
    assert stored <= site.count() <= stored + unknown == 250


@pytest.mark.slow
def test_an_interrupt_in_an_outage_ends_the_call(site):
    def rows():
        yield "g", 0
        wait_until("the first row", site.count)
        site.stack.enter_context(outage)
        yield from (("g", n) for n in range(1, 30))
        raise KeyboardInterrupt

    outage = site.outage()
    with rqfast.connect(site.url, **site.options(max_batch=10)) as queue:
        with pytest.raises(KeyboardInterrupt) as caught:
            queue.publish_many(rows())
        outage.__exit__(None, None, None)
        queue.publish("g", "after")
    stored, unknown = counts_of(caught.value)
    *events, last = site.events("g")
    assert last == "after" and events == list(range(len(events)))
    assert stored <= len(events) <= stored + unknown <= 11


@pytest.mark.parametrize("how", ["the call", "its task", "at once", "timeout"])
def test_a_cancellation_says_what_is_stored(site, how):
    async def rows():
        for n in range(20):
            yield "g", n
        yielded.set()
        await asyncio.Event().wait()

    async def script():
        async with rqfast.connect_async(site.url, **site.options()) as queue:
            call = queue.publish_many(rows())
            waited = asyncio.create_task(call) if how == "its task" else call
            if how != "at once":
                await yielded.wait()
            if how == "timeout":
                with pytest.raises(TimeoutError) as caught:
                    async with asyncio.timeout(0):
                        await call
                return caught.value.__cause__
            waited.cancel()
            with pytest.raises(asyncio.CancelledError) as caught:
                await waited
            assert call.cancelled()
            return caught.value

    yielded = asyncio.Event()
    stored, unknown = counts_of(asyncio.run(script()))
    assert stored <= site.count() <= stored + unknown == 20


def test_an_endless_source_stops_at_a_failure(site, connect):
    site.refuse_poison()
    with pytest.raises(rqfast.PublishIncomplete, match="poisoned"):
        connect(max_batch=10, max_in_flight=30).publish_many(("g", "poison") for _ in itertools.count())
    assert site.count() == 0


def test_closing_stops_it_and_stores_what_was_taken(site):
    def rows():
        yield from (("g", n) for n in range(5))
        queue.close()
        yield "g", 5

    queue = rqfast.connect(site.url, **site.options())
    with pytest.raises(rqfast.PublishIncomplete) as caught:
        queue.publish_many(rows())
    assert isinstance(caught.value.__cause__, rqfast.Closed)
    assert (caught.value.index, caught.value.unknown, site.events("g")) == (5, 0, list(range(5)))


def test_a_blocking_queue_refuses_an_async_source():
    async def rows():
        yield "g", 1

    with rqfast.connect(":memory:") as queue, pytest.raises(TypeError, match="connect_async"):
        queue.publish_many(rows())


@pytest.mark.slow
@pytest.mark.skipif(not hasattr(signal, "pthread_kill"), reason="sends a signal")
def test_ctrl_c_ends_a_call_that_waits_for_a_lock(tmp_path):
    """SQLite's own wait cannot be interrupted, and here it would outlast the test."""
    ctrl_c = threading.Timer(0.5, signal.pthread_kill, [threading.main_thread().ident, signal.SIGINT])
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    with (
        rqfast.connect(tmp_path / "q.db", busy_timeout=600) as queue,
        closing(sqlite3.connect(tmp_path / "q.db")) as lock,
    ):
        lock.execute("BEGIN IMMEDIATE")
        ctrl_c.start()
        with pytest.raises(KeyboardInterrupt) as caught:
            queue.publish_many([("g", 1)])
    signal.signal(signal.SIGINT, before)
    assert counts_of(caught.value)[0] == 0


@pytest.mark.not_on("hub on file", "dev server", "one node", reason="the core does the same on each")
def test_a_message_keeps_nothing_of_one_whose_memory_it_uses(site):
    queue = site.observer
    queue.publish_many([rqfast.Message("first", n, priority=3, rank=7, delay=60, key="k") for n in range(12_000)])
    queue.publish_many([("second", n) for n in range(12_000)])
    found = queue.peek("second", 10_000)
    assert [message.event for message in found] == list(range(10_000))
    assert {(message.rank, message.key) for message in found} == {(0, None)}
    assert queue.claim().group_id == "second"


@pytest.mark.parametrize(("rows", "resume", "error"), [(7, None, TypeError), ([], "", rqfast.InvalidMessage)])
def test_a_refused_call_leaves_nothing_behind(tmp_path, rows, resume, error):
    def objects_after(calls):
        for _ in range(calls):
            with pytest.raises(error):
                queue.publish_many(rows, resume=resume)
        gc.collect()
        return len(gc.get_objects())

    with rqfast.connect(tmp_path / "queue.db") as queue:
        before = objects_after(10)
        assert objects_after(2000) < before + 2000


def test_the_ids_of_stored_rows_take_no_memory(tmp_path):
    def note(stored):
        gc.collect()
        marks.append((stored, tracemalloc.get_traced_memory()[0]))

    marks, rows = [], [("meter", n) for n in range(100_000)]
    with rqfast.connect(tmp_path / "queue.db", max_batch=1000) as queue:
        tracemalloc.start()
        try:
            seqs = queue.publish_many(rows, progress=note)
        finally:
            tracemalloc.stop()
    assert list(seqs) == list(range(1, 100_001))
    # The first rows fill the caches.
    (early, before), (late, after) = marks[len(marks) // 4], marks[-2]
    assert late - early > 50_000
    assert after - before < 4 * (late - early)


def test_an_error_has_its_ids_as_a_plain_attribute(tmp_path):
    with rqfast.connect(tmp_path / "queue.db") as queue, pytest.raises(rqfast.PublishIncomplete) as caught:
        queue.publish_many([("g", 1), ("g", 2), ("g", b"{")])
    assert vars(caught.value) == {"seqs": array("q", [1, 2]), "index": 2, "unknown": 0}


@pytest.mark.slow
def test_an_error_lists_millions_of_ids_only_on_request(tmp_path):
    count = 5_000_001
    rows = itertools.chain(itertools.repeat(("g", 1), count), [("g", b"{")])
    with (
        rqfast.connect(tmp_path / "queue.db", synchronous="OFF") as queue,
        pytest.raises(rqfast.PublishIncomplete) as caught,
    ):
        queue.publish_many(rows)
    error = caught.value
    assert error.index == count and "seqs" not in vars(error)
    assert pickle.loads(pickle.dumps(error)).seqs == error.seqs == array("q", range(1, count + 1))
