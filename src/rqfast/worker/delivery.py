"""The state of one message in a worker."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import TYPE_CHECKING, Any

from .._core import Lease
from ..errors import LeaseLost
from ..messages import PublishItem

if TYPE_CHECKING:
    from ..inbox.row import Row
    from .sources import MessageSource
    from .subscription import Subscription
    from .threads import DaemonThreadPool

# The delay between two tries while the database is down, in seconds. It doubles up to the maximum.
MIN_BACKOFF, MAX_BACKOFF = 0.05, 2.0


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
        message: the claimed message: a lease of the queue, or a row of a table.
        task: the task that handles the message.
        threads: run the plain functions of an async handler's steps.
        lease_lost: whether another worker may have the message now.
        duration: how long the handler ran, in seconds.
        error: the exception of the handler or of the decoder.
        publish: messages to publish with the Ack, collected by `Context.publish`.
        statements: statements to run with the Ack, collected by `Context.execute`.
        steps: the steps of this attempt, by name. None until the step has a result.
        saved: the saved results of steps, by name. None until they were read.
        unsavable: the errors of steps whose function has succeeded, but whose result can never be saved.
        time_limit: when the handler's time is over on the queue's clock, and what to call then. `TestWorker` needs it.
        has_returned: whether the handler has ended without an exception.
        is_overdue: whether the handler has exceeded its timeout and cannot be stopped.
    """

    message: Lease[Any] | Row
    subscription: Subscription
    source: MessageSource
    task: asyncio.Task[None]
    threads: DaemonThreadPool
    state: State = State.CLAIMED
    lease_lost: bool = False
    duration: float = 0.0
    error: BaseException | None = None
    publish: list[PublishItem] = field(default_factory=list)
    statements: list[Any] = field(default_factory=list)
    steps: dict[str, Any] = field(default_factory=dict)
    saved: dict[str, Any] | None = None
    unsavable: dict[str, Exception] = field(default_factory=dict)
    time_limit: tuple[float, Callable[[], None]] | None = None
    has_returned: bool = False
    is_overdue: bool = False
    _started: float = 0.0

    @property
    def has_started(self) -> bool:
        return self._started > 0

    def start(self) -> None:
        self.state = State.RUNNING
        self._started = time.monotonic()

    def end(self) -> None:
        self.duration = time.monotonic() - self._started
        if self.state is State.RUNNING:
            self.state = State.SETTLING

    @property
    def seconds_since_start(self) -> float:
        """How long ago the handler was called. 0 if it was not."""
        return time.monotonic() - self._started if self._started else 0.0

    @property
    def settling_seconds(self) -> float | None:
        """How long ago the handler ended, in seconds. None if it was not called."""
        return time.monotonic() - self._started - self.duration if self._started else None

    def fail(self, error: BaseException) -> None:
        """Note why the handler failed, and discard what it wanted to commit."""
        self.error = error
        self.publish, self.statements = [], []

    async def extend(self, visibility: float) -> float:
        """Extend the lease to `visibility` seconds from now, and return its new end on the queue's clock.

        Raises:
            LeaseLost: the lease no longer holds the message.
        """
        if await self.source.extend([self.message], visibility):
            self.lease_lost = True
            raise LeaseLost(self.message.seq, self.message.group_id, "extend")
        return self.message.expires_at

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
