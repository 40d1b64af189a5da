"""Internal transport calls for workers."""

from __future__ import annotations

import math
import time
from asyncio import Future
from collections.abc import Awaitable, Callable, Hashable, Iterable, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from .._core import (
    DEAD,
    MAX_LARGE,
    NACK,
    PARK,
    UNCLAIM,
    AdminOperation,
    Claim,
    ClaimFuture,
    Lease,
    ResultReader,
    Settlement,
    Transaction,
    acks_of,
    start_wait,
    unclaim,
)
from ..arguments import validation
from ..arguments.schedules import Rule
from ..backends.base import Query, ReadFunction
from ..backends.commit_watch import CommitWatch
from ..messages import PublishItem
from ..sql import Statements
from .operating.admin import json_list
from .publish_hooks import UNOBSERVED

if TYPE_CHECKING:
    from .aio import AsyncTransport


class WorkerApi:
    """The internal calls that workers need.

    Attributes:
        key: identifies the queue within this process.
        queue: name of the queue, None for the default one.
        statements: the SQL statements of the queue.
        now: returns the queue's time, in seconds since 1970.
        call_soon: runs a function on the transport's event loop, from any thread.
        read: reads rows that may be slightly out of date, given names and statements.
        query: runs a query.
        end_wait: lets a claim return nothing instead of waiting.
        unclaim_soon: unclaims leases in the background.
        has_failed_since: returns whether a call has met an outage since a monotonic time.
        download_since: returns the seconds of the longest slow download since a monotonic time, or 0.
        give_way: releases the GIL for a moment if a request needs it. Any thread may call it.
        has_own_decoder: whether the user has passed `decode=`.
        max_poll: the option of that name, in seconds.
        decode: turns the stored text of an event into the event.
        encode_step: turns the result of a step into JSON, given its name.
        time_of_day: returns the machine's time, or that of the option `clock`.
        run_timers: publishes the due runs of schedules and removes expired messages. Waiting claims do this too.
        clone: makes a second transport for the same queue, for another event loop. Close it before the first one.
        clone_apart: makes one that keeps working when the first one is closed.
    """

    def __init__(self, transport: AsyncTransport[Any]) -> None:
        self._backend = backend = transport._backend
        self._dispatcher = dispatcher = transport._dispatcher
        self._operations = transport._operations
        self.clone: Callable[[], AsyncTransport[Any]] = transport._clone
        self.clone_apart: Callable[[], AsyncTransport[Any]] = lambda: transport._with(
            transport._options, backend.clone_apart()
        )
        self.key: Hashable = backend.key
        self.queue: str | None = transport._options.queue
        self.statements: Statements = backend.statements
        self.now: Callable[[], float] = backend.now
        self.call_soon: Callable[[Callable[[], object]], None] = dispatcher.call_soon
        self.read: ReadFunction = dispatcher.read_weak
        self.query: Callable[[Query[Any]], Awaitable[Any]] = dispatcher.query
        self.end_wait: Callable[[Claim], None] = dispatcher.claims.waiting.end_wait
        self.unclaim_soon: Callable[[list[Lease[Any]]], None] = dispatcher.claims.unclaim_soon
        self.has_failed_since: Callable[[float], bool] = dispatcher.has_failed_since
        self.download_since: Callable[[float], float] = dispatcher.download_since
        self.give_way: Callable[[], None] = backend.give_way
        self.has_own_decoder: bool = transport._options.decode is not None
        self.max_poll: float = transport._options.max_poll
        self.decode: Callable[[Any], Any] = transport._options.decoder
        self.encode_step: Callable[[str, Any], str] = self._operations.encode_step
        self.time_of_day: Callable[[], float] = transport._options.clock or time.time
        self.run_timers: Callable[[], Awaitable[None]] = dispatcher.claims.timers.run
        self._admin = transport._admin
        self._hooks = transport._hooks

    @property
    def opening_status(self) -> str:
        """What the transport waits for while it opens."""
        return self._backend.opening_status

    def close_within(self, seconds: float) -> None:
        """Limit how long closing waits for the database, unless `publish_soon` has messages. Works in any thread."""
        self._dispatcher.sender.drain_until = min(self._dispatcher.sender.drain_until, time.monotonic() + seconds)

    async def close_backend(self) -> None:
        """Close the connections of a transport whose `close` was cancelled."""
        await self._backend.close()

    def wake_on_commit(self, watch: CommitWatch, wake: Callable[[], None]) -> AbstractContextManager[None]:
        """See `Backend.wake_on_commit`."""
        return self._backend.wake_on_commit(watch, wake)

    async def opened(self) -> None:
        """Wait until the transport is open. Before that, `now` is not the queue's time."""
        self._dispatcher.check_loop()
        await self._dispatcher.opened()

    # -- the queue ----------------------------------------------------------------------------------------

    def claim(self, claim: Claim, *, waits: bool, ahead_of: int = 0) -> ClaimFuture:
        """Run a claim. With `waits`, it waits for a message until `end_wait`. See `Claim` for `ahead_of`."""
        start_wait(claim, time.monotonic(), math.inf if waits else 0.0)
        # Let the claim pass earlier calls. Otherwise it would wait for the backlog of a producer that shares the
        # connection. If it misses a message that way, the worker's next claim finds it.
        claim.may_overtake = True
        # Do not time out while the reply is still arriving. The next claim would only download the same messages again.
        claim.has_grace = claim.is_workers = True
        # `is_ahead` adds SQL that leaves large events in the queue (sql/queue/ahead.sql). Skip that SQL if the claims
        # in flight ask for at most `MAX_LARGE` groups, because that many large events are allowed.
        if ahead_of * (claim.runs or claim.limit) > MAX_LARGE * claim.limit:
            claim.options = replace(claim.options, is_ahead=True)
        claim.ahead_of = ahead_of
        return self._dispatcher.claims.submit(claim)

    def ack_all(self, leases: list[Lease[Any]]) -> Future[list[BaseException | None]]:
        """Acknowledge messages. The result has None or the error for each."""
        return self._dispatcher.submit_all(acks_of(leases))

    def ack_together(
        self, leases: list[Lease[Any]], publish: Sequence[PublishItem], with_statements: Sequence[Sequence[Any]]
    ) -> Future[list[BaseException | None]]:
        """Like `ack_all`, in one transaction with messages and statements."""
        with self._hooks.ack("ack_many", list(publish)) if self._hooks and publish else UNOBSERVED as sending:
            calls = acks_of(leases)
            transaction = self._operations.transaction(calls, sending.messages(publish), with_statements)
            return sending.follow(self._dispatcher.submit_all(calls, transaction))

    def nack(self, lease: Lease[Any], delay: float, error: str | None, count: bool) -> Future[None]:
        """Return a message to the head of its group, with the text of the error that led to it."""
        return self._dispatcher.submit(Settlement(lease, PARK if delay else NACK, delay, error, not count))

    def dead_letter(
        self, lease: Lease[Any], reason: str, error: str | None, with_statements: Iterable[Sequence[Any]] = ()
    ) -> Future[None]:
        """Move a message to the dead letters, with the text of the error that led to it.

        Statements of the user run in the same transaction.
        """
        settlement = Settlement(lease, DEAD, validation.shortened_reason(reason), error)
        return self._dispatcher.submit(settlement, self._operations.transaction([settlement], (), with_statements))

    def mark_as_moved(self, lease: Lease[Any], state: str, group: str, reason: str, error: str | None) -> list[Any]:
        """Return the statement for an ack that replaces a message with a copy. It keeps a replay from returning it."""
        return [self.statements.operate["history_moved"], json_list([state, group, reason, error]), lease.seq]

    def commit_step(
        self,
        lease: Lease[Any],
        name: str,
        result: Any,
        visibility: float,
        publish: Sequence[PublishItem],
        with_statements: Sequence[Sequence[Any]],
    ) -> Future[Any]:
        """Extend a lease, and save a new step together with its messages and statements."""
        with self._hooks.ack("save_step", list(publish)) if self._hooks and publish else UNOBSERVED as sending:
            call = self._operations.extend(lease, visibility)
            transaction = self._operations.commit_step(call, name, result, sending.messages(publish), with_statements)
            return sending.follow(self._dispatcher.submit(call, transaction))

    def sleep(self, lease: Lease[Any], name: str, delay: float) -> Future[None]:
        """Park a message for `delay` seconds without counting the attempt, and save the end of that as a step."""
        settlement = Settlement(lease, PARK, delay, None, True)
        save = ["sleep_save", name, lease.seq]
        return self._dispatcher.submit(settlement, self._operations.with_step(settlement, save))

    def unclaim_unused(self, lease: Lease[Any], delay: float = 0.0) -> Future[None]:
        """Unclaim a message that no handler has seen, so that it does not count for the rate of a limit either."""
        return self._dispatcher.submit(unclaim(lease, delay))

    def unclaim_suspect(self, lease: Lease[Any]) -> Future[None]:
        """Unclaim a message that a handler has seen. Unlike a nack, this is no outcome, so it stays a suspect."""
        return self._dispatcher.submit(Settlement(lease, UNCLAIM, 0))

    def schedule(self, name: str, rule: Rule, group_id: str, event: Any) -> Future[None]:
        """Store a schedule that a worker declares."""
        return self._dispatcher.submit(self._admin.schedule(name, rule, self._operations.publish(group_id, event)))

    def remove_missed_run(self, name: str, next_at: int, seq: int) -> Future[int]:
        """Remove the last run of a schedule, unless a handler has begun it or the schedule has moved on."""
        return self._dispatcher.submit(AdminOperation("run_timers", int, [[name, next_at, None, [], seq]]))

    async def next_timer(self) -> float | None:
        """Return when the next run of a schedule or the next expiry of a message is due, or None."""
        rows = await self.read(["next_timer"], [[self.statements.operate["next_timer"], self.now()]])
        next_timer = rows[0][0][0]
        return None if next_timer is None else float(next_timer)

    # -- user tables --------------------------------------------------------------------------------------

    def additions(
        self, row: Any, publish: Sequence[PublishItem], with_statements: Sequence[Sequence[Any]]
    ) -> Transaction | None:
        """Return what commits with the settlement of a row. The names of its statements end with the row's id."""
        if not publish and not with_statements:
            return None
        publishes, statements, others = self._operations.additions(publish, with_statements)
        named = [(f"{name} of row {row!r}", statement) for name, statement in statements]
        return Transaction([], publishes, named, notifies=others)

    def on_table(
        self,
        settle: list[tuple[str, str, list[Any]]],
        additions: Sequence[Transaction],
        claim: list[tuple[str, str, list[Any]]],
        verdict: ResultReader,
    ) -> Future[Any]:
        """Run one transaction on a user table exactly once, and return what `verdict` makes of its result.

        Args:
            settle, claim: name, text and parameters of each statement. The lane becomes the first parameter.
            additions: what commits with the settlements. A claim sees its effects.
        """
        publishes = [call for one in additions for call in one.publishes]
        statements = [statement for one in additions for statement in one.statements]
        others = [key for one in additions for key in one.notifies]
        transaction = Transaction([], publishes, statements, settle, verdict, others, claim)
        return self._dispatcher.submit(transaction, transaction)

    def run(self, statements: Iterable[Sequence[Any]]) -> Future[None]:
        """Run statements of the user in one transaction exactly once. Each is `[sql, *parameters]`."""
        _, prepared, _ = self._operations.additions((), statements)
        transaction = Transaction([], [], prepared)
        return self._dispatcher.submit(transaction, transaction)
