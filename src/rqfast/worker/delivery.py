"""The state of one message in a worker."""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections.abc import Awaitable, Callable, Sequence
from contextvars import Context
from dataclasses import dataclass
from enum import Enum, auto
from threading import Lock
from typing import TYPE_CHECKING, Any, TypeAlias, TypeVar

from .._core import Lease
from ..errors import LeaseLost
from .outages import OUTAGES, OutageBackoff, comes_from_outage
from .progress import Progress

if TYPE_CHECKING:
    from ..inbox.row import Row
    from .outcomes import Outcome
    from .sources import MessageSource
    from .subscription import Subscription
    from .threads import DaemonThreadPool

log: logging.Logger = logging.getLogger("rqfast.worker")

T = TypeVar("T")

Claimed: TypeAlias = "Lease[Any] | Row"
"""A claimed message: a lease of the queue, or a row of a table."""

# Two threads of a handler may need its `Progress` at once.
_progress_lock = Lock()


class State(Enum):
    """How far the worker is with a message."""

    CLAIMED = auto()
    """The handler has not been called yet."""
    RUNNING = auto()
    """The handler is running."""
    SETTLING = auto()
    """The handler has ended, and the outcome is being decided and saved."""
    FINISHED = auto()
    """The message was settled, lost or unclaimed. A later result is discarded."""


@dataclass(slots=True, eq=False)
class Delivery:
    """One delivery of a message, from its claim until it is settled, lost or unclaimed.

    Attributes:
        task: the slot that handles the message, or the claim loop before that.
        threads: run the plain functions of an async handler's steps.
        lease_lost: whether another worker may have the message now.
        duration: how long the handler ran, in seconds.
        error: the exception of the handler or of the decoder.
        has_returned: whether the handler has ended without an exception.
        rest: the messages behind it in its run that have no delivery of their own. An ack covers them too.
        position: its place in its run.
        held_since: when it began to wait for a slot, on the queue's clock.
        goes_first: whether it starts before the other held messages.
        needs_slot: whether `DirectCalls` must leave it to a slot.
        is_suspect: whether it may have crashed a process. See `suspects.py`.
        trial: the name of its stored trial, or "".
        outcome: what is saved for it. None until that is decided.
        context: the context variables that hooks have left after the call. Their later methods see them.
        may_be_settled: whether a try to save the outcome had no result.
        was_refused: whether the database has refused an earlier outcome.
    """

    message: Claimed
    subscription: Subscription
    source: MessageSource
    task: asyncio.Task[None]
    threads: DaemonThreadPool
    state: State = State.CLAIMED
    lease_lost: bool = False
    duration: float = 0.0
    error: BaseException | None = None
    has_returned: bool = False
    rest: Sequence[Claimed] = ()
    position: int = 0
    held_since: float = 0.0
    goes_first: bool = False
    needs_slot: bool = False
    is_suspect: bool = False
    trial: str = ""
    outcome: Outcome | None = None
    context: Context | None = None
    may_be_settled: bool = False
    was_refused: bool = False
    _started: float = -math.inf
    _progress: Progress | None = None

    @property
    def progress(self) -> Progress:
        """The state of its steps, effects and timeout. Most handlers have none, so this creates it."""
        return self._progress or self._create_progress()

    def _create_progress(self) -> Progress:
        with _progress_lock:
            self._progress = self._progress or Progress(self.subscription.timeout)
            return self._progress

    @property
    def is_overdue(self) -> bool:
        return self._progress is not None and self._progress.is_overdue

    @property
    def has_effects(self) -> bool:
        """Whether the handler has collected messages or statements for its Ack."""
        return self._progress is not None and bool(self._progress.publish or self._progress.statements)

    @property
    def group_id(self) -> str:
        return self.message.group_id

    @property
    def size(self) -> int:
        """How many messages it stands for."""
        return 1 + len(self.rest)

    @property
    def has_started(self) -> bool:
        return self._started > -math.inf

    @property
    def runs_alone(self) -> bool:
        """Whether it is a suspect, or has crashed in its trial."""
        return self.is_suspect or bool(self.trial)

    def start(self) -> None:
        self.state = State.RUNNING
        self._started = time.monotonic()

    def end(self) -> None:
        self.duration = time.monotonic() - self._started
        if self.state is State.RUNNING:
            self.state = State.SETTLING

    def share_call(self, other: Delivery) -> None:
        """Note that this message was in the same calls of the handler as another one."""
        self.state, self.lease_lost, self.has_returned = other.state, other.lease_lost, other.has_returned
        self._started, self.duration = other._started, other.duration

    @property
    def seconds_since_start(self) -> float:
        """How long ago the handler was called. 0 if it was not."""
        return time.monotonic() - self._started if self.has_started else 0.0

    @property
    def settling_seconds(self) -> float | None:
        """How long ago the handler ended, in seconds. None if it was not called."""
        return time.monotonic() - self._started - self.duration if self.has_started else None

    def fail(self, error: BaseException) -> None:
        """Note why the handler failed, and discard what it wanted to commit."""
        self.error = error
        if self.has_effects:
            self.progress.publish, self.progress.statements = [], []

    async def extend(self, visibility: float) -> float:
        """Extend the lease to `visibility` seconds from now, and return its new end on the queue's clock.

        Raises:
            LeaseLost: the lease no longer holds the message.
        """
        if await self.call_queue("extend the lease", lambda: self.source.extend([self.message], visibility)):
            self.lease_lost = True
            raise LeaseLost(self.message.seq, self.message.group_id, "extend")
        return self.message.expires_at

    async def call_queue(self, what: str, call: Callable[[], Awaitable[T]]) -> T:
        """Make a call for the handler, and repeat it for as long as an outage lasts. The log names it by `what`."""
        backoff = OutageBackoff()
        with self.progress.waiting_for_queue():
            while True:
                try:
                    return await call()
                except OUTAGES as error:
                    if self.state is State.FINISHED:
                        raise
                    log.warning("could not %s of %s, retrying: %s", what, self, error, extra=self.log_fields)
                await backoff.wait()

    def is_outage(self, error: BaseException) -> bool:
        """Return whether the handler has failed because the worker's own database did not answer."""
        return comes_from_outage(error) and self.has_started and self.source.has_failed_since(self._started)

    @property
    def overdue_text(self) -> str:
        return f"{self.subscription.name}: {self} has run for more than {self.subscription.timeout:g} s"

    @property
    def log_fields(self) -> dict[str, Any]:
        """Fields for log formatters that identify the message."""
        return {"group": self.message.group_id, "seq": self.message.seq, "attempt": self.message.attempts}

    def __str__(self) -> str:
        limit = self.subscription.max_attempts
        of = "" if limit is None else f" of {limit}"
        return f"message {self.message.seq} of {self.message.group_id!r} (attempt {self.message.attempts}{of})"

    def __repr__(self) -> str:
        message = self.message
        return f"<Delivery group={message.group_id!r} id={message.seq!r} attempt={message.attempts}>"


def messages_of(deliveries: Sequence[Delivery]) -> list[Claimed]:
    """Return all messages that these deliveries stand for, in order."""
    messages: list[Claimed] = []
    for delivery in deliveries:
        messages.append(delivery.message)
        messages += delivery.rest
    return messages
