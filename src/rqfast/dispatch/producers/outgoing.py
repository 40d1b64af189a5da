"""Decides how long producers wait for their streams, and which errors they get. docs/internals/design.md has the rules.

It does no I/O and never sleeps. A method that must wait is a generator of `WaitUntil`s for a thread or a task.
"""

from __future__ import annotations

import logging
import math
import os
import time
from collections.abc import Callable, Generator, Iterable, Iterator
from contextlib import contextmanager
from copy import copy
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypeAlias

from ..._core import Batch, Batcher, DeferredResult, Failures, Operation, Publish, Stream, Streams, calls_made
from ...arguments.options import TransportOptions
from ...errors import Closed, Locked, OutcomeUnknown, RqfastError, Unavailable
from ...texts.text import count

# The bytes that wait in the background, and those of each `publish_many`.
MAX_BUFFER = 16 << 20
# The delay before the calls of streams are sent again to a file that refused them, in seconds.
RETRY_DELAY = 0.05

log: logging.Logger = logging.getLogger("rqfast")


class WaitUntil(NamedTuple):
    """Wait until `is_over` returns True, for at most `seconds`."""

    is_over: Callable[[], bool]
    seconds: float = math.inf


Steps: TypeAlias = Generator[WaitUntil, None, None]


@dataclass(eq=False, slots=True)
class Wait:
    """Somebody who waits for the database.

    Attributes:
        owner: the stream whose timeout counts.
        gives_up: returns the streams that it gives up when it times out.
        up_to: it gives up only the calls up to this number. None means all.
        error: is set when it has timed out.
    """

    owner: Stream
    gives_up: Callable[[], Iterable[Stream]] = tuple
    up_to: int | None = None
    since: float = field(default_factory=time.monotonic)
    error: RqfastError | None = None


class Outgoing:
    """The streams of one connection in one process, and those who wait for them.

    Args:
        timeout: how long a wait may last without progress, in seconds.
        name: names the queue in the log.

    Attributes:
        stalled_since: the monotonic time since which requests end without an answer, or infinity.
        stalled_at_exit: how many seconds the end of the program has waited in vain. Closing waits that much less.
    """

    def __init__(self, options: TransportOptions, timeout: float, name: str) -> None:
        self.logs_lost: bool = options.lost == "warn"
        self.streams: Streams = Streams(options.max_in_flight, MAX_BUFFER, self.logs_lost)
        self.timeout: float = timeout
        self.name: str = name
        self.pid: int = os.getpid()
        self.stalled_since: float = math.inf
        self.stalled_at_exit: float = 0.0
        self._waits: set[Wait] = set()
        # It stands for callers that are neither a thread nor a task.
        self._nobody = self.new_stream()
        self._has_warned = False
        self._warning = ""

    def new_stream(self) -> Stream:
        return Stream(self.streams, self.timeout)

    def own_stream(self) -> Stream:
        """Return the stream of this thread or task."""
        raise NotImplementedError

    def check(self, calls: Iterable[Publish]) -> None:
        """Raise if one of these messages would be stored behind a failed one. Call it in their thread or task."""
        if self.streams.had_fences and self.pid == os.getpid():
            stream = self.own_stream()
            for call in calls:
                stream.check(call)

    @contextmanager
    def waiting(self, wait: Wait) -> Iterator[Wait]:
        """Let a wait time out while the block runs."""
        try:
            self._waits.add(wait)
            yield wait
        finally:
            self._waits.discard(wait)

    # -- what dispatchers report ----------------------------------------------------------------------------

    def update(self) -> None:
        """Remove the calls that have ended, and wake those who wait. Hold no lock, because it can log."""
        self.streams.advance()
        if warning := self._warning:
            self._warning = ""
            log.warning("%s", warning)

    def on_progress(self) -> None:
        self.stalled_since, self._has_warned = math.inf, False

    def on_blocked(self, seconds: float) -> None:
        """Do not count the time during which this process could not send."""
        self.stalled_since += seconds
        for wait in list(self._waits):
            wait.since += seconds

    def on_outage(self, error: RqfastError) -> None:
        """End the waits that have timed out. The database has made no progress for `timeout`."""
        now, waits = time.monotonic(), [*self._waits, *self._waits_for_futures()]
        for wait in waits:
            if now - wait.since >= wait.owner.timeout:
                wait.error = error
                for stream in wait.gives_up():
                    stream.give_up(calls_made() if wait.up_to is None else wait.up_to, error)
        if self.streams.active and not self._has_warned and all(wait.owner.timeout == math.inf for wait in waits):
            self._has_warned = True
            waiting = count(sum(map(len, list(self.streams.active))), "call waits", "calls wait")
            self._warning = f"{self.name} does not answer; {waiting} in this process until it does"

    def _waits_for_futures(self) -> Iterator[Wait]:
        for stream in self._background():
            since = min(map(_waited_since, stream.unfinished()), default=math.inf)
            if since < math.inf:
                yield Wait(stream, [stream].copy, since=since)

    def keep_waiting(self, batcher: Batcher, batch: Batch, error: RqfastError, unavailable: Unavailable) -> None:
        """Fail what cannot wait any longer, after the database gave no result for a batch.

        Args:
            error: the error for the calls of the batch.
            unavailable: the error for calls that were not sent.
        """
        self._on_no_result(batch, unavailable)
        batch.reject_impatient(error)
        # The batch may be repeated for hours. The calls behind it must not wait for that.
        self._reject_late(batcher, self.stalled_since, unavailable)

    def on_unavailable(self, batcher: Batcher, batch: Batch, error: Unavailable, began: float) -> bool:
        """Put back or fail the calls of a batch that was not applied. Return whether the next one needs a pause."""
        if isinstance(error, Locked):
            self._wait_for_lock(batcher, batch, error, began)
            return batcher.waiting() > 0
        self.keep_waiting(batcher, batch, error, error)
        if has_callers := batch.has_callers:
            batcher.put_back(batch)
        return has_callers

    def _wait_for_lock(self, batcher: Batcher, batch: Batch, locked: Locked, began: float) -> None:
        """Put back a batch that has met a locked file since `began`. Fail the calls whose own time is over."""
        error = Unavailable(str(locked))
        self._on_no_result(batch, error)
        batcher.set_deadlines(time.monotonic() + self.timeout)
        batcher.put_back(batch)
        batcher.set_deadlines(began + self.timeout)
        self._reject_late(batcher, locked.since, error)

    def _on_no_result(self, batch: Batch, error: Unavailable) -> None:
        self.stalled_since = min(self.stalled_since, batch.since)
        if time.monotonic() - self.stalled_since >= self.timeout:
            self.on_outage(error)

    def _reject_late(self, batcher: Batcher, stalled_since: float, error: Unavailable) -> None:
        now = time.monotonic()
        batcher.set_deadlines(now + self.timeout)
        # The time that a call has waited behind batches that succeeded does not count.
        if now - stalled_since >= self.timeout:
            batcher.reject_late(now, error)

    # -- waiting ----------------------------------------------------------------------------------------------

    def _background(self) -> list[Stream]:
        return [stream for stream in list(self.streams.active) if stream.is_background]

    def _has_ended(self, up_to: int, stream: Stream | None = None) -> bool:
        """Return whether the calls in the background up to this number have ended, or those of one stream."""
        return self.streams.oldest > up_to if stream is None else stream.has_ended(up_to)

    def until(self, is_over: Callable[[], bool]) -> Generator[WaitUntil, None, RqfastError | None]:
        """Wait without giving up any call. Return the error if that times out."""
        with self.waiting(Wait(self._nobody)) as wait:
            yield WaitUntil(lambda: is_over() or wait.error is not None)
        return None if is_over() else wait.error

    def finish(self, up_to: int | None = None) -> Steps:
        """Wait for the calls in the background so far, or up to this number. Give them up if that times out."""
        last = calls_made() if up_to is None else up_to
        with self.waiting(Wait(self._nobody, self._background, last)):
            yield WaitUntil(lambda: self._has_ended(last))

    def flush(self, own: Stream) -> Steps:
        """Wait for the calls in the background so far, and raise the first error that was not reported."""
        # Read these now, because a task runs the steps later.
        return self._flush(own, calls_made(), self.streams.failures)

    def _flush(self, own: Stream, up_to: int, failures: Failures) -> Steps:
        with self.waiting(Wait(own, [own].copy, up_to)) as wait:
            yield WaitUntil(lambda: self._has_ended(up_to, own))
        if wait.error is None or not own.failures.count:
            wait.error = None
            yield from self.finish(up_to)
        # If this thread or task had to give up its calls, the others keep theirs.
        is_complete = wait.error is None or not any(
            call.made <= up_to for stream in self._background() for call in stream.unfinished()[:1]
        )
        if (error := self.take_error(own, failures, is_complete)) is not None:
            raise error

    def begin_closing(self) -> None:
        """Refuse new calls, and give up all streams after `timeout` without progress."""
        self.streams.is_closed = True
        self._waits.add(Wait(self._nobody, self.streams.active.copy, since=time.monotonic() - self.stalled_at_exit))

    @contextmanager
    def closing(self, send_rows: Callable[[Any], None]) -> Iterator[None]:
        """Close while the block finishes the streams. Then fail what is left."""
        try:
            self.begin_closing()
            for stream in list(self.streams.active):
                if not stream.is_background:
                    send_rows(stream)
            yield
        finally:
            self.abort()

    def abort(self) -> None:
        """Fail the calls that have no result, because nothing sends them any more."""
        self.streams.is_closed = True
        self.streams.abort(
            Closed("the transport was closed before this call was sent; nothing was applied"),
            OutcomeUnknown("the transport was closed while this call was in flight; it may have taken effect"),
        )

    # -- errors -----------------------------------------------------------------------------------------------

    def take_error(self, own: Stream, earlier: Failures | None = None, is_complete: bool = True) -> RqfastError | None:
        """Return one error for the failures that were not reported, or that `own` has not seen. Lift their fences.

        Args:
            earlier: the connection's failures when the wait began. Another thread may have reported them meanwhile.
            is_complete: all calls that the caller has waited for have ended.
        """
        own.lift_all()
        found = [
            one for one in (_take(own, len(own)), earlier, _take(self.streams, self.streams.count)) if one and one.count
        ]
        if not found:
            return None
        first, most = found[0].error, max(reversed(found), key=lambda one: one.count)
        error = copy(first) if isinstance(first, RqfastError) else RqfastError(f"a call failed: {first!r}")
        if isinstance(error, Unavailable) and (not is_complete or any(one.unknown for one in found)):
            error = OutcomeUnknown(
                f"some calls in the background failed, and others may take effect; the first: {first}"
            )
        error.__cause__ = first
        error.add_note(f"{most.count} of {most.started} calls in the background failed; this is the first failure")
        if most.count < most.started:
            error.add_note("the other calls may have taken effect, so repeat only those that failed")
        return error

    def log_unreported(self) -> None:
        """Log what was not stored, after a close that cannot raise an error."""
        log_unreported(self.streams, self.name, self.pid, were_closed=True)


def log_unreported(streams: Streams, name: str, pid: int, *, were_closed: bool = False) -> None:
    """Log the calls in the background that have failed or were left behind. A child process leaves that to `pid`."""
    if pid != os.getpid():
        return
    failures = _take(streams, streams.count)
    active = [] if were_closed else list(streams.active)
    left = [call for stream in active if stream.is_background for call in stream.unfinished()]
    messages = failures.messages + sum(isinstance(call, Publish) for call in left)
    acks = failures.count + len(left) - messages
    if not messages and not acks:
        return
    lost = [f"{count(messages, 'message was', 'messages were')} not stored"] if messages else []
    lost += [f"{count(acks, 'ack was', 'acks were')} not committed"] if acks else []
    unknown = failures.unknown + sum(call.is_sent for call in left)
    maybe = f" ({unknown:,} of them may have been)" if unknown else ""
    cause = failures.error or "the connection was not closed; call close() or use `with`"
    log.error("%s: %s%s: %s", name, " and ".join(lost), maybe, cause)


def with_notes(error: BaseException) -> str:
    """Return the text of an error from `take_error` for the log. Its note has the count."""
    return "; ".join([str(error), *getattr(error, "__notes__", ())])


def _take(owner: Stream | Streams, unfinished: int) -> Failures:
    """Return the failures since the last report, and count again."""
    failures = owner.failures
    if failures.count:
        owner.failures = Failures()
    owner.failures.started = unfinished
    return failures


def _waited_since(call: Operation) -> float:
    future = call.future.future if isinstance(call.future, DeferredResult) else call.future
    # Another thread may have just cancelled it.
    return math.inf if future is None else float(future.waited_since)
