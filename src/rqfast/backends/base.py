"""The interface between dispatcher and database."""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Hashable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass
from typing import Any, Generic, Protocol, Self, TypeVar

from .._core import Batch, ClaimOptions, Publish, Reply, ReplySummary, Request
from ..errors import Unavailable
from ..sql import Statements
from .clock import QueueClock
from .commit_watch import CommitWatch
from .hub.client import HubClient

R = TypeVar("R")

# The rows of one statement.
Rows = list[list[Any]]
# Reads rows, given names and statements.
ReadFunction = Callable[[list[str], list[list[Any]]], Awaitable[list[Rows]]]
# Whether a claim would find a message now, and when the next group or timer is due. None: unknown. 0: a timer is due.
WorkFound = tuple[bool, float | None]


@dataclass(frozen=True, slots=True)
class Query(Generic[R]):
    """Reads of one state of the database, and the function that turns their rows into a result.

    Attributes:
        names: names of the statements, for error messages.
        statements: `[text, *parameters]` of each statement.
        answer: turns the rows of all statements into the result.
        is_weak: whether the rows may be slightly out of date.
        may_be_slow: whether its time can grow with the data. It is not sent twice, and quick reads do not wait for it.
        follows_writes: whether it waits for the writes in flight, which can be applied even after their timeout.
    """

    names: list[str]
    statements: Rows
    answer: Callable[[list[Rows]], R]
    is_weak: bool = False
    may_be_slow: bool = False
    follows_writes: bool = False


class QueueInfo(Protocol):
    """What operations need to know about the queue of a transport. See `Backend`."""

    key: Hashable
    statements: Statements
    is_replicated: bool
    clock: QueueClock

    def now(self) -> float: ...
    def prepare_statement(self, statement: list[Any]) -> list[Any]: ...


class Lane(Protocol):
    """The sender of one batch that is in flight."""

    @property
    def may_be_applied(self) -> bool:
        """Whether the batch in flight may have taken effect."""

    @property
    def last_error(self) -> str:
        """Why the batch in flight has no result yet, "" if there was no error."""

    def seconds_still(self, batch: Batch) -> float:
        """Return how long ago the bytes of the batch or of its reply last moved on the link."""

    def end(self) -> None:
        """Note that the batch is finished or put back. Until then, `send` does not return for the batch behind it."""

    async def send(self, batch: Batch) -> Reply | None:
        """Run a batch and return the reply. Return None if it was not applied and never will be.

        Raises:
            Undecided: the outcome is not known yet. The same call again finds it out.
        """

    def stop_waiting(self) -> None:
        """Give up the batch in flight, because no caller waits for it any more."""


class LoneRequest(Protocol):
    """A batch that its calling thread sends. `hand_over` and `end_copy` run on the loop, the rest in that thread.

    Attributes:
        began: the monotonic time at which it was made.
        reply: is set just before `send` tries to keep the loan.
        is_on_loop: the loop has taken over what is left to do.
    """

    batch: Batch
    began: float
    reply: Reply | None
    is_on_loop: bool

    def begin(self) -> bool:
        """Take the loan for this request. Return False if another thread or the loop has it."""

    def send(self, on_late: Callable[[], bool]) -> Reply | None:
        """Send the first copy, and return its reply. Return None if the loop must continue, or already does.

        While the reply is late, `on_late` is called many times a second. It returns True to give up this copy.
        """

    def on_interrupt(self) -> None:
        """Note that an exception has ended the call."""

    def hand_over(self, lane: Lane) -> None:
        """Let a lane continue the request. The thread's copy stays open until `end_copy`."""

    def end_copy(self) -> None:
        """Give that lane the result of the thread's copy. If it has none, the reply counts as lost."""


class Loan(Protocol):
    """The right of blocking threads to send requests themselves, one at a time, `until` a monotonic time."""

    until: float

    def prepare(self, batch: Batch) -> LoneRequest | None:
        """Return the request of a batch, or None if the loop must send it. This works in any thread."""

    def recall(self) -> LoneRequest | None:
        """End the loan. Return the request that a thread has begun and not finished."""


class Backend(Protocol):
    """A database that runs batches for a dispatcher.

    A new backend also needs

    - transport classes next to `transport/sqlite.py`, and its URLs in `arguments/database_url.py` and
      `transport/connect.py`
    - its own case where `is_rqlite` chooses the database: in `maintenance/schema_admin.py`, `maintenance/backup.py`,
      `cli/`, `web/connection.py` and `adapters/django/backend.py`
    - an entry in `tests/support/backends.py` and in `tests/support/selection.py`

    `BlockingLoopDispatcher` makes blocking calls with any backend.

    Attributes:
        key: (kind of database, its place, queue), which identifies the queue within this process.
        location: the addresses of the nodes, or the path of the file, without credentials.
        statements: the SQL statements of the queue.
        overlaps: whether several batches can be in flight.
        hub: sends requests through a hub, if there is one.
        timeout: how long a call may take, in seconds.
        outage_timeout: how long a producer waits without progress, in seconds.
        now: returns the queue's time, in seconds since 1970.
        clock: has that time, and the time of day.
        is_replicated: whether several nodes apply each statement by themselves.
    """

    key: Hashable
    location: str
    statements: Statements
    overlaps: bool
    hub: HubClient
    timeout: float
    outage_timeout: float
    is_replicated: bool
    now: Callable[[], float]
    clock: QueueClock

    def pause(self) -> float:
        """Return the seconds until a batch may follow those in flight. Infinity means until one is sent or ends."""
        return math.inf

    def lend(self) -> Loan | None:
        """Return a loan if there can be one. No batch may be in flight, or begin before the loan is recalled."""
        return None

    def begin(self, batch: Batch, on_sent: Callable[[], None]) -> Lane:
        """Put a batch behind those in flight, even before `send` runs. `on_sent` says that another one may follow."""

    @property
    def max_request_size(self) -> int:
        """The size above which a request takes no more messages, in bytes. It can change with each request."""

    @property
    def opening_status(self) -> str:
        """What `open` is waiting for."""

    def prepare_statement(self, statement: list[Any]) -> list[Any]:
        """Convert a checked statement of the user, `[text, *parameters]`, to the form that this database takes."""

    def download_since(self, moment: float) -> float:
        """Return the longest time that a reply has spent on a slow link since this monotonic time, or 0."""
        return 0.0

    def give_way(self) -> None:
        """Release the GIL for a moment if a request in flight needs it.

        Otherwise, a series of quick handlers would keep the GIL, and the request would stall until all are done.
        """
        return

    def unavailable(self, reason: str) -> Unavailable:
        """Return the error for a call that was not applied."""

    def resolve(self, batch: Batch, reply: Reply) -> ReplySummary:
        """Give the operations of a batch their results."""

    async def recover(self, lane: Lane, batch: Batch) -> Reply | None:
        """End like `Lane.send`, after that was cancelled or its loop has ended. A clone can do this for its original.

        Raises:
            Undecided: the outcome is not known yet. The same call again finds it out.
        """

    def publish_on(self, connection: Any, operation: Publish) -> int:
        """Publish in a transaction that the user has opened, and return the message's id."""

    def clone(self) -> Self:
        """Return a second backend for the same queue, for another event loop. Close it before this one."""

    def clone_apart(self) -> Backend:
        """Like `clone`, but the second backend keeps working when this one is closed."""
        return self.clone()

    async def open(self) -> None:
        """Connect, and create the queue's tables if they are missing."""

    async def find_work(self, filters: list[ClaimOptions]) -> list[WorkFound]:
        """Return for each filter whether a claim would find a message."""

    def wake_on_commit(self, watch: CommitWatch, wake: Callable[[], None]) -> AbstractContextManager[None]:
        """Call `wake` on this loop when `watch` wants a poll during the block. Only a file shows commits cheaply."""
        return nullcontext()

    async def query(self, query: Query[R]) -> R:
        """Read one state of the database that includes every confirmed write, unless the query is weak."""

    @property
    def database_id(self) -> str:
        """Identifies the open database. Copies of a file have different ids."""

    async def run_together(self, requests: list[Request]) -> list[Reply]:
        """Run the requests of several lanes as one transaction, for a hub.

        Raises:
            OutcomeUnknown: the transaction may have been applied, or may still be.
            Unavailable: the database did not answer. Nothing was applied.
            RqfastError: the database refused the transaction. Nothing was applied.
        """

    async def lane_numbers(self, lanes: list[str]) -> dict[str, int]:
        """Return the number of the last applied request of each lane. A lane that is gone is missing."""

    def keep_log(self, is_kept: bool) -> None:
        """Say whether a client of the hub has `trim_log=False`. A file has no such log."""
        return

    def begin_upkeep(self) -> bool:
        """Return True once an hour if the caller must run `maintain`. A file does that between its transactions."""
        return False

    async def maintain(self) -> None:
        """Do the hourly upkeep."""
        return

    async def close(self) -> None:
        """Close all connections."""
