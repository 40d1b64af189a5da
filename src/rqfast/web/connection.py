"""The page's connection to one queue. It tells a slow answer from an outage."""

from collections.abc import Callable, Hashable
from dataclasses import replace
from threading import Lock
from typing import Any

from ..arguments.database_url import DatabaseUrl
from ..errors import Closed
from ..maintenance.schema_admin import refuse_old_file
from ..transport.connect import connect
from ..transport.sync import Transport
from ..verify.cluster import ClusterState, read_cluster
from .shared_reads import Reading, SharedReads

NO_LEADER = "The cluster has no leader. It continues when a majority of its nodes can talk to each other."
# Limits each call to a cluster, in seconds. Counting a large queue takes long.
TIMEOUT = 60.0
# If a read takes this many seconds, the page asks the nodes whether they still work.
CHECK_AFTER = 8.0


class Connection:
    """Opens a queue when it is first needed, so that the page also works without a leader."""

    def __init__(self, where: DatabaseUrl, queue: str | None) -> None:
        self._where = where
        self._queue = queue
        self.reads = SharedReads()
        # In an outage, all threads of `reads` may be waiting.
        self._checks = SharedReads()
        self._cluster = ClusterState(0)
        self._has_failed = False
        self._transport: Transport[Any] | None = None
        self._is_closed = False
        self._opening = Lock()

    @property
    def transport(self) -> Transport[Any]:
        """The open queue."""
        with self._opening:
            if self._is_closed:
                raise Closed("the page has closed this queue")
            if self._transport is None:
                refuse_old_file(self._where, self._queue or "")
                options = self._where.short_waits(2, timeout=TIMEOUT)
                self._transport = connect(self._where.url, queue=self._queue, create=False, **options)
            return self._transport

    def close(self) -> None:
        """Close the queue first, which ends the reads that wait for a leader."""
        with self._opening:
            self._is_closed = True
        if self._transport is not None:
            self._transport.close()
        self._checks.close()
        self.reads.close()

    def read[T](self, key: Hashable, read: Callable[[], T]) -> Reading[T]:
        """Return the newest result of a shared read. If it gets no answer because of an outage, name that."""
        reading = self.reads.get(key, read)
        if reading.error or reading.waited > CHECK_AFTER:
            outage = self.outage()
            return replace(reading, error=reading.error or outage)
        return reading

    def outage(self) -> str:
        """Return why the cluster cannot answer, or ""."""
        check = self.cluster()
        return check.error or (NO_LEADER if check.value and check.value.last_seq is None else "")

    def cluster(self) -> Reading[ClusterState]:
        """Return the state of the nodes. A SQLite file has none."""
        return self._checks.get("nodes", self._read_cluster) if self._where.is_rqlite else Reading(None, 0.0, "")

    def _read_cluster(self) -> ClusterState:
        had_failed, self._has_failed = self._has_failed, True
        found = read_cluster(self._where, self._queue, self._cluster.nodes)
        self._has_failed = found.last_seq is None
        if had_failed and not self._has_failed:
            # Reads that have waited for the cluster would count as heavy, and be repeated late.
            self.reads.expire()
        self._cluster = replace(found, nodes=found.nodes or self._cluster.nodes)
        return self._cluster
