"""The interface for message sources, and its implementation for the queue."""

import logging
from asyncio import CancelledError, Future, Task, gather
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from copy import copy
from typing import Any, Protocol

import orjson

from ..._core import Claim, ClaimFuture, ClaimOptions, Lease
from ...arguments.group_filter import GroupFilter, prefix_upper_bound
from ...backends.base import Query
from ...errors import RqfastError, SchemaError, StatementError
from ...messages import Message, PublishItem, Step
from ...texts.text import describe_traceback
from ...transport.aio import AsyncTransport
from ...transport.worker_api import WorkerApi
from ..delivery import SUSPECT_CRASHES, Past
from .run_sizes import RunSizes

log: logging.Logger = logging.getLogger("rqfast.worker")

REFUSALS: tuple[type[RqfastError], ...] = (StatementError, SchemaError)
"""The errors of a settlement that the database refuses.

A trigger chooses its own error text, and a text like "no such customer" is reported as a SchemaError.
"""

NO_STEPS = "ctx.step() and ctx.sleep() work for messages of the queue only; a row of a table has no place for its steps"

# The maximum length of the header `dead_reason`, in characters.
MAX_REASON = 2000


class MessageSource(Protocol):
    """Claims and settles messages. `QueueSource` and `InboxSource` implement this.

    All futures belong to the loop of the source's transport. The methods that settle a message raise `LeaseLost` if
    its lease was lost, and `StatementError` or `SchemaError` if the database refuses the change. In both cases nothing
    was changed.

    Attributes:
        name: the name of the queue or the table, for hooks.
        now: returns the queue's time, in seconds since 1970.
    """

    name: str
    now: Callable[[], float]
    _api: WorkerApi

    @property
    def has_own_decoder(self) -> bool:
        """Whether `decode` calls a function of the user."""
        return self._api.has_own_decoder

    def has_failed_since(self, moment: float) -> bool:
        """Return whether a call has met an outage since this monotonic time."""
        return self._api.has_failed_since(moment)

    def download_since(self, moment: float) -> float:
        """Return the seconds of the longest slow download since this monotonic time, or 0."""
        return self._api.download_since(moment)

    def give_way(self) -> None:
        self._api.give_way()

    def query(self, query: Query[None]) -> Awaitable[None]:
        return self._api.query(query)

    def time_of_day(self) -> float:
        """Return the time that dates refer to. Unlike the queue's time, it follows corrections of the clock."""
        return self._api.time_of_day()

    def encode_step(self, name: str, result: Any) -> str:
        """Return the result of a step as JSON."""
        return self._api.encode_step(name, result)

    async def check(self) -> None:
        """Find problems at the start that would appear later.

        Raises:
            SchemaError: a table or a column is missing.
        """
        return  # The queue's tables were checked when the transport was opened.

    def claim(self, limit: int, *, waits: bool = True, ahead_of: int = 0) -> ClaimFuture:
        """Start to claim up to `limit` messages or runs. The messages of a run follow each other.

        The claim shares a request with the settlements of the same loop iteration. If it is dropped, the messages are
        unclaimed.

        Args:
            waits: if there are no messages, wait for some, or until `end_wait`.
            ahead_of: if the messages are not needed yet, how many this claim and those in flight ask for. They share
                one limit on bytes. So if the messages are large, take fewer.
        """

    def end_wait(self) -> None:
        """Let the claims that wait return nothing. If a request is under way, they still get what that finds."""

    def decode(self, message: Any) -> Any:
        """Return the payload, decoded by the transport's decoder. It is a new object each time."""
        return self._api.decode(message.raw)

    def ack(
        self, message: Any, publish: Sequence[PublishItem] = (), with_statements: Sequence[Sequence[Any]] = ()
    ) -> Future[Any]:
        """Remove a message. Publish messages and run statements in the same transaction."""

    def ack_all(self, messages: list[Any]) -> Future[list[BaseException | None]]:
        """Remove messages. The result has None or the error for each."""
        return gather(*map(self.ack, messages), return_exceptions=True)

    def ack_together(
        self, messages: list[Any], publish: Sequence[PublishItem], with_statements: Sequence[Sequence[Any]]
    ) -> Future[list[BaseException | None]]:
        """Like `ack_all`, in one transaction with these messages and statements. One error undoes it all."""
        raise RqfastError("the rows of a table are settled in separate transactions")

    def nack(self, message: Any, delay: float, error: str | None, count: bool) -> Future[Any]:
        """Return a message to the head of its group. The group waits for `delay` seconds.

        The queue stores the text of the error that led to it. A table does not.

        Args:
            count: whether this counts as an attempt.
        """

    def defer(self, message: Any, delay: float, count: bool) -> Future[Any]:
        """Make a message due in `delay` seconds. Its group does not wait."""

    def dead_letter(
        self,
        message: Any,
        reason: str,
        error: str | None,
        with_statements: Sequence[Sequence[Any]] = (),
        cause: BaseException | None = None,
    ) -> Future[Any]:
        """Move a message to the dead letters. Run statements in the same transaction.

        The dead letters of the queue also keep the traceback of `cause`.
        """

    def unclaim(self, message: Any) -> Future[Any]:
        """Return a message to its place in the group. The attempt does not count."""

    def unclaim_unused(self, message: Any, delay: float = 0.0) -> Future[Any]:
        """Unclaim a message that no handler has seen. Its group waits for `delay` seconds."""

    def unclaim_suspect(self, message: Any) -> Future[Any]:
        """Like `unclaim`, for a message that must stay a suspect."""
        return self.unclaim(message)

    def expire(self, message: Any) -> Future[Any]:
        """Move a message whose time has ended to the dead letters of the queue. Rows have no such time."""
        return self._api.dead_letter(message, "expired", None)

    def claimed_before(self, messages: list[Any]) -> list[Any]:
        """Return those of these messages that have had an earlier attempt."""

    async def pasts(self, messages: Sequence[Any]) -> dict[Any, Past]:
        """Return what has become of the earlier attempts of claimed messages, by their ids."""

    def save_starts(self, starts: Sequence[tuple[Any, int]]) -> Future[None]:
        """Save that handlers get these messages, each with its number of crashes so far."""

    async def count_by_state(self) -> dict[str, int]:
        """Return how many messages of this source wait for each of the `REASONS` of `lifecycle/burst.py`."""

    async def _count(self, name: str, statement: list[Any]) -> dict[str, int]:
        [rows] = await self._api.query(Query([name], [statement], list, may_be_slow=True))
        return {state: count for state, count in rows if count}

    def extend(self, messages: Sequence[Any], visibility: float) -> Future[list[Any]]:
        """Extend leases to `visibility` seconds from now. Return the messages whose lease was lost."""

    def steps(self, message: Any) -> Future[dict[str, Step]]:
        """Return the finished steps of a message by name."""
        raise RqfastError(NO_STEPS)

    def save_step(
        self, message: Any, name: str, result: Any, publish: Sequence[PublishItem], statements: Sequence[Any]
    ) -> Future[Any]:
        """Save a finished step of a message. Publish messages and run statements in the same transaction."""
        raise RqfastError(NO_STEPS)

    def sleep(self, message: Any, name: str, delay: float) -> Future[Any]:
        """Return a message to the head of its group for `delay` seconds, and save when that ends as a step.

        The attempt does not count.
        """
        raise RqfastError(NO_STEPS)

    async def drain(self) -> None:
        """Wait until no request is under way and all unused messages were unclaimed."""
        return  # Closing the queue's transport does this.

    def clone(self, transport: AsyncTransport[Any]) -> MessageSource:
        """Return the same source on another transport, which may belong to another loop."""


class QueueSource(MessageSource):
    """Claims messages of the queue.

    Args:
        groups: which groups to claim from.
        runs: the sizes of claims that take consecutive messages of a group. By default, a claim takes the first one.
        dead_letter: a group for dead letters. With True or None, they go to the dead-letter table of the queue.
    """

    def __init__(
        self,
        transport: AsyncTransport[Any],
        groups: GroupFilter,
        *,
        worker_id: str,
        visibility: float,
        min_priority: int = 0,
        runs: RunSizes | None = None,
        dead_letter: Any = None,
    ) -> None:
        self.name: str = transport.worker_api.queue or ""
        self._transport = transport
        self._api = transport.worker_api
        self.now = self._api.now
        self._groups = groups.encoded
        self._worker_id = worker_id
        self._visibility = visibility
        self._min_priority = min_priority
        self._runs = runs
        self._dead_letter = dead_letter
        self._waiting: list[Claim] = []

    def claim(self, limit: int, *, waits: bool = True, ahead_of: int = 0) -> ClaimFuture:
        return self._claim(limit, self._min_priority, waits, ahead_of)

    def _claim(self, limit: int, min_priority: int, waits: bool, ahead_of: int) -> ClaimFuture:
        claims = self._claims(limit, min_priority, ahead_of > 0)
        futures = [self._api.claim(claim, waits=waits, ahead_of=ahead_of) for claim in claims]
        if waits:
            self._waiting += claims
        if self._runs is None:
            return futures[0]
        for future in futures if waits and len(futures) > 1 else ():
            future.add_done_callback(lambda _: self._end(claims.copy()))
        return self._in_task(self._collect(claims, futures, self._runs), futures)

    def _in_task(self, work: Coroutine[Any, Any, list[Lease[Any]]], started: list[ClaimFuture]) -> ClaimFuture:
        """Return the future of a coroutine that continues claims. It drops those that the coroutine has left."""

        def finish(_: object) -> None:
            for future in started:
                future.drop()

        task = Task(work, name="rqfast: claim")
        task.add_done_callback(finish)
        return ClaimFuture(task, self._api.unclaim_soon)

    async def _collect(self, claims: list[Claim], futures: list[ClaimFuture], runs: RunSizes) -> list[Lease[Any]]:
        leases: list[Lease[Any]] = []
        failure = None
        try:
            for claim, future in zip(claims, futures, strict=True):
                try:
                    leases += (found := await future)
                except RqfastError as error:
                    failure = error
                else:
                    runs.learn(claim, found)
        except CancelledError:
            self._api.unclaim_soon(leases)
            raise
        if failure is not None and not leases:
            raise failure
        return leases

    def _claims(self, limit: int, min_priority: int, is_ahead: bool) -> list[Claim]:
        common = self._worker_id, self._visibility, ClaimOptions(min_priority, self._groups, self._runs is not None)
        if self._runs is None:
            return [Claim(*common, limit, True)]
        sizes = self._runs.claims(limit, is_ahead)
        return [Claim(*common, one.limit, True, one.runs, one.depth) for one in sizes]

    def end_wait(self) -> None:
        self._end(self._waiting)

    def _end(self, claims: list[Claim]) -> None:
        while claims:
            self._api.end_wait(claims.pop())

    def ack(
        self,
        message: Lease[Any],
        publish: Sequence[PublishItem] = (),
        with_statements: Sequence[Sequence[Any]] = (),
    ) -> Future[Any]:
        if publish or with_statements:
            return self._transport.ack(message, publish=publish, with_statements=with_statements)
        return self._transport.ack(message)

    def ack_all(self, messages: list[Lease[Any]]) -> Future[list[BaseException | None]]:
        return self._api.ack_all(messages)

    def ack_together(
        self, messages: list[Lease[Any]], publish: Sequence[PublishItem], with_statements: Sequence[Sequence[Any]]
    ) -> Future[list[BaseException | None]]:
        return self._api.ack_together(messages, publish, with_statements)

    def nack(self, message: Lease[Any], delay: float, error: str | None, count: bool) -> Future[Any]:
        if delay and self._runs is not None:
            self._runs.on_retry()
        return self._api.nack(message, delay, error, count)

    def defer(self, message: Lease[Any], delay: float, count: bool) -> Future[Any]:
        return self._transport.defer(message, delay, count=count)

    def dead_letter(
        self,
        message: Lease[Any],
        reason: str,
        error: str | None,
        with_statements: Sequence[Sequence[Any]] = (),
        cause: BaseException | None = None,
    ) -> Future[Any]:
        group = self._dead_letter
        if isinstance(group, str):
            try:
                publish = [self._dead_letter_message(group, message, reason, error)]
                mark = self._api.mark_as_moved(message, "dead", group, reason[:MAX_REASON], error)
                return self._transport.ack(message, publish=publish, with_statements=[*with_statements, mark])
            except Exception as refused:
                # The payload is not JSON, or the headers are too long. The message must leave its group all the same.
                log.warning(
                    "cannot publish message %d of %r to group %r, moving it to the dead letters of the queue: %s",
                    message.seq, message.group_id, group, refused,
                )  # fmt: skip
        if cause is not None and (traceback := describe_traceback(cause)):
            save = [self._api.statements.operate["traceback_save"], traceback, message.seq]
            with_statements = [*with_statements, save]
        return self._api.dead_letter(message, reason, error, with_statements)

    def _dead_letter_message(self, group: str, message: Lease[Any], reason: str, error: str | None) -> Message:
        headers = {**message.headers, "dead_reason": reason[:MAX_REASON], "dead_group": message.group_id}
        if error is not None:
            headers["dead_error"] = error
        # Bytes are stored as they are, so not even the digits of a number change.
        return Message(group, message.raw.encode(), headers=headers, key=message.key)

    def unclaim(self, message: Lease[Any]) -> Future[Any]:
        # Send an uncounted nack instead of an unclaim. A handler has seen the message and may have finished steps, so
        # the message must not expire any more.
        return self._api.nack(message, 0.0, None, count=False)

    def unclaim_unused(self, message: Lease[Any], delay: float = 0.0) -> Future[Any]:
        return self._api.unclaim_unused(message, delay)

    def unclaim_suspect(self, message: Lease[Any]) -> Future[Any]:
        return self._api.unclaim_suspect(message)

    def claimed_before(self, messages: list[Lease[Any]]) -> list[Lease[Any]]:
        return [one for one in messages if one.attempts > 1]

    async def pasts(self, messages: Sequence[Lease[Any]]) -> dict[int, Past]:
        seqs = str([one.seq for one in messages])
        [rows] = await self._api.read(["pasts"], [[self._api.statements.operate["pasts"], seqs]])
        pasts = {}
        for seq, text in rows:
            if text is not None:
                failures, crashes, has_start, expires = orjson.loads(text)
                pasts[seq] = Past(failures, crashes, bool(has_start) and crashes >= SUSPECT_CRASHES, expires)
        return pasts

    def save_starts(self, starts: Sequence[tuple[Lease[Any], int]]) -> Future[None]:
        rows = orjson.dumps([(one.seq, one.token, crashes) for one, crashes in starts]).decode()
        return self._api.run([[self._api.statements.operate["starts_save"], rows]])

    async def count_by_state(self) -> dict[str, int]:
        kind, groups = self._groups or ("prefix", orjson.dumps(["", prefix_upper_bound("")]).decode())
        sql = self._api.statements.operate[f"groups_left_{kind}"]
        return await self._count(f"groups_left_{kind}", [sql, self.now(), self._min_priority, groups])

    def extend(self, messages: Sequence[Lease[Any]], visibility: float) -> Future[list[Any]]:
        return self._transport.extend_many(messages, visibility)

    def steps(self, message: Lease[Any]) -> Future[dict[str, Step]]:
        return self._transport.steps(message)

    def save_step(
        self, message: Lease[Any], name: str, result: Any, publish: Sequence[PublishItem], statements: Sequence[Any]
    ) -> Future[Any]:
        # Saving a step sets a new end of the lease. Do not shorten a lease that the handler has extended for longer.
        visibility = max(self._visibility, message.remaining())
        if publish or statements:
            return self._api.commit_step(message, name, result, visibility, publish, statements)
        return self._transport.save_step(message, name, result, visibility)

    def sleep(self, message: Lease[Any], name: str, delay: float) -> Future[Any]:
        return self._api.sleep(message, name, delay)

    def clone(self, transport: AsyncTransport[Any]) -> QueueSource:
        clone = copy(self)
        clone._transport, clone._api = transport, transport.worker_api
        return clone
