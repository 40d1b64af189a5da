"""Decides how many messages a claim takes over a slow link. Workers and `claim_ahead` share this. It does no I/O."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Any

from ..._core import Lease, event_size

# The reply to a claim should cross the link in this many seconds, and in this part of its lease.
TARGET_SECONDS, LEASE_FRACTION = 2.0, 0.25
# After a quick reply, the next claim may take this many times as much.
GROWTH = 8
# Each claim may take this many bytes of events. Less would not help if other claims have made the reply slow.
MIN_BYTES = 16_000


class ClaimSize:
    """The limit of a series of claims. There is none until a reply has taken too long.

    It follows the time of whole replies. So it needs no rate, and claims that share the link all shrink.

    Attributes:
        limit: how many messages a claim may take.
        is_slow: whether the last reply was slow.
    """

    def __init__(self, visibility: float) -> None:
        self._target = min(TARGET_SECONDS, visibility * LEASE_FRACTION)
        self.limit: int = sys.maxsize
        self.is_slow: bool = False

    def is_link_full(self, seconds: float) -> bool:
        """Return whether another claim would only delay those in flight, which have met a download of `seconds`."""
        return self.is_slow or seconds > self._target

    def learn(self, asked: int, messages: Sequence[Any], seconds: float) -> None:
        """Learn from a claim of `asked` messages. `seconds` is the longest slow download during it, or 0."""
        if seconds > self._target:
            # A slow claim ends empty if its leases have ended on the way and other workers have taken the messages.
            # Then estimate from the number that it asked for.
            fitting = (len(messages) or asked) * self._target / seconds
            least = len(messages) * MIN_BYTES / max(1, sum(map(payload_size, messages)))
            self.limit = max(1, int(fitting), min(int(least), len(messages) * GROWTH))
        else:
            growth = min(GROWTH, self._target / seconds) if seconds else GROWTH
            self.limit = max(self.limit, int(len(messages) * growth))
        self.is_slow = seconds > 0 and self.limit < sys.maxsize


def payload_size(message: Any) -> int:
    """Return about how many bytes the event of a lease or of a row has."""
    if type(message) is Lease:
        return event_size(message)
    return len(message.raw) if isinstance(message.raw, str | bytes) else 0
