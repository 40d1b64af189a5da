"""Notices when a few deep groups hold a subscription back, and names the option that helps."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable

from ..delivery import Delivery
from ..subscription import Subscription
from .room import Settled

log: logging.Logger = logging.getLogger("rqfast.worker")

# The groups are deep if each of this many claims in a row finds messages that were there before the first.
MIN_CLAIMS = 200
# More groups than these fill the requests well enough.
MAX_GROUPS = 64


class DeepGroups:
    """Watches the claims of one subscription, and logs at most once. `now` returns the queue's time."""

    def __init__(self, subscription: Subscription, now: Callable[[], float]) -> None:
        self._subscription = subscription
        self._now = now
        self._is_over = subscription.run is not None or subscription.inbox is not None or subscription.max_attempts == 1
        self._groups: set[str] = set()
        self._claims = self._messages = 0
        self._since = self._started = self._handler_seconds = 0.0

    def on_claimed(self, claimed: list[Delivery], settled: Settled, handler_seconds: float) -> None:
        """Learn from a claim and the settlements of its request. `handler_seconds` is the total so far."""
        if self._is_over or not claimed:
            return
        if not self._claims:
            self._groups.clear()
            self._messages = 0
            self._since, self._started, self._handler_seconds = self._now(), time.monotonic(), handler_seconds
        self._groups.update([one.message.group_id for one in claimed[: MAX_GROUPS + 1]])
        self._claims += 1
        self._messages += len(claimed)
        is_backlog = (getattr(claimed[0].message, "published_at", None) or 0.0) <= self._since
        # Retries and commits of other things would not be faster in a run.
        if len(self._groups) > MAX_GROUPS or not is_backlog or not settled.are_plain_acks:
            self._claims = 0
        elif self._claims == MIN_CLAIMS:
            self._claims = 0
            self._judge(handler_seconds - self._handler_seconds)

    def _judge(self, handler_seconds: float) -> None:
        batch = self._subscription.batch
        if batch is not None:
            self._is_over = 2 * len(self._groups) <= batch
        else:
            # A run saves the commits, so it only helps if they take longer than the handlers.
            self._is_over = 2 * handler_seconds / self._messages < (time.monotonic() - self._started) / MIN_CLAIMS
        if self._is_over:
            log.warning(
                "%s: a backlog in %s slows this subscription, because each claim takes only one message of a group; "
                "pass run=%d to claim many at once",
                self._subscription.name,
                "one group" if len(self._groups) == 1 else f"{len(self._groups)} groups",
                batch or 100,
            )
