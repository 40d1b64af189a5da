"""The data of `rqfast top`, polled in a thread, so that keys work while a cluster does not answer."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

from ...errors import RqfastError, Unavailable
from ...messages import GroupInfo, Stats
from ...transport.operating.stalls import StallWatch
from ...transport.operating.subscriptions import read_subscriptions
from ...transport.sync import Transport
from ...verify.cluster import ClusterState, read_cluster
from ...verify.report import NodeState
from ..common.database import resolve_database
from ..common.hub_status import hub_state
from ..common.text import describe_error

# The maximum part of the time in which the database works for `rqfast top`.
MAX_LOAD = 0.25
HISTORY = 60
# Data is old after this many intervals without an update.
OLD_AFTER = 2
MAX_GROUPS = 100


@dataclass(slots=True)
class Snapshot:
    """The newest data.

    Attributes:
        every: The seconds between two updates.
        stats: The queue. None before the first update.
        groups: The first groups of the queue.
        last_seq: The id of the newest message. It rises by one with each message.
        nodes: The nodes of the cluster when they were last asked. Empty for a SQLite file.
        at: The time of the last successful update, on the monotonic clock.
        error: Why the last update failed, or "".
        nodes_error: Why the nodes are unknown, or "".
        hub: The state of the hub that RQFAST_HUB names, or "".
        history: How many messages per second were published, and how many left the queue. The newest pair is the last.
        paused_subscriptions: Their names.
        is_stalled: Whether a ready message waits, without a worker or any sign of work.
    """

    every: float = 1.0
    stats: Stats | None = None
    groups: Sequence[GroupInfo] = ()
    last_seq: int = 0
    nodes: Sequence[NodeState] = ()
    at: float = 0.0
    error: str = ""
    nodes_error: str = ""
    hub: str = ""
    history: tuple[tuple[float, float], ...] = ()
    paused_subscriptions: Sequence[str] = ()
    is_stalled: bool = False

    def is_old(self, now: float) -> bool:
        """Return True if an update is overdue."""
        return self.stats is not None and now - self.at > OLD_AFTER * self.every

    def knows_nodes(self, now: float) -> bool:
        """Return True if the state of the nodes is up to date."""
        return not self.nodes_error and (bool(self.error) or not self.is_old(now))


class TopPoller:
    """Reads the data of a queue at regular intervals.

    Attributes:
        data: The newest data. Each update replaces the object.
        order: How the groups are sorted.

    Args:
        every: The seconds between two updates.
        now: The monotonic clock.
    """

    def __init__(
        self,
        transport: Transport[Any],
        url: str | None,
        queue: str | None,
        every: float,
        now: Callable[[], float] = time.monotonic,
    ) -> None:
        self._transport = transport
        self._where = resolve_database(url)
        self._queue = queue or None
        self._every = every
        self.now = now
        self._is_stopped = False
        self._wake = threading.Event()
        self._started_at = -math.inf
        self._stalls = StallWatch()
        self.data = Snapshot(every)
        self.order = "oldest"

    def run(self) -> None:
        while not self._is_stopped:
            self.poll()
            self.wait()

    def stop(self) -> None:
        """End `run` after its current update. Do not wait for it."""
        self._is_stopped = True
        self._wake.set()

    def refresh(self) -> None:
        self._wake.set()

    def wait(self) -> None:
        # A failed update did not load the database, so try again soon.
        every = self._every if self.data.error else self.data.every
        self._wake.wait(max(0.0, self._started_at + every - self.now()))
        self._wake.clear()

    def poll(self) -> None:
        start = self._started_at = self.now()
        before = self.data
        try:
            stats = self._transport.stats()
            groups = self._transport.groups(order=self.order, limit=MAX_GROUPS)
            paused = [one.name for one in read_subscriptions(self._transport) if one.paused]
            # Waiting for the nodes, which comes next, does not load the database.
            load = self.now() - start
            cluster = self._read_cluster()
            if cluster.last_seq is None:
                raise Unavailable("the cluster has lost its leader")
        except Exception as error:  # Show any error. The next update may work again.
            text = describe_error(error)
            self.data = replace(before, error=text, nodes_error=text)
            if self._where.is_rqlite and isinstance(error, Unavailable):
                with suppress(RqfastError):
                    cluster = self._read_cluster()
                    self.data = replace(self.data, nodes=cluster.nodes, nodes_error=cluster.error)
            return
        now, history = self.now(), before.history
        if before.stats is not None:
            seconds = max(now - before.at, 1e-3)
            published = cluster.last_seq - before.last_seq
            done = published - (stats.messages - before.stats.messages) - (stats.dead - before.stats.dead)
            history = (*history, (published / seconds, max(0, done) / seconds))[-HISTORY:]
        self.data = Snapshot(
            every=max(self._every, load / MAX_LOAD, now - start),
            stats=stats,
            groups=groups,
            last_seq=cluster.last_seq,
            nodes=before.nodes if cluster.error else cluster.nodes,
            at=now,
            nodes_error=cluster.error,
            hub=hub_state(),
            history=history,
            paused_subscriptions=paused,
            is_stalled=self._stalls.is_stalled(stats, now),
        )

    def _read_cluster(self) -> ClusterState:
        return read_cluster(self._where, self._queue, self.data.nodes)
