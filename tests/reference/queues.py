"""A queue of the legacy client on a real server."""

from __future__ import annotations

import time
from collections.abc import Callable

from bench.reference import Lease
from tests.support.cluster import Cluster
from tests.support.plain import Plain, open_plain


class PlainQueue:
    """The only queue that the legacy client supports."""

    def __init__(self, cluster: Cluster, colour: str) -> None:
        self.cluster, self.colour = cluster, colour
        self.url = cluster.url
        self._open: list[Plain] = []

    def open(self, clock: Callable[[], float] = time.time, url: str | None = None) -> Plain:
        """Open a client that is closed when the test ends."""
        plain = open_plain(url or self.url, self.colour, clock)
        self._open.append(plain)
        return plain

    def close(self) -> None:
        for plain in self._open:
            plain.close()


def take(plain: Plain, visibility: float = 30.0, min_priority: int = 0) -> Lease:
    """Claim a message that must exist."""
    lease = plain.claim("worker", visibility, min_priority)
    assert lease is not None
    return lease
