"""The interface for message sources, and its implementation for the queue."""

from __future__ import annotations

import logging
from asyncio import Future
from collections.abc import Sequence
from copy import copy
from typing import Any, Protocol

from .._core import ClaimFuture, Lease, has_expired
from ..dispatch.claim_ahead import urgent_prefixes_query
from ..errors import RqfastError, SchemaError, StatementError
from ..group_filter import GroupFilter
from ..messages import Message, PublishItem, Step
from ..text import describe_traceback
from ..transport.aio import AsyncTransport
from ..transport.worker_api import WorkerApi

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
    """

    name: str
    _api: WorkerApi

    def now(self) -> float:
        """Return the queue's time, in seconds since 1970."""
        return self._api.now()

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

    def claim(self, limit: int, *, waits: bool = True) -> ClaimFuture:
        """Claim up to `limit` messages.

        The result is a single message or None if the limit is 1 and the source is a queue and serves all groups.
        Otherwise it is a list, which may be empty.

        The claim shares a request with the settlements of the same loop iteration. Messages that nobody takes from the
        future are unclaimed.

        Args:
            waits: wait for messages if there are none.
        """

    async def urgent_prefixes(self) -> tuple[str, ...]:
        """Return the prefixes of the groups whose messages must start soon after their claim, or go back."""
        return ()

    def has_expired(self, message: Any) -> bool:
        """Return whether a claimed message has expired before any handler saw it. It must then be unclaimed."""
        return False

    def decode(self, message: Any) -> Any:
        """Return the payload, decoded by the transport's decoder."""

    def ack(
        self, message: Any, publish: Sequence[PublishItem] = (), with_statements: Sequence[Sequence[Any]] = ()
    ) -> Future[Any]:
        """Remove a message. Publish messages and run statements in the same transaction."""

    def ack_many(self, messages: Sequence[Any]) -> Future[list[Any]]:
        """Remove consecutive messages of a run. Return those whose lease was lost."""
        raise RqfastError("only messages of the queue have runs")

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

    def unclaim_unused(self, message: Any) -> Future[Any]:
        """Unclaim a message that no handler has seen."""
        return self.unclaim(message)

    def may_be_interrupted(self, message: Any) -> bool:
        """Return whether `interrupted` must be asked about a claimed message."""

    async def interrupted(self, messages: Sequence[Any]) -> list[Any]:
        """Return the messages whose previous attempt ended without an outcome, as in a crash."""

    def postpone(self, message: Any, delay: float) -> Future[Any]:
        """Unclaim an interrupted message. Its group waits for `delay` seconds."""
        return self.nack(message, delay, None, False)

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
        run: whether a claim gets consecutive messages of one group. Otherwise, they belong to different groups.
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
        run: bool = False,
        dead_letter: Any = None,
    ) -> None:
        self.name: str = transport.worker_api.queue or ""
        self._transport = transport
        self._api = transport.worker_api
        self._groups = groups.encoded
        self._worker_id = worker_id
        self._visibility = visibility
        self._min_priority = min_priority
        self._run = run
        self._dead_letter = dead_letter

    def claim(self, limit: int, *, waits: bool = True) -> Any:
        worker_id, visibility, min_priority = self._worker_id, self._visibility, self._min_priority
        if self._run or self._groups is not None:
            return self._api.claim_among(
                self._groups, worker_id, visibility, limit, min_priority, run=self._run, waits=waits
            )
        wait = None if waits else 0
        if limit == 1:
            return self._transport.claim(worker_id, visibility, min_priority, wait=wait)
        return self._transport.claim_many(worker_id, visibility, limit, min_priority, wait=wait)

    async def urgent_prefixes(self) -> tuple[str, ...]:
        query = urgent_prefixes_query(self._api.statements)
        return query.answer(await self._api.read(query.names, query.statements))

    def has_expired(self, message: Lease[Any]) -> bool:
        return has_expired(message)

    def decode(self, message: Lease[Any]) -> Any:
        return message.event

    def ack(
        self,
        message: Lease[Any],
        publish: Sequence[PublishItem] = (),
        with_statements: Sequence[Sequence[Any]] = (),
    ) -> Future[Any]:
        if publish or with_statements:
            return self._transport.ack(message, publish=publish, with_statements=with_statements)
        return self._transport.ack(message)

    def ack_many(self, messages: Sequence[Lease[Any]]) -> Future[list[Any]]:
        return self._transport.ack_many(messages)

    def nack(self, message: Lease[Any], delay: float, error: str | None, count: bool) -> Future[Any]:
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
                return self._transport.ack(message, publish=publish, with_statements=with_statements)
            except Exception as refused:
                # The payload is not JSON, or the headers are too long. The message must leave its group all the same.
                log.warning(
                    "cannot publish message %d of %r to group %r, moving it to the dead letters of the queue: %s",
                    message.seq, message.group_id, group, refused,
                )  # fmt: skip
        if cause is not None and (traceback := describe_traceback(cause)):
            save = [self._api.statements.operate["traceback_save"], message.seq, traceback]
            with_statements = [*with_statements, save]
        return self._api.dead_letter(message, reason, error, with_statements)

    def _dead_letter_message(self, group: str, message: Lease[Any], reason: str, error: str | None) -> Message:
        headers = {**message.headers, "dead_reason": reason[:MAX_REASON], "dead_group": message.group_id}
        if error is not None:
            headers["dead_error"] = error
        # Bytes are stored as they are, so not even the digits of a number change.
        return Message(group, message.raw.encode(), headers=headers, key=message.key)

    def unclaim(self, message: Lease[Any]) -> Future[Any]:
        # A handler has seen it and may have finished steps, so it must not expire any more.
        return self._api.nack(message, 0.0, None, count=False)

    def unclaim_unused(self, message: Lease[Any]) -> Future[Any]:
        return self._api.unclaim_unused(message)

    def may_be_interrupted(self, message: Lease[Any]) -> bool:
        return message.attempts > 1

    async def interrupted(self, messages: Sequence[Lease[Any]]) -> list[Lease[Any]]:
        sql = self._api.statements.operate["interrupted"]
        found = await self._api.read(["interrupted"] * len(messages), [[sql, one.seq] for one in messages])
        return [message for message, rows in zip(messages, found, strict=True) if rows]

    def extend(self, messages: Sequence[Lease[Any]], visibility: float) -> Future[list[Any]]:
        return self._transport.extend_many(messages, visibility)

    def steps(self, message: Lease[Any]) -> Future[dict[str, Step]]:
        return self._transport.steps(message)

    def save_step(
        self, message: Lease[Any], name: str, result: Any, publish: Sequence[PublishItem], statements: Sequence[Any]
    ) -> Future[Any]:
        # The handler may have extended the lease for longer.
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
