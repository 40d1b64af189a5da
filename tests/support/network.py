"""Three rqlite nodes behind a faulty network, in virtual time. No real connection is opened."""

from __future__ import annotations

import asyncio
import itertools
import re
import sqlite3
from dataclasses import dataclass
from functools import partial
from types import SimpleNamespace
from unittest.mock import patch

from rqfast.devserver import body, flags, replies
from rqfast.devserver.clock import Clock
from rqfast.devserver.database import Database
from rqfast.devserver.node import Node

EPOCH = 1.8e9
HOSTS = ("127.0.0.11", "127.0.0.12", "127.0.0.13")
URLS = {host: f"http://{host}:4001" for host in HOSTS}
# What can happen to a write. With "cut", the client loses the connection. With "silent", it hears nothing.
FAULTS = (
    *("lost cut", "lost silent", "reply cut", "reply silent", "late", "late cut", "doubled", "413", "502", "reply 502"),
    *("late 502", "leader dead", "leader silent", "leader redirecting", "outage dead", "outage silent"),
)
# No write is answered for a while, but they keep their order. In FAULTS, it would change what the known seeds play.
SNAPSHOT = "snapshot"
# What a proxy does with a pipelined request. One that "drops" it still answers later requests of that connection.
PROXIES = ("drops", "stalls", "closes")


_shapes = {}


def _shape_of(prepare, db, sql):
    """Analyze each statement once for all runs, because that would take half of their time."""
    if sql not in _shapes:
        _shapes[sql] = prepare(db, sql)
    return _shapes[sql]


class Task(asyncio.Task):
    """A task whose hash is not its address, so that sets of tasks have the same order in each run."""

    def __init__(self, loop, coroutine, **options):
        self.number = next(loop.numbers)
        super().__init__(coroutine, loop=loop, **options)

    def __hash__(self):
        return self.number


class Loop(asyncio.BaseEventLoop):
    """An event loop whose clock jumps to the next timer, and whose connections lead to `network`."""

    def __init__(self):
        super().__init__()
        self.now, self.numbers, self.network, self._peers = 0.0, itertools.count(), None, {}
        self._selector = SimpleNamespace(select=self._advance)
        self._process_events = self._write_to_self = lambda *_: None
        self.set_task_factory(Task)

    def time(self):
        return self.now

    def _advance(self, seconds):
        # Each pass takes some time, so that a task that spins still reaches the timers.
        self.now += max(seconds, 1e-5)

    async def sock_connect(self, sock, address):
        await self.network.handshake(address[0])
        self._peers[sock] = address[0]

    async def create_connection(self, factory, *, sock, **_):
        sock.close()
        connection = self.network.accept(self._peers.pop(sock), factory())
        return connection, connection.protocol


@dataclass
class Request:
    """A request. `place` counts the writes from 1, and is 0 for a read."""

    path: str
    body: bytes
    sent: float
    arrives: float
    place: int = 0


class Connection(asyncio.Transport):
    """A connection to a node. Requests that were written still arrive after the client has closed it."""

    def __init__(self, network, host, protocol):
        super().__init__({"peername": (host, 4001)})
        self.network, self.host, self.protocol, self.loop = network, host, protocol, network.loop
        self.name = f"{host} #{len(network.connections)}"
        self.unanswered, self._buffer, self._requests = [], b"", asyncio.Queue()
        self._is_closed, self._delivered_at = False, 0.0
        self.task = self.loop.create_task(self._serve())
        network.connections.append(self)
        protocol.connection_made(self)

    def is_closing(self):
        return self._is_closed

    def get_write_buffer_size(self):
        return 0

    def close(self):
        if not self._is_closed:
            self._is_closed = True
            self.unanswered.clear()
            self.loop.call_soon(self.protocol.connection_lost, None)

    abort = close
    pause_reading = resume_reading = lambda _: None

    def write(self, data):
        self._buffer += data
        while b"\r\n\r\n" in self._buffer and not self._is_closed:
            head, _, rest = self._buffer.partition(b"\r\n\r\n")
            length = int(match[1]) if (match := re.search(rb"(?i)content-length: (\d+)", head)) else 0
            if len(rest) < length:
                return
            self._buffer, now = rest[length:], self.loop.now
            request = Request(head.split()[1].decode(), rest[:length], now, now + self.network.one_way())
            self.unanswered.append(request)
            self.network.count(self, request)
            self._upload(request, len(head) + 4 + length)

    def _upload(self, request, size):
        self._requests.put_nowait(request)

    def _download(self, reply):
        self.unanswered.pop(0)
        self.protocol.data_received(reply)

    def cut(self):
        self._deliver(self.close)

    def _deliver(self, function, *arguments):
        self._delivered_at = max(self._delivered_at + 1e-7, self.loop.now + self.network.one_way())
        self.loop.call_at(self._delivered_at, function, *arguments)

    def _receive(self, status, headers="", content=b""):
        if not self._is_closed:
            head = f"HTTP/1.1 {status} Status\r\n{headers}Content-Length: {len(content)}\r\n\r\n"
            self._download(head.encode() + content)

    async def _serve(self):
        network, proxy, busy_until = self.network, self.network.scenario.proxy, 0.0
        while True:
            request = await self._requests.get()
            if proxy and request.arrives < busy_until:
                network.note(self, request, f"the proxy {proxy}")
                if proxy == "drops":
                    continue
                return self.cut() if proxy == "closes" else None
            await asyncio.sleep(request.arrives - self.loop.now)
            fault, seconds = network.start_fault(self, request)
            if fault in ("lost cut", "late cut"):
                self.cut()
            if fault.startswith("lost"):
                return None
            await self._reply(request, fault, seconds)
            busy_until = self.loop.now

    async def _reply(self, request, fault, seconds):
        if fault in ("late", "late cut"):
            await asyncio.sleep(seconds)
        reply = None if fault in ("413", "502", "late 502") else await self.network.answer(self, request)
        if fault == "late 502" or (fault == "doubled" and reply and reply[0] == 200):
            self.network.copies.append(self.loop.create_task(self.network.answer(self, request, seconds)))
        if fault.endswith(("413", "502")):
            reply = (fault[-3:],)
        if reply is None or fault == "reply cut":
            self.cut()
        elif fault == "reply silent":
            # Later requests of this connection still arrive, but their replies cannot pass the lost one.
            self._deliver = lambda *_: None
        else:
            self._deliver(self._receive, *reply)


class Network:
    """The nodes and their database. Faults and figures begin when `is_counting` is set."""

    urls, seeds = URLS, HOSTS

    def __init__(self, loop, scenario, dice, result):
        self.loop, self.scenario, self.dice, self.result = loop, scenario, dice, result
        self.connections, self.copies, self.is_counting = [], [], False
        self.leader, self._elected_at, self._sent = dice.choice(HOSTS), 0.0, 0.0
        self._stalled_until = 0.0
        self._states = dict.fromkeys(HOSTS, ("up", 0.0))
        # Only a clock with a skew replaces SQLite's time functions.
        with patch("sqlite3.connect", partial(sqlite3.connect, uri=True)):
            self.database = Database("file:model?mode=memory&cache=shared", "OFF", Clock(skew=1e-9))
        self.database._shapes.of = partial(_shape_of, self.database._shapes.of)
        self.sql = self.database._writer
        self.sql.create_function("sent_at", 0, lambda: EPOCH + self._sent)

    @property
    def url(self):
        return "http://" + ",".join(self.urls[host].removeprefix("http://") for host in self.seeds)

    def close(self):
        self.database.close()

    async def handshake(self, address):
        await asyncio.sleep(self.scenario.round_trip)
        if self.state(address) == "dead":
            raise ConnectionRefusedError(111, "Connection refused")

    def accept(self, address, protocol):
        return Connection(self, address, protocol)

    def one_way(self):
        return self.scenario.round_trip * (0.5 + self.scenario.jitter * self.dice.random())

    def state(self, host):
        state, until = self._states[host]
        return state if self.loop.now < until else "up"

    def note(self, connection, request, text):
        what = f"write {request.place}" if request.place else request.path
        self.result.trace.append(f"{self.loop.now:9.4f} {connection.name} {what}: {text}")

    def count(self, connection, request):
        if self.is_counting and request.path.startswith("/db/execute"):
            result = self.result
            request.place = result.writes = result.writes + 1
            result.pipelined += len(connection.unanswered) > 1
            in_flight = sum(bool(sent.place) for other in self.connections for sent in other.unanswered)
            result.max_in_flight = max(result.max_in_flight, in_flight)
            self.note(connection, request, f"sent {len(request.body)} bytes")

    def start_fault(self, connection, request):
        fault, seconds = self.scenario.faults.get(request.place, ("", 0.0))
        if fault:
            self.result.faults.append((fault, seconds, len(request.body)))
            self.note(connection, request, f"FAULT {fault}, {seconds:.3f} s")
        if fault == SNAPSHOT:
            self._stalled_until = self.loop.now + seconds
        kind, _, state = fault.partition(" ")
        for host in {"leader": [self.leader], "outage": HOSTS}.get(kind, ()):
            self._states[host] = state, self.loop.now + seconds + (kind == "leader") * 2 * self.scenario.timeout
            for other in self.connections:
                if other.host == host and state == "dead":
                    other.cut()
        if kind == "leader":
            self.leader, self._elected_at = HOSTS[HOSTS.index(self.leader) - 1], self.loop.now + seconds
        return fault, seconds

    async def answer(self, connection, request, delay=0.0):
        """Return status, headers and body, or None if the node is dead. A silent node continues later."""
        await asyncio.sleep(delay + len(request.body) * self.scenario.per_byte)
        host, headers = connection.host, "X-Rqlite-Version: 10\r\n"
        if self.state(host) == "silent":
            await asyncio.sleep(self._states[host][1] - self.loop.now)
        if self.state(host) == "dead":
            return None
        path, _, query = request.path.partition("?")
        options, status = flags.parse(query), 200
        reachable = [node for node in HOSTS if self.state(node) not in ("dead", "silent")]
        leader = self.leader if self.loop.now >= self._elected_at and self.leader in reachable else None
        needs_leader = options.given.get("level") != "none"
        if path == "/nodes":
            nodes = [
                {"id": n, "api_addr": self.urls[n], "leader": n == leader, "reachable": n in reachable} for n in HOSTS
            ]
            content = replies.dump({"nodes": nodes})
        elif path == "/status":
            report = Node(f"{host}:4001", ":memory:").status(self.database.index)
            report["store"] |= {
                "node_id": host,
                "leader": {"node_id": leader or "", "addr": f"{leader}:4002" if leader else ""},
            }
            report["store"]["nodes"] = [{"id": n, "addr": f"{n}:4002", "suffrage": "Voter"} for n in HOSTS]
            for key in filter(None, options.given.get("key", "").split(".")):
                report = report.get(key, {})
            content = replies.dump(report)
        elif needs_leader and leader is None:
            status, content = 503, b"leader not found\n"
        elif needs_leader and leader != host and "redirect" in options:
            status, content, headers = 301, b"", f"{headers}Location: {self.urls[leader]}{request.path}\r\n"
        else:
            content = self._run(path, options, request)
        errors = b"".join(re.findall(rb'"error":"(.*?)"', content)).decode()
        self.result.refusals += bool(re.search(r"NOT NULL constraint failed: \S*lanes?\.at", errors))
        self.note(connection, request, f"{status} {errors}")
        if path == "/db/execute" and status == 200:
            self._stalled_until = max(self._stalled_until, self.loop.now) + self.scenario.per_write
            await asyncio.sleep(max(self.scenario.per_commit, self._stalled_until - self.loop.now))
        return status, headers, content

    def _run(self, path, options, request):
        self._sent = request.sent
        given = [body.Statement(self.scenario.rewrite(one.text), one.parameters) for one in body.parse(request.body)]
        answer = {"/db/execute": self.database.execute, "/db/query": self.database.query}[path](given, options)
        names = ("associative", "blob_array", "timings", "raft_index")
        return replies.dump(replies.render(answer, **{name: name in options for name in names}))
