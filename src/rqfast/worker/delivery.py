"""The state of one message in a worker."""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextvars import Context, copy_context
from dataclasses import dataclass
from enum import Enum, auto
from threading import Lock
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias, TypeVar

from .._core import Lease
from ..errors import LeaseLost
from .outages import OUTAGES, OutageBackoff, comes_from_outage
from .steps.progress import Progress

if TYPE_CHECKING:
    from ..inbox.row import Row
    from .call.threads import DaemonThreadPool
    from .outcomes import Outcome
    from .sources.sources import MessageSource
    from .subscription import Subscription

log: logging.Logger = logging.getLogger("rqfast.worker")

T = TypeVar("T")

Claimed: TypeAlias = "Lease[Any] | Row"
"""A claimed message: a lease of the queue, or a row of a table."""

# Two threads of a handler may need its `Progress` at once.
_progress_lock = Lock()

# From this many crashes on, a message can be a suspect.
SUSPECT_CRASHES = 2


class Past(NamedTuple):
    """What has become of the earlier attempts of a message. See `claim/crashes.py`.

    Attributes:
        failures: how many ended with a counted retry.
        crashes: how many were interrupted while a handler may have had the message.
        is_suspect: whether it has had a second crash, and no outcome since its last one.
        expires: when it expires, if no handler is known to have seen it.
    """

    failures: int
    crashes: int = 0
    is_suspect: bool = False
    expires: float | None = None


class State(Enum):
    """How far the worker is with a message."""

    CLAIMED = auto()
    """The handler has not been called yet."""
    STARTING = auto()
    """It counts as seen, and waits in its slot: until its start is saved, or for the next call of its batch."""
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
        rest: the messages behind it in its run that have no delivery of their own. An ack covers them too.
        position: its place in its run.
        held_since: when it began to wait for a slot, on the queue's clock.
        goes_first: whether it starts before the other held messages.
        past: its earlier attempts. None if it has none, or if this worker knows that all were failures.
        pasts: the same for all messages of its claim, by seq.
        outcome: what is saved for it. None until that is decided.
        context: the context variables that hooks have left after the call. Their later methods see them.
        variables: the context variables that the handler has left, if its call may have failed.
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
    rest: Sequence[Claimed] = ()
    position: int = 0
    held_since: float = 0.0
    goes_first: bool = False
    past: Past | None = None
    pasts: Mapping[Any, Past] | None = None
    outcome: Outcome | None = None
    context: Context | None = None
    variables: Context | None = None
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
    def is_in_thread(self) -> bool:
        """Whether a plain handler or the plain function of a step is working on it. Any thread may read this."""
        return self.has_started and any(self in one for one in self.threads.in_use.copy().values())

    @property
    def counted_attempt(self) -> int:
        """Which attempt this is for `max_attempts`. Interrupted ones do not count."""
        return self.message.attempts if self.past is None else self.past.failures + 1

    @property
    def crashes(self) -> int:
        return 0 if self.past is None else self.past.crashes

    @property
    def is_suspect(self) -> bool:
        return self.past is not None and self.past.is_suspect

    @property
    def is_exhausted(self) -> bool:
        """Whether it has had all the failures or all the crashes that `max_attempts` allows."""
        return max(self.counted_attempt, self.crashes) > (self.subscription.max_attempts or math.inf)

    @property
    def has_expired(self) -> bool:
        """Whether its time has ended after a crash. The lease of a first attempt knows that by itself."""
        expires = None if self.past is None else self.past.expires
        return expires is not None and not self.has_started and expires < self.source.now()

    def start(self) -> None:
        self.state = State.RUNNING
        self._started = time.monotonic()

    def end(self) -> None:
        self.duration = time.monotonic() - self._started
        if self.state is State.RUNNING:
            self.state = State.SETTLING

    def restart(self) -> None:
        """Prepare for another call in the same attempt."""
        if self.state is State.SETTLING:
            self.state = State.STARTING
        if self._progress is not None:
            self._progress.steps = {}

    def handler_variables(self) -> Context:
        """Return the context in which to report a failure."""
        return copy_context() if self.variables is None else self.variables.copy()

    def share_call(self, other: Delivery) -> None:
        """Note that this message was in the same calls of the handler as another one."""
        self.state, self.lease_lost, self.variables = other.state, other.lease_lost, other.variables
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
        of = "" if limit is None else f" of {limit + self.message.attempts - self.counted_attempt}"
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
