"""Real rqlited servers for tests: a node or a cluster that can be started, killed, paused and restarted.

Standard library only. All servers stop with `close()`, at interpreter exit, and on Linux also when the test
process is killed.
"""

from __future__ import annotations

import atexit
import base64
import contextlib
import http.client
import json
import os
import random
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cache, partial
from pathlib import Path
from types import TracebackType
from typing import Any, Self, TypeVar
from urllib.parse import quote, urlsplit

T = TypeVar("T")
Auth = tuple[str, str]
# Returns more flags for a node with this HTTP port and this Raft port.
Advertise = Callable[[int, int], list[str]]

START_SECONDS = 60.0
MEMORY_BYTES = 6 << 30  # address space, so that a faulty server cannot use up the machine's memory
NO_SERVER = "no rqlited: put it on PATH or name it in RQFAST_RQLITED"
# By default, a new node waits for one or two seconds before it elects itself. Without peers, it cannot lose the lead.
# The first two flags are the same one, in v8 and in v10.
RAFT_TIMEOUTS = ("-raft-timeout", "-raft-heartbeat-timeout", "-raft-election-timeout", "-raft-leader-lease-timeout")

# Runs as its own small program, so that no Python code runs between fork and exec of a process with threads.
_LAUNCH = """
import os, sys
memory, parent = int(sys.argv[1]), int(sys.argv[2])
if sys.platform == "linux":
    import ctypes
    ctypes.CDLL(None).prctl(1, 9, 0, 0, 0)  # PR_SET_PDEATHSIG, SIGKILL
    if os.getppid() != parent:
        sys.exit("the test process is gone")
try:
    import resource
    resource.setrlimit(resource.RLIMIT_AS, (memory, memory))
except (ImportError, ValueError, OSError):
    pass
os.execv(sys.argv[3], sys.argv[3:])
"""

# The death signal above is tied to the thread that starts a process, so one lasting thread starts them all.
_spawner = ThreadPoolExecutor(1, thread_name_prefix="rqlited-spawner")
_owner = os.getpid()
_nodes: set[Node] = set()
_ports_given: set[int] = set()


class ServerError(AssertionError):
    """A server did not do what the test needs. The message has the end of its log."""


def find_rqlited() -> str | None:
    """Return the server binary: RQFAST_RQLITED, else `rqlited` on PATH, else None."""
    named = os.environ.get("RQFAST_RQLITED")
    return shutil.which(named) if named else shutil.which("rqlited")


@cache
def _quick_election(binary: str) -> list[str]:
    told = subprocess.run([binary, "-h"], capture_output=True, text=True, check=False, timeout=START_SECONDS)
    return [f"{flag}=100ms" for flag in RAFT_TIMEOUTS if flag in (told.stdout + told.stderr).split()]


def run_servers_on(cores: set[int]) -> None:
    """Run servers that are started from now on only on these cores. Linux only."""
    _spawner.submit(os.sched_setaffinity, 0, cores).result(timeout=START_SECONDS)


def wait_until(
    what: str | Callable[[], str], look: Callable[[], T | None], timeout: float = START_SECONDS, every: float = 0.02
) -> T:
    """Call `look` until it returns something true. The error message names `what`."""
    end = time.monotonic() + timeout
    while True:
        seen = look()
        if seen:
            return seen
        if time.monotonic() >= end:
            raise ServerError(f"waited {timeout:g} s for {what if isinstance(what, str) else what()}")
        time.sleep(every)


def free_port() -> int:
    """Return a free loopback port outside the range for outgoing connections, so that it is still free at a restart."""
    for _ in range(200):
        port = _bindable(_random_port())
        if port and port not in _ports_given:
            _ports_given.add(port)
            return port
    raise ServerError("no free loopback port found in 200 tries")


def _random_port() -> int:
    try:
        clients = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])
    except OSError:
        clients = 0
    return random.SystemRandom().randrange(18_000, 32_000) if clients >= 32_000 else 0


def _bindable(port: int) -> int:
    """Return the port if it is free, else 0. For 0, return any free port."""
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return 0
        return int(probe.getsockname()[1])


def make_certificate(folder: Path) -> tuple[Path, Path] | None:
    """Return a self-signed certificate for 127.0.0.1 and its key, or None without the `openssl` command."""
    openssl = shutil.which("openssl")
    if openssl is None:
        return None
    certificate, key = folder / "node.crt", folder / "node.key"
    command = [openssl, "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2"]
    command += ["-subj", "/CN=127.0.0.1", "-addext", "subjectAltName=IP:127.0.0.1"]
    command += ["-keyout", str(key), "-out", str(certificate)]
    made = subprocess.run(command, capture_output=True, timeout=60, check=False)
    if made.returncode != 0:
        raise ServerError(f"openssl made no certificate: {made.stderr.decode(errors='replace')}")
    return certificate, key


class Node:
    """A rqlited with its own folder. `start()` returns when the node is ready and knows a leader.

    With `is_alone`, no other node may join it. Its first start is then faster, unless `args` has a Raft timeout.
    """

    def __init__(
        self,
        node_id: str = "1",
        *,
        args: Sequence[str] = (),
        auth: Auth | None = None,
        tls: tuple[Path, Path] | None = None,
        client: tuple[Path, Path] | None = None,
        binary: str | None = None,
        advertise: Advertise | None = None,
        memory: int = MEMORY_BYTES,
        is_alone: bool = False,
    ) -> None:
        found = binary or find_rqlited()
        if found is None:
            raise ServerError(NO_SERVER)
        self.binary, self.node_id, self.auth, self.tls, self.memory = found, node_id, auth, tls, memory
        self.args, self._advertise, self._is_alone = list(args), advertise, is_alone
        self.folder = Path(tempfile.mkdtemp(prefix=f"rqfast-node-{node_id}-"))
        self.log = self.folder / "log"
        self.http_port = self.raft_port = 0
        self.paused = False
        self._join: list[str] = []
        self._has_state = False  # it has been ready once, so its folder has the list of peers
        self._process: subprocess.Popen[bytes] | None = None
        self._context = ssl.create_default_context(cafile=str(tls[0])) if tls else None
        if self._context is not None and client is not None:
            self._context.load_cert_chain(*map(str, client))  # for `-http-verify-client`
        _nodes.add(self)

    # -- life ------------------------------------------------------------------------------------------

    def start(self, join: Sequence[Node] = (), *, timeout: float = START_SECONDS) -> Self:
        self.launch(join)
        return self.wait_ready(timeout)

    def launch(self, join: Sequence[Node] = ()) -> None:
        """Start the process without waiting for it. Call `wait_ready()` next."""
        self._join = [f"127.0.0.1:{node.raft_port}" for node in join]
        self.http_port, self.raft_port = free_port(), free_port()
        self._spawn()

    def wait_ready(self, timeout: float = START_SECONDS) -> Self:
        """Wait until the node answers under its own id and knows a leader. Start it again after a port clash."""
        end = time.monotonic() + timeout
        while not self._is_ready():
            if not self.running and not self._clashed():
                raise ServerError(f"node {self.node_id} ended before it was ready\n{self.tail()}")
            if not self.running:
                if not self._has_state:
                    self.http_port, self.raft_port = free_port(), free_port()
                self._spawn()
            if time.monotonic() >= end:
                raise ServerError(f"waited {timeout:g} s for node {self.node_id} to be ready\n{self.tail()}")
            time.sleep(0.05)
        self._has_state = True
        return self

    def kill(self) -> None:
        """Send SIGKILL and wait until the process ends."""
        self._end(signal.SIGKILL if hasattr(signal, "SIGKILL") else signal.SIGTERM)

    def terminate(self) -> None:
        """Send SIGTERM and wait until the process ends. A leader steps down first."""
        self._end(signal.SIGTERM)

    def pause(self) -> None:
        """Send SIGSTOP. Connections stay open, but nothing answers."""
        self._signal(signal.SIGSTOP)
        if self._process is not None and hasattr(os, "waitid"):
            # On a busy machine, some threads still answer requests after the signal was sent.
            os.waitid(os.P_PID, self._process.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT)
        self.paused = True

    def resume(self) -> None:
        self._signal(signal.SIGCONT)
        self.paused = False

    def restart(self, *, wait: bool = True, timeout: float = START_SECONDS) -> Self:
        """Start again in the same folder on the same ports. Use `wait=False` if there is no majority yet."""
        if self.running:
            raise ServerError(f"node {self.node_id} still runs: kill or terminate it first")
        self._spawn()
        return self.wait_ready(timeout) if wait else self

    def close(self) -> None:
        """Stop the server and remove its folder."""
        if os.getpid() != _owner or self not in _nodes:
            return
        _nodes.discard(self)
        self.kill()
        shutil.rmtree(self.folder, ignore_errors=True)

    @property
    def running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    @property
    def pid(self) -> int | None:
        """The server's process id, or None before the first start."""
        return None if self._process is None else self._process.pid

    def tail(self, lines: int = 15) -> str:
        """Return the end of the server's log."""
        try:
            text = self.log.read_text(errors="replace").splitlines()
        except OSError:
            text = ["(no log)"]
        return "\n".join([f"--- end of the log of node {self.node_id}", *text[-lines:]])

    def _spawn(self) -> None:
        command = [sys.executable, "-I", "-S", "-c", _LAUNCH, str(self.memory), str(os.getpid()), self.binary]
        command += ["-node-id", self.node_id, "-http-addr", f"127.0.0.1:{self.http_port}"]
        command += ["-raft-addr", f"127.0.0.1:{self.raft_port}", *self.args]
        if self._advertise:
            command += self._advertise(self.http_port, self.raft_port)
        # After a restart, clients must meet a node that has no leader for as long as usual.
        if self._is_alone and not self._has_state and set(RAFT_TIMEOUTS).isdisjoint(self.args):
            command += _quick_election(self.binary)
        if self._join and not self._has_state:
            command += ["-join", ",".join(self._join), "-join-interval", "250ms", "-join-attempts", "100"]
        if self.tls:
            command += ["-http-cert", str(self.tls[0]), "-http-key", str(self.tls[1])]
        if self.auth and "-auth" not in self.args:
            users = [{"username": self.auth[0], "password": self.auth[1], "perms": ["all"]}]
            (self.folder / "auth.json").write_text(json.dumps(users))
            command += ["-auth", str(self.folder / "auth.json"), "-join-as", self.auth[0]]
        command.append(str(self.folder / "data"))
        environment = {**os.environ, "GOMEMLIMIT": "1GiB"}

        def spawn() -> subprocess.Popen[bytes]:
            with self.log.open("ab") as log:
                return subprocess.Popen(
                    command,
                    stdin=subprocess.DEVNULL,
                    stdout=log,
                    stderr=log,
                    env=environment,
                    start_new_session=True,  # Ctrl-C on the terminal must only reach the tests
                )

        self._log_start = self.log.stat().st_size if self.log.exists() else 0
        self._process = _spawner.submit(spawn).result(timeout=START_SECONDS)
        self.paused = False

    def _is_ready(self) -> bool:
        try:
            status, body = self.request("GET", "/status", timeout=2)
            if status != 200 or json.loads(body)["store"]["node_id"] != self.node_id:
                return False
            return self.request("GET", "/readyz", timeout=2)[0] == 200
        except OSError, http.client.HTTPException, ValueError, KeyError:
            return False

    def _clashed(self) -> bool:
        with self.log.open("rb") as log:
            log.seek(self._log_start)
            return b"address already in use" in log.read()

    def _signal(self, number: int) -> None:
        if self._process is None or not self.running:
            raise ServerError(f"node {self.node_id} is not running\n{self.tail()}")
        self._process.send_signal(number)

    def _end(self, number: int) -> None:
        if self._process is None:
            return
        if self.running:
            self._process.send_signal(number)
            if self.paused and number != getattr(signal, "SIGKILL", None):
                self.resume()  # a stopped process only reacts to SIGKILL
        try:
            self._process.wait(timeout=20)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait(timeout=20)
        self.paused = False

    # -- requests --------------------------------------------------------------------------------------

    @property
    def url(self) -> str:
        return f"{'https' if self.tls else 'http'}://127.0.0.1:{self.http_port}"

    def request(
        self, method: str, path: str, body: bytes | None = None, *, timeout: float = START_SECONDS
    ) -> tuple[int, bytes]:
        """Send a request to this node. Return status and body."""
        if self._context is not None:
            connection: http.client.HTTPConnection = http.client.HTTPSConnection(
                "127.0.0.1", self.http_port, timeout=timeout, context=self._context
            )
        else:
            connection = http.client.HTTPConnection("127.0.0.1", self.http_port, timeout=timeout)
        headers = {"Content-Type": "application/json"}
        if self.auth:
            headers["Authorization"] = "Basic " + base64.b64encode(":".join(self.auth).encode()).decode()
        with contextlib.closing(connection):
            connection.request(method, path, body, headers)
            reply = connection.getresponse()
            return reply.status, reply.read()

    def raft(self) -> dict[str, Any]:
        """Return the node's own view of Raft: state, term, last_log_index, commit_index, applied_index and more."""
        status, body = self.request("GET", "/status")
        if status != 200:
            raise ServerError(f"node {self.node_id} answered /status with {status}\n{self.tail()}")
        found: dict[str, Any] = json.loads(body)["store"]["raft"]
        return found

    def __repr__(self) -> str:
        state = "paused" if self.paused else "running" if self.running else "stopped"
        return f"<Node {self.node_id} {self.url} {state}>"


class Cluster:
    """A cluster of `n` nodes, as a context manager. `args` go to every node."""

    def __init__(
        self,
        n: int = 1,
        *,
        args: Sequence[str] = (),
        auth: Auth | None = None,
        tls: tuple[Path, Path] | None = None,
        client: tuple[Path, Path] | None = None,
        binary: str | None = None,
        advertise: Advertise | None = None,
    ) -> None:
        self.auth = auth
        self.nodes: list[Node] = []
        self._leader: Node | None = None
        new_node = partial(Node, args=args, auth=auth, tls=tls, client=client, binary=binary, advertise=advertise)
        try:
            for number in range(1, n + 1):
                self.nodes.append(new_node(str(number), is_alone=n == 1))
            first, *others = self.nodes
            first.start()
            for node in others:
                node.launch(join=[first])
            for node in others:
                node.wait_ready()
            self.wait_leader()
        except BaseException:
            self.close()
            raise

    @property
    def urls(self) -> list[str]:
        return [node.url for node in self.nodes]

    @property
    def url(self) -> str:
        """All nodes in one URL for `rqfast.connect`."""
        user = ":".join(quote(part, safe="") for part in self.auth) + "@" if self.auth else ""
        scheme = urlsplit(self.urls[0]).scheme
        return f"{scheme}://{user}" + ",".join(urlsplit(url).netloc for url in self.urls)

    def leader(self) -> Node:
        """Return the current leader."""
        return self.wait_leader()

    def followers(self) -> list[Node]:
        """Return all nodes but the leader, including stopped ones."""
        leader = self.leader()
        return [node for node in self.nodes if node is not leader]

    def wait_leader(self, timeout: float = START_SECONDS) -> Node:
        """Wait until a leader answers a linearizable read, which a majority must confirm."""
        return wait_until(
            lambda: "a leader that a majority confirms\n" + self._tails(), self._confirmed_leader, timeout
        )

    def wait_applied(self, timeout: float = START_SECONDS) -> None:
        """Wait until every running node has applied all that the leader has committed by now."""
        target = int(self.leader().raft()["commit_index"])

        def applied() -> bool:
            return all(int(node.raft()["applied_index"]) >= target for node in self._able())

        wait_until(lambda: f"all nodes to apply entry {target}\n" + self._tails(), applied, timeout)

    def raft_entries(self) -> int:
        """Return the number of entries in the leader's Raft log. Tests compare two of them to count writes."""
        return int(self.leader().raft()["last_log_index"])

    def applied_index(self) -> int:
        """Return the index of the last entry that the leader has applied."""
        return int(self.leader().raft()["applied_index"])

    def execute(self, sql: str, *params: object) -> dict[str, Any]:
        """Write one statement through the leader. Return its result."""
        return self.execute_many([[sql, *params]])[0]

    def execute_many(self, statements: Sequence[Sequence[object]]) -> list[dict[str, Any]]:
        """Write statements in one transaction through the leader."""
        return self._call("/db/execute?transaction", statements)

    def query(self, sql: str, *params: object, level: str = "linearizable") -> list[tuple[Any, ...]]:
        """Return the rows of a read that sees all confirmed writes. It adds no Raft entry."""
        slot = self._call(f"/db/query?level={level}", [[sql, *params]])[0]
        return [tuple(row) for row in slot.get("values", [])]

    def close(self) -> None:
        for node in self.nodes:
            node.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _call(self, path: str, statements: Sequence[Sequence[object]]) -> list[dict[str, Any]]:
        body = json.dumps(statements).encode()

        def attempt() -> list[dict[str, Any]] | None:
            node = self._leader if self._leader in self._able() else self.wait_leader()
            assert node is not None
            status, text = node.request("POST", path + "&redirect", body)
            if status in (301, 500, 503):  # no longer the leader, and nothing was applied
                self._leader = None
                return None
            reply: dict[str, Any] = json.loads(text) if status == 200 else {"error": f"{status} {text!r}"}
            results: list[dict[str, Any]] = reply.get("results", [])
            bad = [slot["error"] for slot in [*results, reply] if "error" in slot]
            if bad == ["not leader"]:
                self._leader = None
                return None
            if bad:
                raise ServerError(f"node {node.node_id}: {bad[0]} for {statements!r:.500}")
            return results

        return wait_until(f"the leader to answer {path}", attempt, START_SECONDS)

    def _able(self) -> list[Node]:
        return [node for node in self.nodes if node.running and not node.paused]

    def _confirmed_leader(self) -> Node | None:
        leading: list[tuple[int, Node]] = []
        for node in self._able():
            with contextlib.suppress(OSError, http.client.HTTPException, ValueError, KeyError, ServerError):
                raft = node.raft()
                if raft["state"] == "Leader":
                    leading.append((int(raft["term"]), node))
        if not leading:
            return None
        leader = max(leading, key=lambda pair: pair[0])[1]
        # The first linearizable read of a term writes a Raft entry. Do it now, before a test counts entries.
        with contextlib.suppress(OSError, http.client.HTTPException, ValueError):
            path = "/db/query?level=linearizable&linearizable_timeout=2s&redirect"
            status, text = leader.request("POST", path, b'["SELECT 1"]', timeout=5)
            if status == 200 and json.loads(text)["results"][0].get("values") == [[1]]:
                self._leader = leader
                return leader
        return None

    def _tails(self) -> str:
        return "\n".join(f"{node!r}\n{node.tail()}" for node in self.nodes)


@atexit.register
def _close_all() -> None:
    if os.getpid() == _owner:
        for node in list(_nodes):
            node.close()
