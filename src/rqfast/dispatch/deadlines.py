"""Decides which calls of an event loop have timed out, and which error is true for each."""

from __future__ import annotations

import asyncio
import math
from copy import copy
from itertools import islice

from .._core import Batch, Batcher
from ..backends.base import Backend, Lane
from ..errors import OutcomeUnknown, RqfastError, Unavailable
from .producers.outgoing import Outgoing

# A server's error text is cut to this length.
MAX_ERROR_TEXT = 200


class Deadlines:
    """The deadlines of one dispatcher's operations.

    Args:
        in_flight: the lane and the task of each batch, in their order.

    Attributes:
        failed_at: the monotonic time at which a call last failed because the database did not answer.
    """

    def __init__(
        self,
        backend: Backend,
        batcher: Batcher,
        outgoing: Outgoing,
        in_flight: dict[Batch, tuple[Lane, asyncio.Task[None]]],
    ) -> None:
        self._backend = backend
        self._batcher = batcher
        self._outgoing = outgoing
        self._in_flight = in_flight
        self._timeout = backend.timeout
        self.failed_at: float = -math.inf

    def postpone(self, seconds: float) -> None:
        """Do not count the time for which the loop was blocked."""
        self._outgoing.on_blocked(seconds)
        for batch in self._in_flight:
            batch.since += seconds

    def expire(self, now: float) -> None:
        """Fail the operations that timed out, and stop the requests that nobody waits for."""
        # Operations that arrived since the last run get their deadline now.
        deadline = now + self._timeout
        self._note_transfer(now)
        since = min([now, self._outgoing.stalled_since, *(batch.since for batch in self._in_flight)])
        if since + self._timeout <= now:
            self.failed_at = now
            self._outgoing.on_outage(self.not_sent_error())
        grace, last_error = since + self._timeout, ""
        for batch, (lane, _task) in self._in_flight.items():
            # A request cannot be applied before the earlier ones, so their error also explains its timeout.
            last_error = last_error or lane.last_error
            batch.set_deadline(deadline)
            is_over = batch.is_waited_for and batch.all_expired(now, grace)
            # When some calls time out, stop the request if it cannot have been applied. Its other calls then go into a
            # new one. A request that may be applied continues for its other callers, unless it has calls of streams.
            # Those can wait for hours, and the calls that timed out must not be repeated with them.
            can_stop = not lane.may_be_applied or batch.stream_calls > 0
            error = self._timeout_error(lane.may_be_applied, last_error)
            if has_expired := batch.expire(now, error, grace):
                self.failed_at = now
            if (has_expired and can_stop) or is_over:
                lane.stop_waiting()
        if expired := self._batcher.expire(now, deadline, grace):
            self.failed_at, error = now, self.not_sent_error()
            for operation in expired:
                operation.reject_caller(copy(error))

    def _note_transfer(self, now: float) -> None:
        """Count it as progress for all batches if the bytes of the first one move."""
        for first, (lane, _task) in islice(self._in_flight.items(), 1):
            if (moved_at := now - lane.seconds_still(first)) > first.since:
                self._outgoing.on_progress()
                for batch in self._in_flight:
                    batch.since = max(batch.since, moved_at)

    def not_sent_error(self) -> Unavailable:
        return self._backend.unavailable(f"the request was not sent within {self._outgoing.timeout:g} s")

    def _timeout_error(self, may_be_applied: bool, last_error: str) -> RqfastError:
        text = f"no result within {self._timeout:g} s"
        if last_error:
            text += f" (last error: {last_error[:MAX_ERROR_TEXT]})"
        if not may_be_applied:
            return self._backend.unavailable(text)
        return OutcomeUnknown(
            f"{text}; this call may have taken effect. A publish is safe to repeat if it has dedup_id= or resume=. "
            "A claimed message returns to the queue when its lease ends"
        )
