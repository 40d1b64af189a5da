"""`rqfast.testing` from the view of a handler's author."""

from __future__ import annotations

import asyncio
import sys
import threading
import time
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path
from typing import Annotated, Any

import pytest

from rqfast import (
    Ack,
    Attempt,
    ConfigError,
    Context,
    Dead,
    Exponential,
    Group,
    Id,
    Inbox,
    LockedUntil,
    Payload,
    Retry,
    RetryAfter,
    RetryAt,
    RqfastError,
    Worker,
)
from rqfast.testing import BlockingTest, Clock, Handled, TestWorker
from rqfast.transport.user_sql import Database
from tests.support.ports import NOWHERE
from tests.support.script import run_python

pytest_plugins = ["rqfast.testing.plugin"]


def service(outcomes: dict[Any, Any] | None = None, **options: Any) -> Worker:
    """Return a worker whose handler returns `outcomes[payload]` at the first attempt, otherwise Ack."""
    worker = Worker(NOWHERE, name="crm-sync")

    @worker.subscriber(prefix="crm", name="sync", **options)
    async def sync(change: Any, ctx: Context) -> Any:
        outcome = (outcomes or {}).get(str(change))
        if isinstance(outcome, Exception) and ctx.attempt == 1:
            raise outcome
        return outcome if ctx.attempt == 1 else None

    return worker


# -- what handlers got ------------------------------------------------------------------------------------


def test_a_plain_test(test_worker: Any) -> None:
    worker = service()
    test = test_worker(worker)
    assert test.publish("crm", {"customer": 7}, headers={"by": "us"}) == 1
    test.assert_handled("sync", {"customer": 7}, attempts=[1], outcomes=[Ack()], count=1)
    assert test.handled == [Handled("sync", {"customer": 7}, "crm", 1, 1, Ack())]
    assert [(one.outcome, one.headers) for one in test.settled] == [("Ack", {"by": "us"})]
    assert test.counts.acked == 1
    assert test.transport.stats().messages == 0


def test_a_waiting_message_gets_a_new_payload(test_worker: Any) -> None:
    worker = Worker(NOWHERE)
    seen: list[tuple[int, int]] = []

    @worker.subscriber(max_attempts=1, dead_letter=True)
    async def handle(change: int, ctx: Context) -> Any:
        seen.append((change, ctx.attempt))
        return Retry(60, count=False) if len(seen) < 3 else None

    test = test_worker(worker)
    seq = test.publish("crm", 1, key="k")
    assert test.publish("crm", 2, key="k", if_waiting="replace") == seq
    test.advance(timedelta(minutes=3))
    assert seen == [(1, 1), (2, 1), (2, 1)]


def test_an_async_test() -> None:
    async def scenario() -> None:
        async with TestWorker(service(), timeout=60) as test:
            assert await test.publish("crm", {"customer": 7}) == 1
            test.assert_handled("sync", {"customer": 7})
            assert (await test.transport.stats()).messages == 0

    asyncio.run(scenario())


def test_plain_handlers_and_batches_and_handlers_that_change_what_they_get() -> None:
    worker = Worker(NOWHERE)
    threads: list[int] = []

    @worker.subscriber(group="plain")
    def plain(change: dict[str, int], ctx: Context) -> Any:
        threads.append(threading.get_ident())
        change.clear()

    @worker.subscriber(prefix="many/", batch=8)
    async def many(changes: list[int]) -> list[Any]:
        return [Ack() if change else Dead("zero") for change in changes]

    with TestWorker(worker, timeout=60) as test:
        test.publish("plain", {"a": 1})
        test.assert_handled("plain", {"a": 1})
        assert threads != [threading.get_ident()]
        for number in range(4):
            test.publish(f"many/{number}", number)
        test.assert_handled("many", 0, 1, 2, 3, outcomes=[Dead("zero"), Ack(), Ack(), Ack()])


def test_deliveries_stand_in_the_order_in_which_they_began() -> None:
    async def scenario() -> None:
        worker = Worker(NOWHERE)
        go, at_work = asyncio.Event(), asyncio.Event()

        @worker.subscriber()
        async def sync(what: str) -> None:
            if what == "slow":
                at_work.set()
                await go.wait()

        async with TestWorker(worker, timeout=60) as test:
            slow = asyncio.ensure_future(test.publish("a", "slow"))
            await at_work.wait()
            assert test.handled[0].outcome is None
            await test.publish("b", "quick")
            go.set()
            await slow
            test.assert_handled("sync", "slow", "quick", outcomes=[Ack(), Ack()])

    asyncio.run(scenario())


def test_what_a_handler_sends_on() -> None:
    worker = Worker(NOWHERE)

    @worker.subscriber(group="orders")
    async def order(number: int) -> Ack:
        return Ack(publish=[("invoices", number), ("elsewhere", number)])

    @worker.subscriber(group="invoices")
    async def invoice(number: int) -> None:
        await worker.publish("mails", number)

    @worker.subscriber(group="mails")
    def mail(number: int) -> None: ...

    with TestWorker(worker, timeout=60) as test:
        test.publish("orders", 1)
        test.idle()
        test.assert_handled(None, 1, 1, 1)
        assert [one.subscription for one in test.handled] == ["order", "invoice", "mail"]
        # No subscription here serves this group, so the test does not wait for it.
        assert [message.event for message in test.transport.peek("elsewhere")] == [1]


# -- time -------------------------------------------------------------------------------------------------


def test_a_parked_message_holds_its_group_until_the_clock_is_moved() -> None:
    with TestWorker(service({"first": Retry(delay=60)}), timeout=60) as test:
        test.publish("crm", "first")
        test.publish("crm", "second")
        test.publish("crm/other", "third")
        test.assert_handled("sync", "first", "third")
        test.advance(59)
        test.assert_handled("sync", "first", "third")
        test.advance(1)
        test.assert_handled("sync", "first", "third", "first", "second", attempts=[1, 1, 2, 1])


def test_a_deferred_message_comes_behind_the_others() -> None:
    with TestWorker(service({"first": RetryAfter(60)}), timeout=60) as test:
        test.publish("crm", "first")
        test.publish("crm", "second")
        test.assert_handled("sync", "first", "second")
        test.advance(timedelta(minutes=1))
        test.assert_handled("sync", "first", "second", "first", attempts=[1, 1, 2])


@pytest.mark.parametrize("outcome", [Retry(), RetryAfter(0)])
def test_what_goes_again_at_once_is_waited_for(outcome: Any) -> None:
    with TestWorker(service({"first": outcome}), timeout=60) as test:
        test.publish("crm", "first")
        test.assert_handled("sync", "first", "first", outcomes=[outcome, Ack()])


def test_a_delayed_message() -> None:
    with TestWorker(service(), timeout=60) as test:
        test.publish("crm", "later", delay=30)
        test.assert_handled(count=0)
        test.advance(29.9)
        test.assert_handled(count=0)
        test.advance(0.1)
        test.assert_handled("sync", "later")


def test_the_clock_stops_at_each_retry_on_the_way() -> None:
    worker = Worker(NOWHERE)
    seen: list[float] = []

    @worker.subscriber(group="crm", max_attempts=5, dead_letter=True, backoff=Exponential(first=10, factor=2, jitter=0))
    async def sync(change: int) -> None:
        seen.append(clock.now - start)
        raise ValueError("not yet")

    clock = Clock(1_000_000_000)
    start = clock.now
    with TestWorker(worker, clock=clock, timeout=60) as test:
        test.publish("crm", 1)
        test.advance(1000)
        assert [round(moment) for moment in seen] == [0, 10, 30, 70, 150]
        assert round(clock.now - start) == 1000
        (dead,) = test.transport.dead_letters()
        assert (dead.reason, dead.error) == ("failed after 5 attempts", "ValueError: not yet")


def test_the_lease_of_a_worker_that_crashed() -> None:
    worker = service()

    async def scenario() -> None:
        async with TestWorker(worker, timeout=60) as test:
            await worker.pause("sync")
            await test.publish("crm", "lost")  # its subscription is paused, so the test does not wait for it
            lease = await test.transport.claim("a worker that crashed", 30)
            assert lease is not None
            await worker.resume("sync")
            await test.publish("crm", "behind")
            await test.advance(29)
            test.assert_handled(count=0)
            await test.advance(1)
            test.assert_handled("sync", "lost", "behind", attempts=[2, 1])

    asyncio.run(scenario())


def test_a_handler_at_work_keeps_its_lease_while_the_clock_moves() -> None:
    async def scenario() -> None:
        worker = Worker(NOWHERE, visibility=30)
        go, at_work = asyncio.Event(), asyncio.Event()

        @worker.subscriber(group="crm")
        async def sync(change: int, ctx: Context) -> None:
            at_work.set()
            await go.wait()
            assert not ctx.lease_lost and ctx.remaining() > 14

        async with TestWorker(worker, timeout=60) as test:
            working = asyncio.ensure_future(test.publish("crm", 1))
            await at_work.wait()
            await test.advance(300)
            assert test.counts.extended >= 19
            go.set()
            await working
            test.assert_handled("sync", 1, attempts=[1], outcomes=[Ack()])
            assert test.counts.lost == 0

    asyncio.run(scenario())


@pytest.mark.slow
def test_a_handler_whose_lease_is_lost_is_cancelled() -> None:
    async def scenario() -> None:
        worker = Worker(NOWHERE, visibility=30, concurrency=2)
        cancelled: list[bool] = []
        at_work = asyncio.Event()

        @worker.subscriber(group="crm")
        async def sync(change: int, ctx: Context) -> None:
            at_work.set()
            try:
                if ctx.attempt == 1:
                    await asyncio.Event().wait()
            except asyncio.CancelledError:
                cancelled.append(ctx.lease_lost)
                raise

        async with TestWorker(worker, timeout=60) as test:
            working = asyncio.ensure_future(test.publish("crm", 1))
            await at_work.wait()
            assert await test.transport.release("crm")
            await working
            await test.advance(30)
            assert cancelled == [True] and test.counts.lost == 1
            test.assert_handled("sync", 1, 1, attempts=[1, 2])

    asyncio.run(scenario())


# -- the worker -------------------------------------------------------------------------------------------


def test_hooks_run_and_handlers_write_into_the_database() -> None:
    worker = Worker(NOWHERE)
    stopped: list[list[list[Any]]] = []

    @worker.on_startup
    async def schema(db: Database) -> None:
        await db.execute("CREATE TABLE done(number INTEGER PRIMARY KEY)")

    @worker.on_shutdown
    async def count(db: Database) -> None:
        stopped.append(await db.query("SELECT count(*) FROM done"))

    @worker.subscriber(group="crm")
    async def sync(number: int) -> Ack:
        return Ack(with_statements=[["INSERT INTO done VALUES(?)", number]])

    for _ in range(2):  # each with its own database
        with TestWorker(worker, timeout=60) as test:
            test.publish("crm", 7)
            assert test.database.query("SELECT number FROM done") == [[7]]
    assert stopped == [[[1]], [[1]]]


def test_the_worker_is_not_changed_and_serves_many_tests() -> None:
    worker = service()
    before = (list(worker.subscriptions), worker.hooks, dict(worker.options))
    handler, signature = worker.subscriptions[0].handler, worker.subscriptions[0].signature
    for number in range(3):
        with TestWorker(worker, timeout=60) as test:
            test.publish("crm", number)
            test.assert_handled("sync", number)
            with pytest.raises(RqfastError, match="is already running"), TestWorker(worker):
                pass
            with pytest.raises(RqfastError, match="is already running"):
                worker.run()
    assert before == (worker.subscriptions, worker.hooks, worker.options)
    assert (worker.subscriptions[0].handler, worker.subscriptions[0].signature) == (handler, signature)
    with pytest.raises(RqfastError, match="needs a running worker"):
        asyncio.run(worker.publish("crm", 1))


def test_what_is_about_the_queue_is_that_of_the_worker() -> None:
    worker = Worker(NOWHERE, queue="orders", timeout=3, encode=lambda event: f'"{event}!"')
    seen: list[str] = []
    worker.subscriber()(seen.append)
    with TestWorker(worker, timeout=60) as test:
        test.publish("crm", "hello")
        assert seen == ["hello!"]
        assert test.transport.queues() == ["orders"]


# -- user tables ------------------------------------------------------------------------------------------

TABLE = """CREATE TABLE jobs(id INTEGER PRIMARY KEY, target TEXT, attempt INT, locked_until {time}, retry_at {time},
    payload BLOB, done_at REAL)"""


@dataclass
class Job:
    """A row."""

    id: Annotated[int, Id(generated=True)]
    target: Annotated[str, Group(fifo=True)]
    attempt: Annotated[int, Attempt(generated=True)]
    locked_until: Annotated[float | None, LockedUntil]
    retry_at: Annotated[float | None, RetryAt]
    payload: Annotated[bytes, Payload]


@dataclass
class JobWithText(Job):
    """A job whose times are stored as text."""

    locked_until: Annotated[datetime | None, LockedUntil]  # type: ignore[assignment]
    retry_at: Annotated[datetime | None, RetryAt]  # type: ignore[assignment]


@pytest.mark.filterwarnings("default")
@pytest.mark.parametrize("row", [Job, JobWithText])
def test_a_table(row: type) -> None:
    worker = Worker(NOWHERE)
    jobs = Inbox(row, table="jobs")
    outcomes = {"retrying": Retry(delay=60), "later": RetryAfter(90)}

    @worker.on_startup
    async def schema(db: Database) -> None:
        await db.execute(TABLE.format(time="TEXT" if row is JobWithText else "REAL"))

    @worker.subscriber(jobs)
    async def sync(what: str, ctx: Context) -> Any:
        return outcomes.get(what) if ctx.attempt == 1 else None

    with TestWorker(worker, timeout=60) as test:
        for what in ("retrying", "behind"):
            assert test.publish(jobs.group("crm"), what) is None
        test.publish(jobs.group("erp"), "later")
        test.publish(jobs.group("wms"), "delayed", delay=30)
        test.assert_handled("sync", "retrying", "later")
        test.advance(29)
        test.assert_handled("sync", "retrying", "later")
        test.advance(1)
        test.assert_handled("sync", "retrying", "later", "delayed")
        test.advance(60)
        test.assert_handled("sync", "retrying", "later", "delayed", "retrying", "behind", "later")
        assert [one.attempt for one in test.handled] == [1, 1, 1, 2, 1, 2]
        assert test.database.query("SELECT count(*) FROM jobs") == [[0]]
        assert test.transport.queues() == ["inbox"]  # no other tables exist
        with pytest.raises(ConfigError, match="serves group 'x' of table others"):
            test.publish(Inbox(row, table="others").group("x"), 1)


# -- errors -----------------------------------------------------------------------------------------------


@pytest.mark.steady_clock
def test_a_handler_that_never_ends() -> None:
    async def scenario() -> None:
        worker = Worker(NOWHERE, grace=0)

        @worker.subscriber(group="crm")
        async def sync(change: int) -> None:
            await asyncio.Event().wait()

        async with TestWorker(worker, timeout=0.2) as test:
            with pytest.raises(TimeoutError, match=r"waited 0\.2 s for message 1 of group 'crm' to be settled: 'sync'"):
                await test.publish("crm", 1)
            with pytest.raises(TimeoutError, match=r"for the worker to be idle: in work: .*group='crm' id=1"):
                await test.idle()

    asyncio.run(scenario())


def test_a_handler_that_always_fails_and_has_no_cap() -> None:
    worker = Worker(NOWHERE)

    @worker.subscriber(group="crm", backoff=0)
    async def sync(change: int) -> None:
        raise ValueError("never")

    said = r"message 1 was delivered 1\d\d times .*ValueError\('never'\).*max_attempts="
    with TestWorker(worker, timeout=60) as test, pytest.raises(AssertionError, match=said):
        test.publish("crm", 1)


def test_a_group_that_nobody_serves() -> None:
    with (
        TestWorker(service(), timeout=60) as test,
        pytest.raises(ConfigError, match=r"serves group 'erp'.*'sync' on groups 'crm'"),
    ):
        test.publish("erp", 1)


def test_what_stops_the_start_is_raised() -> None:
    worker = service()

    @worker.on_startup
    def fail(db: Database) -> None:
        raise KeyError("no such setting")

    for _ in range(2):
        with pytest.raises(KeyError, match="no such setting"), TestWorker(worker):
            pass


@pytest.mark.steady_clock
def test_a_start_that_hangs() -> None:
    worker = service()

    @worker.on_startup
    async def hang(db: Database) -> None:
        await asyncio.Event().wait()

    with pytest.raises(TimeoutError, match="for worker 'crm-sync' to start"), TestWorker(worker, timeout=0.2):
        pass


def test_a_worker_that_is_stopped_meanwhile() -> None:
    worker = Worker(NOWHERE, grace=0)

    @worker.subscriber(group="crm")
    async def sync(change: int) -> None:
        worker.stop()
        await asyncio.Event().wait()

    said = r"stopped while the test waited for message 1 of group 'crm'"
    with TestWorker(worker, timeout=60) as test, pytest.raises(RqfastError, match=said):
        test.publish("crm", 1)


def test_the_failure_of_a_test_is_what_its_author_sees() -> None:
    with pytest.raises(AssertionError, match="mine"), TestWorker(service()):
        raise AssertionError("mine")


@pytest.mark.parametrize(
    ("arguments", "options", "said"),
    [
        (
            ("sync", "b", "a"),
            {},
            r"payloads of sync: expected \['b', 'a'\], got \['a', 'b'\].*\n  Handled\(.*payload='a'",
        ),
        (("sync", "a"), {}, "payloads of sync"),
        ((), {"attempts": [1]}, r"attempts of the worker: expected \[1\]"),
        ((), {"outcomes": [Ack(), Ack()]}, r"outcomes of the worker: expected \[Ack\(\), Ack\(\)\], got"),
        (("sync",), {"count": 3}, "number of messages of sync: expected 3, got 2"),
        (("sync",), {"count": 0}, "number of messages of sync: expected 0, got 2"),
        (("audit",), {}, "audit got no messages"),
    ],
)
def test_assert_handled_fails(arguments: Any, options: Any, said: str) -> None:
    worker = service({"b": Dead("b")})
    worker.subscriber(group="audit", name="audit")(lambda change: None)
    with TestWorker(worker, timeout=60) as test:
        test.publish("crm", "a")
        test.publish("crm", "b")
        with pytest.raises(AssertionError, match=said):
            test.assert_handled(*arguments, **options)
        with pytest.raises(ConfigError, match="there is no subscription 'snyc'; the worker has 'sync', 'audit'"):
            test.assert_handled("snyc")


def test_a_blocking_test_is_refused_in_a_running_loop() -> None:
    async def scenario() -> None:
        with TestWorker(service()):
            pass

    with pytest.raises(ConfigError, match="async with TestWorker"):
        asyncio.run(scenario())


def test_what_is_no_worker() -> None:
    with pytest.raises(ConfigError, match="got str"):
        TestWorker("queue.db")  # type: ignore[arg-type]


# -- the fixture ------------------------------------------------------------------------------------------

MODULE = f"""
from rqfast import Worker

pytest_plugins = ["rqfast.testing.plugin"]
worker = Worker("{NOWHERE}")


@worker.subscriber(group="crm")
def sync(change):
    pass


def test_one(test_worker):
    test = test_worker(worker)
    test.publish("crm", 1)
    test.assert_handled("sync", 1)


def test_two(test_worker):
    test = test_worker(worker, timeout=2)
    test.publish("crm", 2)
    test.assert_handled("sync", 2)
"""


@pytest.mark.slow
def test_the_fixture_in_a_project_of_its_own(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # Warnings are errors there, and those of other installed plugins would be too.
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    (tmp_path / "test_mine.py").write_text(MODULE, encoding="utf-8")
    ran = run_python(tmp_path, "-m", "pytest", "-q", "-p", "no:cacheprovider")
    assert ran.returncode == 0 and "2 passed" in ran.stdout, ran.stdout + ran.stderr


def test_the_fixture_ends_what_it_started(test_worker: Any) -> None:
    one, two = service(), service()
    tests: list[BlockingTest] = [test_worker(one), test_worker(two)]
    for test in tests:
        test.publish("crm", 1)
        test.assert_handled("sync", 1)
    tests[0].close()
    tests[0].close()
    with TestWorker(one, timeout=60) as again:
        again.assert_handled(count=0)


def test_plain_handlers_may_start_while_the_test_checks_the_deliveries():
    """The loop lets other threads run whenever it has begun to iterate."""
    worker = Worker("unused.db")
    worker.subscriber(name="book", run=200)(lambda number: time.sleep(0.001))

    def switch(frame, event, function):
        if event == "c_return" and function is iter:
            time.sleep(0.003)

    async def main():
        async with TestWorker(worker, timeout=60) as test:
            sys.setprofile(switch)
            await test.transport.publish_many((f"g{n % 10}", n) for n in range(200))
            await test.advance(1)
            test.assert_handled("book", count=200)

    before = sys.getprofile()
    try:
        asyncio.run(main())
    finally:
        sys.setprofile(before)
