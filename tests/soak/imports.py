"""Large imports next to a soak, so that the clients cut the nodes' Raft logs while servers and the network fail."""

from __future__ import annotations

import http.client
import json
import secrets
import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress

import rqfast
from tests.soak.site import LEADER_SECONDS
from tests.support.cluster import Cluster, Node, ServerError

QUEUE = "imports"
EVENT_BYTES, ROUND = 10_000, 400
TIMEOUT, SAMPLE_SECONDS = 10.0, 0.5
# Raft logs this line, at level INFO, when a follower has received a copy of the whole database.
INSTALLED = "Installed remote snapshot"


class Imports:
    """A thread that fills and purges a queue of its own, and a thread that watches the nodes.

    Args:
        cluster: the nodes.
        url: of their proxies.
        rate: the most that is imported, in MB a second.
    """

    def __init__(self, cluster: Cluster, url: str, rate: float) -> None:
        self._cluster = cluster
        self._url = url
        self._rate = rate
        self._rounds: Counter[str] = Counter()
        self._cuts: dict[Node, dict[int | None, int]] = {node: {} for node in cluster.nodes}
        self._largest: Counter[Node] = Counter()
        self._stop = threading.Event()
        self._threads = [threading.Thread(target=work, daemon=True) for work in (self._import, self._watch)]
        self._has_ended_early = False

    def start(self) -> None:
        """Start the threads."""
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        """Stop the threads."""
        if not self._stop.is_set():
            self._has_ended_early = not all(thread.is_alive() for thread in self._threads)
        self._stop.set()
        for thread in self._threads:
            if thread.is_alive():
                thread.join()

    def report(self, say: Callable[[str], None]) -> bool:
        """Report on each node. Return True if each has cut its log and has caught up with the leader."""
        self._sample()
        megabytes = self._rounds["stored"] * ROUND * EVENT_BYTES / 1e6
        say(f"Imported {megabytes:,.0f} MB next to the soak. {self._rounds['failed']:,} imports or purges failed.")
        errors = ["the imports did not run until the end"] if self._has_ended_early else []
        for node in self._cluster.nodes:
            cuts, copies = sum(self._cuts[node].values()), node.log.read_text(errors="replace").count(INSTALLED)
            largest = self._largest[node] / 1e6
            say(f"node {node.node_id}: {cuts} cuts, largest raft.db {largest:,.0f} MB, {copies} full copies received")
            if not cuts:
                errors.append(f"node {node.node_id} never cut its log")
            if not node.running or node.paused:
                errors.append(f"node {node.node_id} is not running\n{node.tail()}")
        try:
            self._cluster.wait_applied(LEADER_SECONDS)
        except (ServerError, OSError) as error:
            errors.append(f"a node did not catch up: {error}")
        for error in errors:
            say(f"Failed: {error}")
        if not errors:
            say("Every node has cut its log and has caught up.")
        return not errors

    def _import(self) -> None:
        # rqlite compresses its log, so the events are random.
        rows = [(f"import-{n % 10}", secrets.token_urlsafe(EVENT_BYTES * 3 // 4)) for n in range(ROUND)]
        seconds = ROUND * EVENT_BYTES / 1e6 / self._rate
        while not self._stop.is_set():
            # A fault can also hit the opening and the closing.
            with suppress(rqfast.RqfastError), rqfast.connect(self._url, queue=QUEUE, timeout=TIMEOUT) as queue:
                while not self._stop.is_set():
                    end = time.monotonic() + seconds
                    try:
                        queue.purge(everything=True)
                        queue.publish_many(rows)
                        self._rounds["stored"] += 1
                    except rqfast.RqfastError:
                        self._rounds["failed"] += 1
                    self._stop.wait(max(0.0, end - time.monotonic()))
            self._stop.wait(seconds)

    def _watch(self) -> None:
        while not self._stop.wait(SAMPLE_SECONDS):
            self._sample()

    def _sample(self) -> None:
        for node in self._cluster.nodes:
            with suppress(OSError, http.client.HTTPException, ValueError):  # The node may be down.
                self._largest[node] = max(self._largest[node], (node.folder / "data" / "raft.db").stat().st_size)
                # The counters restart with the process. A snapshot because of a large WAL also counts as a user's.
                pid = node.pid
                counters = json.loads(node.request("GET", "/debug/vars", timeout=1)[1])["store"]
                if pid == node.pid:
                    self._cuts[node][pid] = counters["num_user_snapshots"] - counters["num_wal_snapshots"]
