"""The queue's own trouble is never the handler's failure, and does not end a worker."""

from __future__ import annotations

import asyncio
import sqlite3
from contextlib import AsyncExitStack, closing, contextmanager

import pytest

import rqfast
from rqfast import Context, Unavailable, Worker
from rqfast.devserver import DevServer
from tests.support.cluster import Cluster
from tests.support.command import COMMAND, call
from tests.support.place import run, serving, until
from tests.support.ports import closed_port

ONCE = {"max_attempts": 1, "dead_letter": True}


class Outage:
    """A server that is down for longer than the timeouts of its worker."""

    def __init__(self, folder, **options):
        self._path, self.server = folder / "dev.db", DevServer(folder / "dev.db", closed_port()).__enter__()
        self.worker = Worker(self.server.url, timeout=0.2, max_poll=0.05, **options)
        self.has_begun = False

    def begin(self):
        if not self.has_begun:
            self.has_begun = True
            self.server.close()

    async def _try_to_start(self, stack):
        """A worker does not start if a reply misses its short timeout, as on a busy machine."""
        try:
            return await stack.enter_async_context(serving(self.worker))
        except Unavailable:
            assert not self.has_begun
            return None

    async def play(self, messages, condition, seconds=1.0):
        async with rqfast.connect_async(self.server.url) as queue:
            await queue.publish_many(messages)
        async with AsyncExitStack() as stack:
            await until(lambda: self._try_to_start(stack), "the worker to start")
            await until(lambda: self.has_begun, "the outage")
            await asyncio.sleep(seconds)
            with DevServer(self._path, self.server.port):
                await until(condition, "the worker to continue")
                counts = self.worker.counts
                self.worker.stop()
                await until(lambda: not self.worker.counts.claimed, "the worker to end")
        return counts


@pytest.mark.steady_clock
@pytest.mark.slow
@pytest.mark.parametrize("timeout", [None, 0.6])
@pytest.mark.parametrize("call", ["step", "second step", "sleep", "extend", "publish", "publish in a group"])
def test_an_outage_is_no_failure_of_the_handler(tmp_path, call, timeout):
    outage, steps = Outage(tmp_path), []
    worker = outage.worker

    @worker.subscriber(group="a", timeout=timeout, **ONCE)
    async def handle(event, ctx: Context):
        if call == "second step":
            await ctx.step("first", int)
        outage.begin()
        if call == "publish in a group":
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(worker.transport.publish("b", 1))
        elif call == "publish":
            await worker.publish("b", 1)
        elif call in ("sleep", "extend"):
            await getattr(ctx, call)(0.01 if call == "sleep" else 30)
        await ctx.step("charge", steps.append, ctx.attempt)

    counts = run(outage.play([("a", 1)], lambda: worker.counts.handled))
    assert (counts.acked, counts.dead, steps) == (1, 0, [1])


def test_the_outage_of_another_database_is_a_failure(embedded_place):
    worker = embedded_place.worker()

    @worker.subscriber(**ONCE)
    async def handle(event):
        raise Unavailable("another cluster is down")

    worker.on_startup(lambda db: worker.publish("a", 1))
    assert worker.run(burst=True).dead == 1


@pytest.mark.steady_clock
@pytest.mark.slow
def test_held_messages_use_no_attempt_in_an_outage(tmp_path):
    outage, attempts = Outage(tmp_path), []

    @outage.worker.subscriber()
    async def handle(event, ctx: Context):
        attempts.append(ctx.attempt)
        if len(attempts) == 600:
            outage.begin()
        if 600 <= len(attempts) < 620:
            await asyncio.sleep(0.3)

    counts = run(outage.play([(f"g{n}", n) for n in range(1500)], lambda: outage.worker.counts.acked == 1500))
    assert attempts == [1] * 1500 and counts.lost == 0


@pytest.mark.steady_clock
@pytest.mark.slow
def test_a_worker_does_not_claim_its_own_message_after_an_outage(tmp_path):
    outage, may_end = Outage(tmp_path, visibility=1), asyncio.Event()
    worker = outage.worker

    @worker.subscriber(**ONCE)
    async def handle(event):
        if event == "long":
            outage.begin()
            await may_end.wait()

    def is_done():
        if worker.counts.extended:
            may_end.set()
        return worker.counts.handled

    counts = run(outage.play([("a", "long")], is_done, 2.0))
    assert (counts.acked, counts.dead, counts.lost) == (1, 0, 0)


@pytest.fixture(params=["file", pytest.param("server", marks=pytest.mark.cluster("one node"))])
def url(request, tmp_path):
    if request.param == "file":
        yield str(tmp_path / "queue.db")
        return
    with Cluster(1) as cluster:
        yield cluster.url


@pytest.mark.slow
@pytest.mark.parametrize("client", ["worker", "claims"])
def test_a_restore_removes_what_a_line_has_created(url, tmp_path, client):
    backup, handled = str(tmp_path / "backup.db"), []
    with rqfast.connect(url) as queue:
        queue.limit("a/", running=2)
        queue.publish_many((f"a/{n}", n, 1) for n in range(12))
    assert call("backup", backup, "--url", url).status == 0
    worker = Worker(url, max_poll=0.05)
    worker.subscriber(prefix="a", min_priority=1, name="handle")(handled.append)

    async def with_worker():
        async with serving(worker):
            await until(lambda: worker.counts.acked == 12, "all messages")
            process = await asyncio.create_subprocess_exec(*COMMAND, "restore", backup, "--yes", "--url", url)
            assert await process.wait() == 0
            await until(lambda: worker.counts.acked == 24, "the restored messages")

    if client == "worker":
        run(with_worker())
        return
    with rqfast.connect(url) as queue:
        for count in (7, 19):
            while len(handled) < count:
                leases = queue.claim_many(limit=5, prefix="a", min_priority=1, wait=10)
                handled += leases
                assert leases and not queue.ack_many(leases)
            assert call("restore", backup, "--yes", "--url", url).status == 0


@contextmanager
def without_groups(path):
    with closing(sqlite3.connect(path, isolation_level=None)) as db:
        db.execute("PRAGMA legacy_alter_table=ON")
        db.execute("ALTER TABLE rqfast_5_groups RENAME TO away")
        yield
        db.execute("ALTER TABLE away RENAME TO rqfast_5_groups")


def test_a_worker_outlasts_tables_that_are_missing_for_a_moment(tmp_path, caplog):
    worker = Worker(tmp_path / "queue.db", max_poll=0.05)
    worker.subscriber(**ONCE)(lambda event: None)

    async def scenario():
        async with serving(worker):
            with without_groups(tmp_path / "queue.db"):
                await until(lambda: "no such table" in caplog.text, "the warning")
            await worker.publish("a", 1)
            await until(lambda: worker.counts.acked, "the message")

    run(scenario())
