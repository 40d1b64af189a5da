"""Runs workers behind a link with a limited bandwidth, in virtual time."""

import asyncio
import random
import time
from contextlib import closing, contextmanager
from types import SimpleNamespace

import aiohttp
import pytest

import rqfast
from rqfast.dispatch.claims import notify
from tests.model.pipeline import Result, Scenario
from tests.support import machine, network
from tests.support.virtual_link import FAST, LinkNetwork

MBIT = 125_000
MAX_SECONDS = 600
JOBS = rqfast.Inbox.describe(
    "jobs", id="id", fifo_group="target", attempt="attempt", locked_until="locked_until", payload="payload"
)
TABLE = """
CREATE TABLE jobs(id INTEGER PRIMARY KEY, target TEXT NOT NULL, attempt INT, locked_until REAL, payload TEXT);
CREATE INDEX jobs_claim ON jobs(target, id);
CREATE INDEX jobs_lock ON jobs(target, locked_until) WHERE locked_until IS NOT NULL;
"""


class Loop(machine.Loop):
    """A loop that reaches the simulated nodes. A worker has a second one for its lease renewal."""

    sock_connect, create_connection = network.Loop.sock_connect, network.Loop.create_connection
    now = property(lambda self: self.machine.now)
    network = property(lambda self: self.process.network)
    _peers = property(lambda self: self.process.peers)

    def __init__(self, machine, process):
        super().__init__(machine, process)
        process.loops.append(self)

    def is_running(self):
        return self.process.is_alive


class Site(rqfast.Hooks):
    """The clients behind one link.

    Attributes:
        calls: the time of each call of a handler, and the numbers of its messages.
        attempts: the attempt numbers that handlers have seen.
    """

    def __init__(self, nodes):
        self.nodes, self.calls, self.attempts, self.published = nodes, [], set(), 0
        nodes.sql.executescript(TABLE)

    def claimed(self, event):
        self.attempts.add(event.attempt)

    @property
    def numbers(self):
        return sorted(number for _, numbers in self.calls for number in numbers)

    def run(self, scenario):
        loop = self.nodes.loop
        task = loop.create_task(scenario)
        while not task.done():
            assert loop.now < MAX_SECONDS, f"only {len(self.numbers)} of {self.published} messages were handled"
            loop.machine.step()
        return task.result()

    def connect(self):
        return rqfast.connect_async(self.nodes.url, hub=False)

    def set_rate(self, rate):
        self.nodes.up.rate = self.nodes.down.rate = rate

    async def publish(self, count, size, groups=None, inbox=False, delay=0):
        """Publish over a fast link. The names of the groups begin with each digit in turn."""
        numbers, rate = range(self.published, self.published + count), self.nodes.down.rate
        self.published += count
        rows = [(str(n % groups if groups else n)[::-1], f"{n:<{size}}") for n in numbers]
        if inbox:
            self.nodes.sql.executemany("INSERT INTO jobs(target, payload) VALUES(?, json_quote(?))", rows)
            return
        self.set_rate(FAST)
        async with self.connect() as queue:
            await queue.publish_many(rqfast.Message(*row, delay=delay) for row in rows)
        self.set_rate(rate)

    def worker(self, sources=({},), seconds=0.0, blocks=0.0, **options):
        """Return a worker whose handlers wait for `seconds`, and block the loop for `blocks` seconds."""
        worker = rqfast.Worker(self.nodes.url, hub=False, hooks=[self])

        async def many(events: list[str]) -> None:
            self.calls.append((time.monotonic(), list(map(int, events))))
            self.nodes.loop.machine.now += blocks
            await asyncio.sleep(seconds)

        async def one(event: str) -> None:
            await many([event])

        for n, source in enumerate(sources):
            subscribe = worker.subscriber(name=f"handler-{n}", **source, **options)
            subscribe(many if "batch" in options else one)
        return worker

    async def all_handled(self):
        while sum(len(numbers) for _, numbers in self.calls) < self.published:  # noqa: ASYNC110
            await asyncio.sleep(0.05)

    async def serve(self, *workers, until=None):
        """Run workers until all is handled. Return the seconds and the downloaded bytes, counted after `until`."""
        serving = asyncio.gather(*(worker.serve() for worker in workers))
        await workers[0].started()
        if until is not None:
            await until
        began, before = time.monotonic(), self.nodes.down.carried
        await self.all_handled()
        seconds = time.monotonic() - began
        for worker in workers:
            worker.stop()
        await serving
        return seconds, self.nodes.down.carried - before


@contextmanager
def open_site(rate=MBIT, round_trip=0.02):
    with pytest.MonkeyPatch.context() as patch:
        dice, process = random.Random(0), SimpleNamespace(is_alive=True, waiting_claims={}, peers={}, loops=[])
        loop = Loop(machine.Machine(dice, 0.0, replace=patch.setattr), process)
        patch.setattr(aiohttp.connector, "monotonic", time.monotonic)
        patch.setattr(notify, "_waiting", {})
        scenario = SimpleNamespace(**vars(Scenario(round_trip=round_trip)), url="leader", hidden=False)
        with closing(LinkNetwork(loop, scenario, dice, Result())) as process.network:
            site = Site(process.network)
            site.set_rate(rate)
            try:
                yield site
            finally:
                for task in asyncio.all_tasks(loop):
                    task.cancel()
                loop.machine.run_until(loop.now + 30)
                process.is_alive = False
                for one in process.loops:
                    one.close()
