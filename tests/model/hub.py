"""Simulates clients, hubs and a database on one event loop. Only the network and the clock are not real.

`World` compares what callers get with what the database applied.
"""

from __future__ import annotations

import asyncio
import contextlib
import random
import selectors
import sqlite3
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any
from unittest.mock import patch

import orjson

from rqfast import Lease, LeaseLost, OutcomeUnknown, Unavailable
from rqfast._core import Batch, Claim, Reply, ReplySummary
from rqfast.arguments.options import TransportOptions
from rqfast.backends.rqlite.backend import RqliteBackend
from rqfast.backends.rqlite.http import post
from rqfast.backends.rqlite.http.replies import HttpReply
from rqfast.hub.connection import ClientConnection
from rqfast.hub.server import Hub
from rqfast.sql import Statements, registry
from rqfast.transport.aio import AsyncTransport

FAULTS = "no leader", "lost", "late", "applied twice", "reply lost"
TABLES = "CREATE TABLE notes(event INT NOT NULL)", "CREATE TABLE shop(open INT)", "INSERT INTO shop VALUES(1)"
# The database refuses the first one while the shop is closed, and the second one always.
OWN_STATEMENTS = (
    "INSERT INTO notes SELECT iif(open,?,NULL) FROM shop",
    "INSERT INTO notes SELECT NULL WHERE ?>0",
    "INSERT INTO notes VALUES(?)",
)
MESSAGES = "SELECT seq,group_id,event,token FROM rqfast_5_queued ORDER BY seq"


class Clock(selectors.SelectSelector):
    """Skips the time until the next event instead of waiting."""

    now = 1000.0

    def select(self, timeout: float | None = None) -> list[Any]:
        assert timeout is not None, "all processes wait for one another"
        self.now += timeout
        return []


class Post(post.Post):
    """A request in the simulated network. Like a real one, it continues until it is closed."""

    def __init__(self, send, *request):
        super().__init__(*request[:3], None)
        self._send, self._task = lambda: send(*request), None

    async def reply(self, endpoint):
        if self._task is None:
            if self.on_written is not None:
                self.on_written(self)
            self.peer, self._task = "", asyncio.create_task(self._send())
        return await asyncio.shield(self._task)

    def close(self):
        if self._task is not None:
            self._task.cancel()


class Backend(RqliteBackend):
    """The connections of one process to the database. They delay, lose and repeat requests, and lose replies."""

    def __init__(self, world: World, hub: str | bool, timeout: float) -> None:
        # The nodes forward requests to the leader.
        nodes = ["http://127.0.0.11", "http://127.0.0.12"]
        super().__init__(TransportOptions(hub=hub), nodes, False, None, None, timeout, timeout)
        self.world = world
        self._client.new_post = lambda *request: Post(self._post, *request)
        self._client.endpoint = lambda _: None
        # When this process finds a leader again.
        self._leader_at = 0.0
        # Cleared while the process hangs. A dead process hangs forever.
        self.is_running = asyncio.Event()
        self.is_running.set()

    async def open(self) -> None:
        """Connect to the hub. The tables exist."""
        self._clock.saw(self.world.clock.now)
        await self.hub.open(self.database_id)

    def resolve(self, batch: Batch, reply: Reply) -> ReplySummary:
        """Check that no claim gets more leases than it wants. The client would return them."""
        wanted = sum(call.limit for call in batch.calls() if isinstance(call, Claim))
        assert sum(map(len, reply.claimed)) <= wanted, "a claim got leases of other claims"
        return super().resolve(batch, reply)

    async def _post(self, node: str, path: str, body: bytes, timeout: object = None) -> HttpReply:
        """Send a request to the database. It may arrive long after the sender has stopped waiting."""
        await self.is_running.wait()
        world, loop = self.world, asyncio.get_running_loop()
        fault = world.pick("", world.trouble, *world.faults)
        if fault == "no leader":
            self._leader_at = loop.time() + 0.5
        if loop.time() < self._leader_at:
            return HttpReply(200, "", b'{"error":"leader not found"}', node, True)
        answer = loop.create_future()

        def answer_with(reply: bytes) -> None:
            loop.call_later(world.delay(), lambda: answer.done() or answer.set_result(reply))

        def arrive() -> None:
            reply = world.apply(body)
            if fault in ("", "late"):
                answer_with(reply)

        late = world.rnd.uniform(*world.lateness)
        for more in {"lost": (), "late": (late,), "applied twice": (0, late)}.get(fault, (0,)):
            loop.call_later(world.delay() + more, arrive)
        if fault not in ("", "late"):
            answer_with(b"the connection broke")
        reply = await answer
        await self.is_running.wait()
        return HttpReply(200, "", reply, node, True)


class Pipe(asyncio.Transport):
    """One end of a connection between a client and a hub."""

    def __init__(self, world: World, protocol: asyncio.BufferedProtocol) -> None:
        super().__init__()
        self.protocol, self.is_over = protocol, False
        # A hub writes to its clients in no defined order. With a generator for each, a run can still be repeated.
        self.rnd = random.Random(world.rnd.random())
        self.written: asyncio.Queue[Any] = asyncio.Queue()

    def write(self, data: Any) -> None:
        """Send bytes, or None at the end."""
        self.written.put_nowait(data)

    def get_write_buffer_size(self) -> int:
        return 0

    def close(self) -> None:
        if not self.is_over:
            self.is_over = True
            self.write(None)
            asyncio.get_running_loop().call_soon(self.protocol.connection_lost, None)

    abort = close

    async def deliver(self, other: Pipe, *processes: Backend) -> None:
        """Deliver what was written, while both processes run."""
        while not other.is_over:
            data = await self.written.get()
            await asyncio.sleep(self.rnd.expovariate(200))
            for process in processes:
                await process.is_running.wait()
            if data is None:
                other.close()
            elif not other.is_over:
                while data:
                    space = other.protocol.get_buffer(-1)
                    count = min(len(space), len(data))
                    space[:count], data = data[:count], data[count:]
                    other.protocol.buffer_updated(count)


class HubProcess(Hub):
    """A hub with its heartbeat."""

    def __init__(self, world: World) -> None:
        self.backend = Backend(world, False, 10)
        super().__init__("", lambda _: self.backend)
        world.start(self._beat())


class Client:
    """A process that publishes messages and settles them."""

    def __init__(self, world: World) -> None:
        self.world, self.event = world, len(world.processes) * 1000
        hub = world.rnd.choice((0, 0, 0, 1, None))
        address = hub is not None and f"unix:/{hub}/{len(world.processes)}"
        self.backend = Backend(world, address, world.rnd.choice(world.timeouts))
        world.processes.append(self.backend)
        self.queue: AsyncTransport[Any] = AsyncTransport(TransportOptions(), self.backend)
        for _ in range(world.callers):
            world.start(self._work())

    def _statements(self) -> list[Any]:
        world = self.world
        return [[world.rnd.choice(world.own), 1]] if world.rnd.random() < world.guarded else []

    async def _work(self) -> None:
        world, rnd, queue = self.world, self.world.rnd, self.queue
        while self in world.clients and not world.is_calm:
            self.event += 1
            event, own = self.event, self._statements()
            call: Any = queue.publish(rnd.choice("abcdef"), event, with_statements=own)
            await world.check(call, event, may_fail=bool(own))
            await asyncio.sleep(rnd.expovariate(world.pace))
            if world.runs and rnd.random() < world.runs:
                await self._work_on_run()
                continue
            claim = queue.claim_many(visibility=rnd.choice((5, 60)), limit=rnd.choice((1, 3)))
            for lease in await world.check(claim) or ():
                world.check_lease(lease)
                await asyncio.sleep(rnd.choice((0, 0, 0, 0, 0, 0, 0, 8)))
                if rnd.random() < 0.3:
                    calls = [client.queue.ack(lease) for client in rnd.sample(world.clients, 2)]
                    results = await asyncio.gather(*calls, return_exceptions=True)
                    assert results.count(None) < 2, "a lease was settled twice"
                    continue
                own = self._statements()
                call = queue.ack(lease, with_statements=own) if rnd.random() < 0.7 else queue.dead_letter(lease, "bad")
                await world.check(call, (lease.seq, lease.token), may_fail=bool(own))

    async def _work_on_run(self) -> None:
        """Claim a run. Acknowledge it whole, or in two parts."""
        world, rnd, queue = self.world, self.world.rnd, self.queue
        run = await world.check(queue.claim_run(visibility=rnd.choice((5, 60)), limit=rnd.choice((2, 5)))) or []
        for lease in run:
            world.check_lease(lease)
        world.counts["long run"] += len(run) > 1
        await asyncio.sleep(rnd.choice((0, 0, 0, 0, 0, 0, 0, 8)))
        cut = rnd.choice((0, 0, 1, 2))
        for part in (run[:cut], run[cut:]):
            # An ack is out of order if an earlier one has failed.
            acks = [
                world.check(queue.ack(lease), (lease.seq, lease.token), may_fail=lease is not run[0]) for lease in part
            ]
            await asyncio.gather(*acks)
        done = [(lease.seq, lease.token) in world.applied for lease in run]
        assert done == sorted(done, reverse=True), "an ack of a run has overtaken another one"
        world.counts["whole run"] += len(run) > 1 and all(done)


class World:
    """Clients, hubs and a database, and a record of what was applied."""

    def __init__(self, seed: int, clock: Clock, statements: Statements, **habits: Any) -> None:
        self.rnd, self.clock = random.Random(seed), clock
        self.db = sqlite3.connect(":memory:", isolation_level=None, cached_statements=256)
        for text, *parameters in [*registry.creating(statements, None), *zip(TABLES, strict=False)]:
            self.db.execute(str(text), parameters)
        # Each run has other habits, so that rare situations are common in some.
        self.trouble, self.faults = self.rnd.choice((0.05, 0.4)), self.rnd.choices(FAULTS, k=2)
        self.callers, self.pace, self.timeouts = self.rnd.choice((1, 3)), self.rnd.choice((0.5, 20)), (2, 2, 10)
        self.own, self.guarded, self.crowd = OWN_STATEMENTS, 0.3, self.rnd.choice((4, 12))
        # The share of claims that take a run.
        self.runs = 0.0
        # The shortest and the longest delay of a late request, in seconds.
        self.lateness = (0.5, 8)
        vars(self).update(habits)
        self.counts, self.is_calm = Counter[str](), False
        self.tasks: set[asyncio.Task[Any]] = set()
        self.errors: list[BaseException] = []
        self.processes: list[Backend] = []
        self.hubs: list[HubProcess] = []
        self.clients: list[Client] = []
        # The token of each message by its seq, the leases of callers, and the last event of each client in each group.
        self.tokens: dict[int, str] = {}
        self.leases: set[Any] = set()
        self.latest = Counter[Any]()
        # The seqs of published events and of settled leases. And those whose callers heard that nothing was applied.
        self.applied: dict[Any, int] = {}
        self.denied: set[Any] = set()

    def pick(self, usual: Any, share: float, *others: Any) -> Any:
        """Return the usual value, or one of the others with this probability."""
        return usual if self.is_calm or self.rnd.random() >= share else self.rnd.choice(others)

    def delay(self) -> float:
        """Return the seconds that a message needs."""
        return self.rnd.expovariate(1000 if self.is_calm else 20)

    def start(self, work: Coroutine[Any, Any, Any]) -> None:
        """Run a part of a process."""
        self.tasks.add(task := asyncio.create_task(work))
        task.add_done_callback(self.tasks.discard)

    async def connect(self, factory: Callable[[], asyncio.Protocol], path: str) -> Any:
        """Connect a client to a hub. The path has the number of the hub and that of the client's process."""
        _, place, client = path.split("/")
        hub = self.hubs[int(place)]
        ends = Pipe(self, factory()), Pipe(self, ClientConnection(hub))
        for end, other in (ends, ends[::-1]):
            self.start(end.deliver(other, self.processes[int(client)], hub.backend))
            end.protocol.connection_made(end)
        return ends[0], ends[0].protocol

    def apply(self, body: bytes) -> bytes:
        """Run a request in one transaction, and return what rqlite returns."""
        results: list[dict[str, Any]] = []
        self.db.execute("BEGIN IMMEDIATE")
        try:
            for statement in orjson.loads(body):
                text, *parameters = [statement] if isinstance(statement, str) else statement
                found = self.db.execute(text, parameters)
                results.append({"columns": [], "values": found.fetchall()} if found.description else {})
                results[-1]["last_insert_id"] = found.lastrowid
        except sqlite3.IntegrityError as error:
            self.db.execute("ROLLBACK")
            return orjson.dumps({"results": [*results, {"error": str(error)}]})
        self.db.execute("COMMIT")
        before, self.tokens = self.tokens, {}
        for seq, group, event, token in self.db.execute(MESSAGES):
            self.tokens[seq] = token
            if seq not in before:
                client = int(event) // 1000, group
                assert self.latest[client] < int(event), "messages of a client changed their order"
                self.latest[client] = int(event)
                self._happened(int(event), seq)
        for seq in before.keys() - self.tokens.keys():
            self._happened((seq, before[seq]), seq)
        return orjson.dumps({"results": results})

    def _happened(self, effect: Any, seq: int) -> None:
        assert effect not in self.applied, f"{effect} was applied twice"
        assert effect not in self.denied, f"{effect} was applied, but its caller got an error"
        self.applied[effect] = seq

    def check_lease(self, lease: Lease[Any]) -> None:
        """Check that the database has this lease, and that no other caller got it."""
        assert lease.token == self.tokens.get(lease.seq) or not lease.remaining(), "a lease is invalid"
        assert (lease.seq, lease.token) not in self.leases, "two callers got one lease"
        self.leases.add((lease.seq, lease.token))

    async def check(self, call: Awaitable[Any], *effects: Any, may_fail: bool = False) -> Any:
        """Compare the result of a call with what was applied. Return None if it failed."""
        (result,) = await asyncio.gather(call, return_exceptions=True)
        if isinstance(result, OutcomeUnknown) and result.__cause__ is None:
            return None
        if isinstance(result, Exception):
            assert may_fail or isinstance(result, LeaseLost | Unavailable), f"an error of another caller: {result!r}"
            assert self.applied.keys().isdisjoint(effects), f"{effects} was applied, but its caller got {result!r}"
            self.denied.update(effects)
            return None
        for effect in effects:
            assert effect in self.applied, f"{effect} was reported as done"
            assert result in (None, self.applied[effect]), "a caller got a wrong seq"
        self.counts["completed"] += 1
        return result

    async def run(self, seconds: float) -> None:
        """Break something again and again. Afterwards, all calls must succeed."""
        rnd, loop = self.rnd, asyncio.get_running_loop()
        loop.create_unix_connection = self.connect
        loop.set_exception_handler(
            lambda _, context: self.errors.append(context.get("exception") or AssertionError(context))
        )
        self.hubs, self.clients = [HubProcess(self) for _ in range(2)], [Client(self) for _ in range(self.crowd)]
        until = loop.time() + seconds
        while loop.time() < until and not self.errors:
            await asyncio.sleep(rnd.expovariate(0.5))
            self.db.execute("UPDATE shop SET open=iif(open,NULL,1)")
            for hub in self.hubs:
                hub.backend.is_running.set()
            if rnd.random() < 0.2:
                rnd.choice(self.hubs).backend.is_running.clear()
            if rnd.random() < 0.1:
                processes: list[Any] = rnd.choice((self.hubs, self.clients))
                place = rnd.randrange(len(processes))
                processes[place].backend.is_running.clear()
                processes[place] = type(processes[place])(self)
        self.is_calm = True
        for hub in self.hubs:
            hub.backend.is_running.set()
        await asyncio.sleep(30)
        if self.errors:
            raise self.errors[0]
        for event, client in enumerate(self.clients, 1_000_000):
            await client.queue.publish("a", event)
            await client.queue.claim()
        for hub in self.hubs:
            self.counts.update(hub.status())


def simulate(seed: int, seconds: float, statements: Statements, **habits: Any) -> Counter[str]:
    """Simulate this many seconds, and return how often each event happened."""
    clock = Clock()
    with (
        patch("time.monotonic", lambda: clock.now),
        patch("rqfast.backends.rqlite.backend.Statements", lambda _: statements),
        patch("rqfast.backends.hub.client.random", random.Random(seed)),
        patch("rqfast.hub.connection.peer_user", lambda _: 0),
        patch("rqfast.backends.hub.address.peer_user", lambda _: 0),
        asyncio.Runner(loop_factory=lambda: asyncio.SelectorEventLoop(clock)) as runner,
    ):
        world = World(seed, clock, statements, **habits)
        with contextlib.closing(world.db):
            runner.run(world.run(seconds))
        return world.counts
