"""Decides how large the requests of one client may be. It does no I/O."""

from __future__ import annotations

# The largest body in bytes. nginx refuses more than 1 MiB by default.
MAX_BODY = 1_000_000
# The largest body until the link is measured. It is small, because if a request is withdrawn as too slow, those in
# flight behind it are wasted too.
FIRST_BODY = 300_000
# A request of this size is never split, because its statements alone can be half as large.
MIN_BODY = 8_000
# A large request that has no reply after this many seconds, or after a quarter of the timeout, is slow.
SLOW_SECONDS = 2.0


class RequestSize:
    """The size that proxies accept and that the link carries in time.

    A batch knows the bytes of its messages, its `size`. Its `body` is larger, by escapes and by rows that several
    statements take. So the last full request says how much larger.

    Attributes:
        slow: after how many seconds a large request is slow. If it is also silent, it is given up for smaller ones.
        max_size: the size at which a batch is full.
    """

    def __init__(self, timeout: float) -> None:
        self.slow: float = min(SLOW_SECONDS, timeout / 4)
        self._accepted, self._carried = MAX_BODY, FIRST_BODY
        # The size of a body divided by the size of its messages. JSON events with their quotes escaped stay below this
        # first guess, so the first request need not be split and built again.
        self._growth = 1.4
        self._update()

    def _update(self) -> None:
        self._max_body = min(self._accepted, self._carried)
        self.max_size: int = max(1, int(0.95 * self._max_body / self._growth))

    def fits(self, size: int, body: int) -> bool:
        """Return whether a request may be sent. If not, `max_size` is now below `size`."""
        if body > self._max_body or size > self.max_size / 2:
            self._growth = body / max(1, size)
            self._update()
        return body <= self._max_body

    def on_refused(self, size: int, body: int) -> None:
        """Halve the requests for good, after a proxy has refused one."""
        self._accepted = max(MIN_BODY // 2, min(self._accepted, body // 2))
        self._update()
        self.fits(size, body)

    def on_slow(self, size: int, body: int) -> None:
        """Send much less, after an empty request has overtaken a large one."""
        self._carried = max(MIN_BODY // 2, min(self._carried, body // 8))
        self._update()
        self.fits(size, body)

    def on_reply(self, body: int, seconds: float) -> None:
        """Send less after a slow request, and more after a quick one. `seconds` excludes the round trip."""
        factor = min(5, 0.4 * self.slow / max(seconds, 1e-6))
        if body * factor > self._carried or (seconds > self.slow and body > MIN_BODY):
            self._carried = max(MIN_BODY // 2, min(MAX_BODY, int(body * factor)))
            self._update()
