"""A worker needs neither the main thread, nor the loop's default executor, nor as many threads as it has slots."""

import asyncio
import json
import logging
import threading
from concurrent.futures import Future, ThreadPoolExecutor

import pytest

import rqfast
from tests.subscriptions.workers import fill
from tests.support.place import SECONDS, run, serving, until
from tests.support.programs import run_program


class Full(ThreadPoolExecutor):
    """An executor whose threads never become free."""

    def submit(self, *_):
        return Future()


def test_nothing_waits_for_the_default_executor(place):
    place.url = place.url.replace("127.0.0.1", "localhost")
    worker, handled = place.worker(visibility=1), []

    @worker.subscriber()
    async def handle(event, ctx: rqfast.Context):
        await ctx.step("plain", int)
        await until(lambda: worker.counts.extended, "an extension")
        handled.append((await worker.transport.stats()).messages)

    async def scenario():
        asyncio.get_running_loop().set_default_executor(Full())
        await fill(place, 1, 1)
        async with serving(worker):
            await until(lambda: worker.counts.acked, "the message")
            assert await worker.transport.find(seq=1) is not None

    run(scenario(), 3 * SECONDS)
    assert handled[-1] == 1


IN_A_THREAD = """
import asyncio, json, sys, threading, rqfast

def work():
    worker = rqfast.Worker(sys.argv[1], **json.loads(sys.argv[2]))

    @worker.subscriber(group="g0", max_attempts=1, dead_letter=True)
    def plain(event):
        threading.main_thread().join()

    @worker.subscriber(group="g1", max_attempts=1, dead_letter=True)
    async def in_executor(event):
        while threading.main_thread().is_alive():
            await asyncio.sleep(0.01)
        assert await asyncio.to_thread(abs, -event) == event
        assert await asyncio.get_running_loop().run_in_executor(executor=None, func=int) == 0
        assert await asyncio.get_running_loop().getaddrinfo("127.0.0.1", 0)

    worker.on_startup(lambda db: started.set())
    print(worker.run(burst=True).acked)

started = threading.Event()
if sys.argv[3] == "before":
    threading.Thread(target=work).start()
    started.wait()
else:
    threading.Thread(target=lambda: (threading.main_thread().join(), work())).start()
"""


@pytest.mark.slow
@pytest.mark.parametrize("start", ["before", "after"])
def test_a_worker_in_a_thread_outlives_the_main_thread(place, tmp_path, start):
    run(fill(place, 6, 2))
    assert run_program(tmp_path, IN_A_THREAD, place.url, json.dumps(place.options), start) == (["6"], [])


class Limit:
    """The limit of a container on threads. It counts those that start once it is set."""

    def __init__(self, monkeypatch):
        self.left = None
        start = threading.Thread.start

        def start_within_limit(thread):
            if self.left is not None and thread.name.startswith("rqfast"):
                if not self.left:
                    raise RuntimeError("can't start new thread")
                self.left -= thread.name.startswith("rqfast-worker")
            start(thread)

        monkeypatch.setattr(threading.Thread, "start", start_within_limit)


@pytest.fixture
def limit(monkeypatch):
    return Limit(monkeypatch)


def warnings(caplog):
    return [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]


CAP = {"max_attempts": 2, "dead_letter": True}


@pytest.mark.parametrize(
    "options", [{}, {"timeout": 600}, {"prefetch": 50}, {"run": 3}, {"batch": 4}, {"batch": 4, "run": 2}], ids=str
)
def test_a_worker_continues_with_the_threads_that_it_has(place, limit, caplog, options):
    worker, seen, go = place.worker(concurrency=40), [], threading.Event()

    def handle(events, contexts):
        go.wait(SECONDS)
        seen.extend((one.group, one.id, one.attempt) for one in (contexts if "batch" in options else [contexts]))

    handle.__annotations__["events"] = list[int] if "batch" in options else int
    worker.subscriber(**CAP, **options)(handle)

    async def scenario():
        async with serving(worker):
            limit.left = 3
            await worker.transport.publish_many((f"g{n % 40}", n) for n in range(200))
            await until(lambda: warnings(caplog), "the warning")
            go.set()
            await until(lambda: worker.counts.acked == 200, "all messages")

    run(scenario())
    assert len(seen) == 200 and {attempt for *_, attempt in seen} == {1}
    assert sorted(seen, key=lambda one: one[0]) == sorted(seen), "a group is out of order"
    [warning] = warnings(caplog)
    assert "continues with 3 threads" in warning


def test_messages_without_a_thread_are_left_to_other_workers_until_there_are_more(place, limit):
    worker, started, go = place.worker(concurrency=20), [], threading.Event()

    @worker.subscriber(**CAP)
    def handle(event, ctx: rqfast.Context):
        started.append(ctx.attempt)
        go.wait(SECONDS)

    async def scenario():
        async with serving(worker):
            limit.left = 2
            await worker.transport.publish_many((f"g{n}", n) for n in range(20))
            await until(lambda: len(started) == 2 and len(place.held()) == 3, "one message that waits for a thread")
            limit.left = None
            await until(lambda: len(started) == 20, "a thread for each slot")
            go.set()

    run(scenario())
    assert started == [1] * 20


def test_subscriptions_take_turns_with_one_thread(place, limit):
    worker, mailed = place.worker(), threading.Event()

    @worker.subscriber(prefix="busy-", prefetch=50, **CAP)
    def busy(event, ctx: rqfast.Context):
        worker.publish(ctx.group, event)

    @worker.subscriber(group="mail", **CAP)
    def mail(event):
        mailed.set()

    async def scenario():
        async with serving(worker):
            limit.left = 1
            await worker.transport.publish_many((f"busy-{n}", n) for n in range(100))
            await until(lambda: worker.counts.acked > 100, "a backlog that never ends")
            await worker.transport.publish("mail", 1)
            await until(mailed.is_set, "the mail")

    run(scenario())


def test_the_wait_of_a_step_for_a_thread_is_no_timeout(place, limit, caplog):
    worker = place.worker()

    @worker.subscriber(timeout=5, **CAP)
    async def handle(event, ctx: rqfast.Context):
        await ctx.step("plain", int)

    async def scenario():
        async with serving(worker):
            limit.left = 0
            await worker.transport.publish("g", 1)
            await until(lambda: warnings(caplog), "the warning")
            await asyncio.sleep(6)
            limit.left = 1
            await until(lambda: worker.counts.acked or worker.counts.failed, "the outcome")
            assert worker.counts.acked == 1

    run(scenario())


def test_a_worker_without_any_thread_stops_and_uses_no_attempt(place, limit, monkeypatch):
    monkeypatch.setattr("rqfast.worker.call.threads.MAX_WAIT_FOR_FIRST", 0.0)
    worker = place.worker()
    worker.subscriber(name="never", **CAP)(lambda event: None)

    async def scenario():
        serve = asyncio.create_task(worker.serve())
        await worker.started()
        limit.left = 0
        await worker.transport.publish_many((f"g{n}", n) for n in range(5))
        with pytest.raises(rqfast.RqfastError, match=r"plain handlers have no thread.*raise the limit"):
            await serve
        limit.left = None
        async with place.connect() as queue:
            assert [lease.attempts for lease in await queue.claim_many(limit=9)] == [1] * 5

    run(scenario())


def test_a_queue_connects_and_reads_without_spare_threads(place, limit):
    async def scenario():
        place.url = place.url.replace("127.0.0.1", "localhost")
        limit.left = 0 if place.url.startswith("http") else None
        async with place.connect() as queue:
            limit.left = 0
            await queue.publish("g", 1)
            assert (await queue.stats()).messages == len(await queue.peek("g")) == 1

    run(scenario())
