"""Decides when a claim is sent and when it polls first, so that a claim without a message writes nothing.

This is rule 10 in docs/reference/guarantees.md. The policy does no I/O. It learns from replies and polls, and also
sets the delay between polls.
"""

from __future__ import annotations

import math
import time

from ..._core import Claim

FIRST_PAUSE = 0.01
# Right after this client has claimed a message, the pause between polls is at most this part of `max_poll`, or
# `RECENT_PAUSE` seconds if that is more. With the full pause, the next message of a busy queue would wait for long.
RECENT_FRACTION, RECENT_PAUSE = 0.1, 0.05
# That limit on the pause rises with the time since the last claimed message, so that an idle client polls rarely. It
# reaches `max_poll` after this many seconds.
QUIET_SECONDS = 60.0


class PollPauses:
    """The pauses between polls that find nothing. They double, but stay short while messages have come recently."""

    def __init__(self, max_poll: float) -> None:
        self._max_poll = max_poll
        self._pause = FIRST_PAUSE
        self._claimed_at = -math.inf

    def restart(self) -> None:
        self._pause = FIRST_PAUSE

    def on_claimed(self) -> None:
        """Note that this client has claimed a message.

        The messages of other clients do not count. Otherwise each message would make all clients poll quickly.
        """
        self._claimed_at = time.monotonic()

    def next(self) -> float:
        fraction = max(RECENT_FRACTION, (time.monotonic() - self._claimed_at) / QUIET_SECONDS)
        pause, self._pause = self._pause, min(self._pause * 2, self._max_poll)
        return min(pause, self._max_poll, max(RECENT_PAUSE, fraction * self._max_poll))


class PollPolicy:
    """The polling state of a transport."""

    def __init__(self, max_poll: float) -> None:
        self.pauses: PollPauses = PollPauses(max_poll)
        self._claimable_priority = -1
        self._marked_priority = -1
        self._next_ready: float | None = None
        self._last_cleanup = -math.inf

    def claims_at_once(self, min_priority: int) -> bool:
        """Return True if a claim can be sent without polling first."""
        return self._claimable_priority >= min_priority

    def replied(self, claimable_priority: int | None, exhausted_priorities: list[int]) -> None:
        """Learn from a reply. `exhausted_priorities` has the `min_priority` of each unfilled claim."""
        if claimable_priority is not None:
            self._claimable_priority = self._marked_priority = claimable_priority
        if exhausted_priorities:
            self._claimable_priority = min(self._claimable_priority, min(exhausted_priorities) - 1)
        else:
            self.pauses.restart()

    def published(self, claimable_priority: int) -> None:
        """Learn from the reply to a publish. If it has left work, the next claim needs no poll."""
        self._claimable_priority = max(self._claimable_priority, claimable_priority)

    def may_find_more(self, claim: Claim) -> bool:
        """Return True if a claim found nothing, but should poll again before it says so.

        Its group may have reached a limit, which only the claim itself finds out. Then other groups are next. Or it
        has only woken groups of a lower priority, which became due before its own. That can take many requests, so
        only the claim of a worker continues.
        """
        options = claim.options
        wakes_all = claim.may_overtake and options.min_priority > 0
        return wakes_all or not options.takes_any_group or self._marked_priority >= options.min_priority

    def polled(self, work: bool, next_ready: float | None) -> None:
        """Learn from a poll. `next_ready` is when the next blocked group becomes ready, or a timer is due."""
        self._next_ready = next_ready or None
        if work:
            self.pauses.restart()

    def stirred(self) -> None:
        """Poll soon, after a publish or settlement here."""
        self.pauses.restart()

    def rest(self, now: float) -> float:
        """Return the delay before the next poll. It ends when the next group is ready."""
        pause = self.pauses.next()
        return pause if self._next_ready is None else min(pause, max(self._next_ready - now, 0.0) + 0.001)

    def cleanup_due(self, exhausted_priorities: list[int], monotonic: float) -> int | None:
        """Return the min_priority for the next cleanup, at most once a second."""
        if not exhausted_priorities or monotonic - self._last_cleanup < 1.0:
            return None
        self._last_cleanup = monotonic
        return min(exhausted_priorities)
