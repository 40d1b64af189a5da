"""The methods of all blocking transports."""

import logging
import os
import time
from array import array
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent import futures
from datetime import datetime, timedelta, tzinfo
from functools import partial
from types import TracebackType
from typing import Any, Generic, Literal, Self, overload

from .._core import (
    AdminOperation,
    Claim,
    Lease,
    Operation,
    Publish,
    ResultSlot,
    Settlement,
    Transaction,
    collect_results,
    share_deadline,
)
from ..arguments import validation
from ..arguments.options import TransportOptions
from ..arguments.schedules import Rule
from ..backends import exiting
from ..backends.base import Query
from ..dispatch.blocking_loop import BlockingLoopDispatcher
from ..dispatch.blocking_sqlite import BlockingSqliteDispatcher
from ..dispatch.claims.jobs import Job, run_job
from ..dispatch.producers.outgoing import with_notes
from ..dispatch.producers.publish_many import RowFeed, publish_rows
from ..dispatch.producers.publish_soon import ThreadOutgoing
from ..errors import LeaseLost, RqfastError, Unavailable
from ..inbox.table import Address, Inbox
from ..messages import (
    DeadLetter,
    Duration,
    FoundMessage,
    GroupInfo,
    Header,
    ImportInfo,
    Limit,
    PublishItem,
    RowField,
    ScheduleInfo,
    Stats,
    Step,
    StoredMessage,
    WorkerInfo,
)
from ..texts.redaction import repr_of
from .operating.admin import AdminFactory
from .operating.replay import Replay
from .operations import OperationFactory, lease_list, lost_leases, reported, seqs_or_raise
from .publish_hooks import UNOBSERVED, PublishCall, PublishHooks
from .types import T

log: logging.Logger = logging.getLogger("rqfast")


class Transport(Generic[T]):
    """A queue: publish, claim and settle messages, and operate the queue.

    Threads may share it. Every call returns when its effect is committed.

    Raises:
        Closed: the transport was closed.
        Unavailable: no node answered in time; nothing was applied.
        OutcomeUnknown: the call may have been applied, and its result was lost.
    """

    def __init__(
        self,
        options: TransportOptions | None = None,
        dispatcher: BlockingSqliteDispatcher | BlockingLoopDispatcher | None = None,
    ) -> None:
        if options is None or dispatcher is None:
            return  # A user's subclass, such as a fake, brings its own methods.
        self._options = options
        self._dispatcher = dispatcher
        self._operations = OperationFactory(options, dispatcher)
        self._admin = AdminFactory(dispatcher, options.decoder)
        self._on_lost = partial(log.warning, "%s") if options.lost == "warn" else None
        self._hooks: PublishHooks | None = None

    def __repr__(self) -> str:
        return repr_of(self, lambda: self._dispatcher.name)

    # -- running operations -------------------------------------------------------------------------------

    def _run[R](self, operation: Operation[R], transaction: Transaction | None = None) -> R:
        """Run one operation, or the transaction that contains it."""
        if isinstance(operation, AdminOperation):
            exiting.refuse()
        return self._dispatcher.run(operation, transaction)

    def _submit_all(self, operations: list[Any], transaction: Transaction | None = None) -> ResultSlot:
        """Start operations, or the transaction that they form. Return a slot for the list of their results."""
        slot = self._dispatcher.new_slot()
        deadline = time.monotonic() + self._dispatcher.timeout
        collect_results(slot, operations, deadline)
        if transaction is not None:
            share_deadline(transaction, deadline)
        try:
            self._dispatcher.start(operations if transaction is None else (transaction,))
        except BaseException:
            slot.abandon()
            raise
        return slot

    def _read[R](self, query: Query[R] | Job[R]) -> R:
        exiting.refuse()
        return self._dispatcher.query(query) if isinstance(query, Query) else run_job(query, self._dispatcher.query)

    # -- publishing ---------------------------------------------------------------------------------------

    def publish(
        self,
        group_id: str,
        event: Any,
        priority: int = 0,
        *,
        delay: Duration = 0,
        rank: int = 0,
        headers: Mapping[str, Header] | None = None,
        dedup_id: str | None = None,
        key: str | None = None,
        if_waiting: Literal["skip", "replace"] | None = None,
        expires: Duration | None = None,
        with_statements: Iterable[Sequence[Any]] = (),
        connection: Any = None,
    ) -> int:
        """Publish a message and return its id, a rising integer.

        Args:
            group_id: Messages with the same group are processed one at a time, in order. 1 to 1,024 bytes in UTF-8.
            event: Any JSON value of up to 16 MiB. `bytes` must be JSON text and are stored unchanged. A `str` becomes a
                JSON string.
            priority: Priority of the group, from 0 to 4. The first publish of a group sets it. It is a filter for
                claims (`min_priority`). It only orders the groups that wait for a limit.
            delay: Seconds until the message is due. It does not hold back messages that are due earlier.
            rank: Order within the group. Smaller ranks come first.
            headers: Names and values. A value is a str, int, float, bool or None. 64 KiB in total.
            dedup_id: If a message with this id was published within `dedup_window`, nothing is published and its id is
                returned. It counts in all groups, unless the queue was opened with `dedup_scope="group"`. Purging or
                deleting the message frees the id.
            key: A name of your choice, such as the number of an order. `find` and `rqfast find` look for it. It need
                not be unique. 1 to 1,024 bytes in UTF-8.
            if_waiting: What to do if a message with this `key` waits in this group. "skip" publishes nothing.
                "replace" gives the waiting message the new event, headers and `expires`, and new attempts. It keeps its
                place. Both return its id. A message waits until a worker claims it, and again before each retry,
                unless its handler has finished steps. If none waits, this one is published. `with_statements` are
                committed in any case.
            expires: Seconds after the due time. If nobody has claimed the message by then, it becomes a dead letter
                with the reason "expired".
            with_statements: Your own SQL statements, `[sql, *parameters]`, that commit together with the message or not
                at all. Write placeholders as `?`. RETURNING is not possible, nor is anything that nodes of a cluster
                would compute differently, such as the time or random numbers.
            connection: SQLite only. An open connection to the queue's file, or an ORM session that has one. The message
                is published in its transaction, and appears when you commit.

        Raises:
            InvalidMessage, TypeError: an argument is wrong; nothing was sent.
            StatementError: one of `with_statements` failed; nothing was applied.

        Example:
            >>> t.publish("customer-7", order, with_statements=[["INSERT INTO orders VALUES(?, ?)", 7, 99.5]])
            >>> t.publish("search", {"reindex": 7}, key="reindex-7", if_waiting="skip")
        """
        make = self._operations.publish
        if not self._hooks:
            call = make(group_id, event, priority, delay, rank, headers, dedup_id, key, if_waiting, expires)
            return self._send_message(call, with_statements, connection)
        with self._hooks.one("publish", group_id, headers) as sending:
            headers = sending.headers(headers)
            call = make(group_id, event, priority, delay, rank, headers, dedup_id, key, if_waiting, expires)
            return sending.done(self._send_message(call, with_statements, connection))

    def _send_message(self, call: Publish, with_statements: Iterable[Sequence[Any]], connection: Any) -> int:
        self._dispatcher.outgoing.check((call,))
        if connection is not None:
            validation.validate_exclusive(with_statements)
            return self._dispatcher.publish_on(connection, call)
        transaction = self._operations.transaction([call], (), with_statements) if with_statements else None
        return self._dispatcher.run(call, transaction)

    def publish_to(
        self,
        address: Inbox | Address,
        value: Any,
        *,
        priority: int | None = None,
        retry_after: Duration | None = None,
        headers: Mapping[str, Header] | None = None,
    ) -> None:
        """Publish a row into a user table exactly once, and notify the subscriptions on that table.

        A column without a value gets the default of its class, or NULL.

        Args:
            address: A group of the table, `Inbox(...).group("crm")`, or the Inbox itself if its table has no groups.
            value: The payload. `bytes` are stored unchanged, everything else as JSON text.
            priority: Order within the group. Smaller values come first. Defaults to 0.
            retry_after: Seconds until the row is due.
            headers: Names and values. A value is a str, int, float, bool or None.

        Raises:
            ConfigError: The table needs a value for a column that rqfast cannot fill. The error names the column.
            InvalidMessage, TypeError: An argument is wrong, or the table has no column for it; nothing was sent.

        Example:
            >>> t.publish_to(crm, {"customer": 7}, priority=2)
        """
        with self._hooks.row(address, headers) if self._hooks else UNOBSERVED as sending:
            row = self._operations.row(address, value, priority, retry_after, sending.headers(headers))
            self._run(row.transaction, row.transaction)
            sending.done(None)

    def publish_soon(
        self,
        group_id: str,
        event: Any,
        priority: int = 0,
        *,
        delay: Duration = 0,
        rank: int = 0,
        headers: Mapping[str, Header] | None = None,
        dedup_id: str | None = None,
        key: str | None = None,
        if_waiting: Literal["skip", "replace"] | None = None,
        expires: Duration | None = None,
    ) -> futures.Future[int]:
        """Publish a message in the background and return a future of its id.

        Many such messages share a request, and they wait through an outage. The call only waits while the buffer is
        full. See `publish` for the arguments. The future raises the error of a failed message, and so does the next
        `flush` or `close`. Until the program has seen that error, no later message of the group is stored.

        Raises:
            Unavailable: The buffer stayed full for `timeout`. This message was not sent.
            RqfastError: An earlier message of the group has failed. This one was not sent.

        Example:
            >>> for order in orders:
            ...     t.publish_soon(order["customer"], order)
            >>> t.flush()
        """
        with self._hooks.one("publish_soon", group_id, headers) if self._hooks else UNOBSERVED as sending:
            headers = sending.headers(headers)
            call = self._operations.publish(
                group_id, event, priority, delay, rank, headers, dedup_id, key, if_waiting, expires
            )
            return sending.follow(self._dispatcher.start_soon(call))

    def flush(self) -> None:
        """Wait until all calls in the background are committed: those of `publish_soon`, and `ack` with `ack_soon`.

        It waits for those of all threads. After `timeout` without progress, it gives up the calls of this thread. If
        this thread has none, it gives up those of the others.

        Raises:
            RqfastError: The first error that this thread has not seen or that no `flush` has raised. A note says how
                many calls failed.
        """
        outgoing = self._dispatcher.outgoing
        # A forked child must not wait for the calls that its parent has started, because only the parent sends them.
        if outgoing.pid == os.getpid():
            if outgoing.streams.count:
                self._dispatcher.check_thread()
            outgoing.run(outgoing.flush(outgoing.own_stream()))

    @overload
    def publish_many(
        self,
        iterable: Iterable[PublishItem],
        *,
        atomic: bool = False,
        with_statements: Iterable[Sequence[Any]] = (),
        resume: str | None = None,
        progress: Callable[[int], object] | None = None,
        trust_position: bool = False,
    ) -> array[int]: ...
    @overload
    def publish_many(
        self,
        iterable: object,
        *,
        atomic: bool = False,
        with_statements: Iterable[Sequence[Any]] = (),
        resume: str | None = None,
        progress: Callable[[int], object] | None = None,
        group: RowField,
        key: RowField | None = None,
        dedup_id: RowField | None = None,
        trust_position: bool = False,
    ) -> array[int]: ...
    def publish_many(
        self,
        iterable: Any,
        *,
        atomic: bool = False,
        with_statements: Iterable[Sequence[Any]] = (),
        resume: str | None = None,
        progress: Callable[[int], object] | None = None,
        group: RowField | None = None,
        key: RowField | None = None,
        dedup_id: RowField | None = None,
        trust_position: bool = False,
    ) -> array[int]:
        """Publish messages in order and return their ids, as an array of type 'q'.

        The input can be large, slow or endless. It is read in this thread, and its rows are sent as they come. The
        order is kept in each group. Ids of different groups need not rise with the items. After Ctrl-C, a note of the
        exception says how many rows are stored.

        Args:
            iterable: `Message` objects, or tuples `(group_id, event)` or `(group_id, event, priority)`. With `group`,
                a frame of pandas or polars, an Arrow table or stream, a `ParquetFile`, a cursor, or an iterable of
                records or of tables.
            atomic: Publish all messages in one transaction or none. They must fit into one request: `max_batch`
                messages and 1 MiB.
            with_statements: Only with `atomic`. Your own SQL statements, which commit with the messages. See `publish`.
            resume: A name under which the queue stores how far this input has come. The same call again skips the
                rows that are stored, and returns only the ids of the others. 1 to 1,024 bytes in UTF-8.
            progress: Is called in this thread with the number of stored rows, including those that `resume` skips.
            group: Each row is an event, and this field has its group. It can also be a function of the row. A group is
                text, a whole number or a UUID.
            key: Only with `group`. It gives the key of a row in the same way.
            dedup_id: Only with `group`. It gives the deduplication id of a row in the same way.
            trust_position: Only with `resume`. Skip the stored number of rows without comparing them. Later calls
                compare with this input.

        Raises:
            PublishIncomplete: It stopped half-way. The error says which messages were published, and its
                cause says why.
            InvalidMessage: The rows that are stored under `resume` have changed; nothing was sent.

        Example:
            >>> t.publish_many(((order["customer"], order) for order in orders), resume="orders-2026-03")
            >>> t.publish_many(frame, group="customer_id", key="order_id")
        """
        with self._hooks.many() if self._hooks else UNOBSERVED as sending:
            validation.validate_publish_many(atomic, with_statements, resume, progress, trust_position)
            iterable, close = self._operations.items(iterable, group, key, dedup_id)
            try:
                if atomic:
                    return sending.done(
                        reported(self._publish_atomic(sending.messages(iterable), with_statements), progress)
                    )
                feed = self._row_feed(sending, resume, progress, trust_position)
                return sending.done(self._publish_rows(feed, iterable))
            finally:
                close()

    def _publish_atomic(self, messages: Iterable[PublishItem], with_statements: Any) -> array[int]:
        transaction = self._operations.atomic(messages, with_statements)
        if not transaction.publishes:
            return array("q")
        self._dispatcher.outgoing.check(transaction.publishes)
        return seqs_or_raise(self._dispatcher.wait(self._submit_all(transaction.publishes, transaction)))

    def _row_feed(
        self,
        sending: PublishCall = UNOBSERVED,
        resume: Any = None,
        progress: Callable[[int], object] | None = None,
        trust_position: bool = False,
    ) -> RowFeed:
        refusal = None
        try:
            # Starting no calls raises if the transport is closed. In a forked child, it also connects again, which
            # replaces `outgoing`. So it must come before `outgoing` is read.
            self._dispatcher.start(())
        except RqfastError as error:
            refusal = error
        outgoing = self._dispatcher.outgoing
        stream = self._operations.row_stream(outgoing, sending.add_headers)
        feed = RowFeed(stream, outgoing, self._dispatcher, self._operations.resume(resume, trust_position), progress)
        if refusal is not None:
            feed.stop(refusal)
        return feed

    def _publish_rows(self, feed: RowFeed, rows: Iterable[PublishItem]) -> array[int]:
        dispatcher = self._dispatcher
        return publish_rows(feed, rows, dispatcher.run_steps, dispatcher.query, lambda touch: self._run(touch, touch))

    # -- claiming -----------------------------------------------------------------------------------------

    def claim(
        self,
        worker_id: str | None = None,
        visibility: Duration = 30.0,
        min_priority: int = 0,
        *,
        group_id: str | None = None,
        prefix: str | None = None,
        wait: Duration | None = 0,
        ack: Lease[Any] | None = None,
    ) -> Lease[T] | None:
        """Claim the first message of the group that has waited longest. Return None if no message is ready.

        Args:
            worker_id: Name shown to operators. Defaults to the host name, a random part and the process id.
            visibility: How long the lease lasts, in seconds. If this process crashes, the group waits that long.
            min_priority: Claim only from groups with at least this priority.
            group_id: Claim only from this group.
            prefix: Claim only from groups whose names begin with this text.
            wait: How long to wait for a message, in seconds. None waits forever.
            ack: A lease to acknowledge in the same commit.

        Raises:
            LeaseLost: The lease in `ack` was lost; nothing was claimed.
        """
        options = self._operations.claim_options(min_priority, group_id, prefix)
        call = self._operations.claim(worker_id, visibility, 1, options, wait)
        if self._options.claim_ahead > 1 and group_id is None:
            return self._claim_ahead(call, ack)
        leases = self._dispatcher.claim(call, [] if ack is None else [self._operations.ack(ack)], self._on_lost)
        return leases[0] if leases else None

    def _claim_ahead(self, call: Claim, ack: Lease[Any] | None) -> Lease[T] | None:
        exiting.refuse()
        if ack is not None:
            self.ack(ack)
        try:
            return self._dispatcher.take_ahead(call) or next(iter(self._dispatcher.claim(call, [], None)), None)
        except Unavailable:
            # `Unavailable` promises that nothing was applied. If the ack has committed, return no message instead.
            if ack is None or self._options.ack_soon:
                raise
            return None

    def claim_many(
        self,
        worker_id: str | None = None,
        visibility: Duration = 30.0,
        limit: int = 1,
        min_priority: int = 0,
        *,
        group_id: str | None = None,
        prefix: str | None = None,
        wait: Duration | None = 0,
        ack: Iterable[Lease[Any]] = (),
    ) -> list[Lease[T]]:
        """Claim the first message of up to `limit` groups. Return an empty list if no message is ready.

        Args:
            limit: Maximum number of messages, from 1 to 100,000. See `claim` for the other arguments.
            ack: Leases to acknowledge.

        Raises:
            LeaseLost: A lease in `ack` was lost; nothing was claimed.
        """
        options = self._operations.claim_options(min_priority, group_id, prefix)
        call = self._operations.claim(worker_id, visibility, limit, options, wait)
        acks = [self._operations.ack(lease) for lease in lease_list(ack, "ack")]
        return self._dispatcher.claim(call, acks, self._on_lost)

    def claim_run(
        self,
        worker_id: str | None = None,
        visibility: Duration = 30.0,
        limit: int = 1,
        min_priority: int = 0,
        *,
        group_id: str | None = None,
        prefix: str | None = None,
        wait: Duration | None = 0,
        ack: Iterable[Lease[Any]] = (),
    ) -> list[Lease[T]]:
        """Claim consecutive messages of the group that has waited longest, up to the first that is not due.

        No other worker gets a message of this group in the meantime. Acknowledge the messages in order, one by one or
        as a list. `dead_letter` removes one. `nack` and `defer` also return all messages after it, and do not count
        their attempt. `extend` extends all leases. If the leases end, all messages return to the queue.

        Args:
            limit: Maximum number of messages, from 1 to 100,000. See `claim` for the other arguments.
            ack: Leases to acknowledge, in order.

        Raises:
            OutOfOrder: Raised by an acknowledgement that skips a message; nothing was changed.

        Example:
            >>> run = t.claim_run(limit=100)
            >>> while run:
            ...     for lease in run:
            ...         work(lease.event)
            ...     run = t.claim_run(limit=100, ack=run)
        """
        options = self._operations.claim_options(min_priority, group_id, prefix, run=True)
        call = self._operations.claim(worker_id, visibility, limit, options, wait)
        acks = [self._operations.ack(lease) for lease in lease_list(ack, "ack")]
        return self._dispatcher.claim(call, acks, self._on_lost)

    # -- settling -----------------------------------------------------------------------------------------

    def ack(
        self, lease: Lease[Any], *, publish: Iterable[PublishItem] = (), with_statements: Iterable[Sequence[Any]] = ()
    ) -> None:
        """Acknowledge a message: it is done and leaves the queue. The next message of its group becomes ready.

        Args:
            publish: Messages, as in `publish_many`, that commit together with the acknowledgement or not at all.
                `Message(queue=)` publishes into another queue of the same database.
            with_statements: Your own SQL statements that commit with it. See `publish`.

        Raises:
            LeaseLost: The group was claimed again or released, or the message was already settled; nothing was changed.
            StatementError: One of `with_statements` failed; nothing was applied, and the lease stays valid.

        Example:
            >>> t.ack(lease, publish=[("invoices", {"order": 7})])
        """
        if not publish and not with_statements:
            settle = self._dispatcher.start_soon if self._options.ack_soon else self._settle
            settle(self._operations.ack(lease))
            return
        messages = self._operations.message_list(publish)
        with self._hooks.ack("ack", messages) if self._hooks and messages else UNOBSERVED as sending:
            call = self._operations.ack(lease)
            transaction = self._operations.transaction([call], sending.messages(messages), with_statements)
            self._settle(call, transaction, sending)

    def nack(self, lease: Lease[Any], delay: Duration = 0, *, count: bool = True) -> None:
        """Return a message to its place in the group. With `delay`, the group is blocked for that many seconds.

        Args:
            count: Whether this counts as an attempt.
        """
        self._settle(self._operations.nack(lease, delay, count))

    def defer(self, lease: Lease[Any], delay: Duration, *, count: bool = True) -> None:
        """Make a message due `delay` seconds from now.

        The group continues with the messages that are due earlier. With 0, the message goes behind all that are due
        now.

        Args:
            count: Whether this counts as an attempt.
        """
        self._settle(self._operations.defer(lease, delay, count))

    def extend(self, lease: Lease[Any], visibility: Duration) -> float:
        """Let the lease end `visibility` seconds from now. Set `lease.expires_at` and return it.

        A lease that has already ended can be extended until its group is claimed again. But that raises `LeaseLost` if
        a message of the group is retrying, or if the group has a limit, because another group may have taken its place.
        """
        self._settle(self._operations.extend(lease, visibility))
        return lease.expires_at

    def save_step(self, lease: Lease[Any], name: str, result: Any = None, visibility: Duration = 30.0) -> None:
        """Save the result of a finished step of a claimed message, and extend the lease.

        If this process dies, the next one that claims the message finds the result in `steps`, and need not repeat the
        step. Steps stay with a message that becomes a dead letter, and disappear with the message. In a `Worker`, use
        `Context.step`.

        Args:
            name: 1 to 1,024 bytes. A step with the same name is replaced.
            result: Up to 256 KiB of JSON.
            visibility: The lease ends this many seconds from now.

        Raises:
            LeaseLost: The lease no longer holds the message; nothing was saved.

        Example:
            >>> if "charge" not in t.steps(lease):
            ...     t.save_step(lease, "charge", charge_card(lease.event))
        """
        self._settle(*self._operations.save_step(lease, name, result, visibility))

    def steps(self, lease: Lease[Any]) -> dict[str, Step]:
        """Return the finished steps of a claimed message by name, in the order in which they were finished."""
        return self._read(self._admin.steps(lease))

    def dead_letter(self, lease: Lease[Any], reason: str) -> None:
        """Move a message to the dead letters. The next message of its group becomes ready.

        Args:
            reason: A text. It is cut after 64 KiB.
        """
        self._settle(self._operations.dead_letter(lease, reason))

    def _settle(
        self, call: Settlement, transaction: Transaction | None = None, sending: PublishCall = UNOBSERVED
    ) -> None:
        try:
            sending.done(self._dispatcher.run(call, transaction))
        except LeaseLost as error:
            if self._on_lost is None:
                raise
            sending.failed(error)
            self._on_lost(error)

    def ack_many(
        self,
        leases: Iterable[Lease[Any]],
        *,
        publish: Iterable[PublishItem] = (),
        with_statements: Iterable[Sequence[Any]] = (),
    ) -> list[Lease[Any]]:
        """Acknowledge all leases and return those that were lost.

        With `publish` or `with_statements`, everything is one transaction. Then nothing happens if any lease was lost.
        """
        messages = self._operations.message_list(publish)
        with self._hooks.ack("ack_many", messages) if self._hooks and messages else UNOBSERVED as sending:
            calls = [self._operations.ack(lease) for lease in lease_list(leases)]
            transaction = self._operations.transaction(calls, sending.messages(messages), with_statements)
            return sending.done(self._settle_many(calls, transaction))

    def nack_many(self, leases: Iterable[Lease[Any]], delay: Duration = 0, *, count: bool = True) -> list[Lease[Any]]:
        """Call `nack` for all leases and return those that were lost."""
        return self._settle_many([self._operations.nack(lease, delay, count) for lease in lease_list(leases)])

    def defer_many(self, leases: Iterable[Lease[Any]], delay: Duration, *, count: bool = True) -> list[Lease[Any]]:
        """Call `defer` for all leases and return those that were lost."""
        return self._settle_many([self._operations.defer(lease, delay, count) for lease in lease_list(leases)])

    def extend_many(self, leases: Iterable[Lease[Any]], visibility: Duration) -> list[Lease[Any]]:
        """Call `extend` for all leases and return those that were lost."""
        return self._settle_many([self._operations.extend(lease, visibility) for lease in lease_list(leases)])

    def dead_letter_many(self, leases: Iterable[Lease[Any]], reason: str) -> list[Lease[Any]]:
        """Call `dead_letter` for all leases and return those that were lost."""
        return self._settle_many([self._operations.dead_letter(lease, reason) for lease in lease_list(leases)])

    def _settle_many(self, calls: list[Settlement], transaction: Transaction | None = None) -> list[Lease[Any]]:
        return lost_leases(calls, self._dispatcher.wait(self._submit_all(calls, transaction))) if calls else []

    # -- operating the queue -------------------------------------------------------------------------------

    def stats(self) -> Stats:
        """Return how many messages the queue has in each state.

        It reads an index of all messages, so its time grows with the messages, and more so with the groups. It does not
        block writes, except on a queue in memory.
        """
        return self._read(self._admin.stats())

    def groups(
        self,
        *,
        state: str | None = None,
        prefix: str | None = None,
        order: str = "oldest",
        limit: int = 100,
        after: GroupInfo | str | None = None,
    ) -> list[GroupInfo]:
        """Return one page of groups, with their state and what blocks them.

        Args:
            state: Only groups in this state: "ready", "running", "retrying", "delayed" or "paused". "sleeping" selects
                the retrying groups that wait in `Context.sleep`, and "failing" the other ones.
            prefix: Only groups whose names begin with this text.
            order: "oldest" (first message published first), "depth" (most messages first), "attempts" (most attempts
                of the first message first), "name", or "blocked" (paused and failing groups first, each part by age).
            limit: Maximum number of groups, from 1 to 10,000.
            after: The last group of the previous page.

        Example:
            >>> page = t.groups(order="depth")
            >>> while page:
            ...     print(*page, sep="\\n")
            ...     page = t.groups(order="depth", after=page[-1])
        """
        return self._read(self._admin.groups(state, order, limit, after, prefix))

    def queues(self) -> list[str]:
        """Return the names of all queues in this database. The default queue is ''."""
        return self._read(self._admin.queues())

    def peek(self, group_id: str, limit: int = 10) -> list[StoredMessage[T]]:
        """Return the first messages of a group in claim order, without claiming them. `limit` is 1 to 10,000."""
        return self._read(self._admin.peek(group_id, limit))

    def find(self, key: str | None = None, limit: int = 100, *, seq: int | None = None) -> list[FoundMessage[T]]:
        """Return the messages that were published with this `key`, also dead letters.

        Several messages can have the same key. Those in the queue and dead letters come first, in the order of their
        ids. Handled ones follow with the newest first, if `keep_history` is on. Neither they nor dead letters take the
        place of a message in the queue if there are more than `limit`.

        Args:
            key: The key of the messages.
            limit: Maximum number of messages, from 1 to 10,000.
            seq: The id of a message, instead of its key.

        Example:
            >>> t.publish("customer-7", {"total": 3}, key="order-4711")
            >>> [message.state for message in t.find("order-4711")]
            ['ready']
        """
        return self._read(self._admin.pauses.mark(self._admin.find(key, seq, limit)))

    def delete(self, seq: int) -> bool:
        """Delete one message unless it is running. Return whether it was deleted.

        Use `drop_dead_letters` for dead letters.
        """
        return self._run(self._admin.delete(seq))

    def cancel(self, key: str) -> int:
        """Delete all messages with this `key` that are not running. Return their number.

        It deletes what was published before the call, also messages that are retried later. Dead letters stay.

        Raises:
            OutcomeUnknown: It stopped half-way. Call it again for the rest.

        Example:
            >>> t.publish("search", {"reindex": 7}, key="reindex-7", delay=600)
            >>> t.cancel("reindex-7")
            1
        """
        return self._run(self._admin.cancel(key))

    def move_to_dead_letters(self, seq: int) -> bool:
        """Move one message to the dead letters unless it is running. Return whether it was moved.

        The next message of its group becomes ready. `redrive` moves it back. Workers use `dead_letter`.
        """
        return self._run(self._admin.dead_letter(seq))

    def release(self, group_id: str | list[str]) -> bool:
        """End the lease or the retry delay that blocks a group, or each of a list. Return whether there was one.

        The worker that holds the lease gets `LeaseLost`. The attempt still counts. A `Context.sleep` ends early.
        """
        return self._run(self._admin.release(group_id))

    def pause(self, group_id: str | list[str] | None = None) -> None:
        """Stop all claims from a group, a list of groups, or the whole queue, until `resume`.

        Running messages can finish, and publishing continues. The pause stays when the group is empty.
        """
        self._run(self._admin.pause(group_id))

    def resume(self, group_id: str | list[str] | None = None) -> None:
        """End the pause of a group, a list of groups, or the whole queue.

        Groups that were paused by name stay paused when the queue is resumed.
        """
        self._run(self._admin.pause(group_id, "resume"))

    def purge(
        self, group_id: str | None = None, *, everything: bool = False, history: bool = False, up_to: int | None = None
    ) -> int:
        """Delete all messages of a group that are not running. Return their number.

        It deletes what was published before the call, in steps of 2,000 messages, so that it blocks no other call. Dead
        letters stay.

        Args:
            group_id: The group. To delete the messages of all groups, pass `everything=True` instead.
            history: Delete the group's history too, for example because a customer asks for it.
            up_to: Keep the messages whose id is higher than this one.

        Raises:
            OutcomeUnknown: It stopped half-way. Call it again for the rest.
        """
        return self._run(self._admin.purge(group_id, everything, history, up_to))

    def limit(self, prefix: str, running: int | None = None, *, rate: tuple[int, Duration] | None = None) -> None:
        """Limit what all workers together do in the groups whose names begin with `prefix`.

        Claims take other groups while the limit is reached. Then the groups that wait continue in their order. A limit
        replaces the one with the same prefix, and a group must respect the limits of all prefixes of its name.

        Args:
            prefix: The beginning of the groups' names. "" means all groups.
            running: How many of these groups may run at once. If it and `rate` are None, the limit is removed.
            rate: How many claims there may be in any period of this length, in seconds or as a timedelta. The claim of
                a run counts once.

        Example:
            >>> t.limit("tenant-7/", running=5, rate=(100, 60))
            >>> t.limit("tenant-7/", None)
        """
        self._run(self._admin.limit(prefix, running, rate))

    def limits(self) -> list[Limit]:
        """Return all limits in the order of their prefixes, and how much of each is used. See `limit`."""
        return self._read(self._admin.limits())

    def keep_history(self, keep: Duration | None) -> None:
        """Keep messages after they were handled, for all clients of the queue. None stops that and deletes them.

        Each handled message is copied with its commit, so claims and acks become slower. Old ones are deleted while new
        ones come.

        Args:
            keep: For how long, in seconds or as a timedelta.

        Example:
            >>> t.keep_history(timedelta(days=7))
        """
        self._run(self._admin.keep_history(keep))

    def history(
        self, group_id: str | None = None, *, limit: int = 100, before: FoundMessage[Any] | None = None
    ) -> list[FoundMessage[T]]:
        """Return one page of the messages that were handled, the newest first. See `keep_history`.

        Args:
            group_id: Only messages of this group.
            limit: Maximum number of messages, from 1 to 10,000.
            before: The last message of the previous page.
        """
        return self._read(self._admin.history(group_id, limit, before))

    def replay(
        self, group_id: str | None = None, *, prefix: str | None = None, since: datetime, until: datetime
    ) -> int:
        """Move the messages that were handled in a period from the history back to the queue. Return their number.

        They keep their ids, events, keys, headers, ranks, due times and expiries. So within a rank, they come in their
        old order, before the messages that wait. Their attempts and steps start again.

        Messages of `Drop()` return too. Dead letters and deleted or cancelled messages stay out. So do those that have
        expired by now, and it logs a warning with their number. It also warns if the history begins after `since`.

        Workers can keep running. If you repeat the call with the same times, also after an interruption, it returns no
        message twice.

        Args:
            group_id: Only messages of this group.
            prefix: Only messages of groups whose names begin with this text. Without both, it takes all groups.
            since: The start of the period, with a time zone. It is compared with `done_at` in the history.
            until: Its end, which is included.

        Raises:
            ConfigError: The queue keeps no history. See `keep_history`.
            OutcomeUnknown: It has stopped half-way. Call it again for the rest.

        Example:
            >>> count = t.replay(prefix="billing/", since=deployed_at, until=fixed_at)
        """
        call = Replay.of(self._admin, group_id, prefix, since, until)
        self._replay(call)
        return call.result()

    def _replay(self, call: Replay) -> None:
        with call.reporting_progress():
            for step in call.steps():
                if isinstance(step, Query):
                    self._read(step)
                else:
                    self._run(step)

    def schedule(
        self,
        name: str,
        when: str | timedelta,
        group_id: str,
        event: Any = None,
        *,
        tz: str | tzinfo | None = None,
        catch_up: str = "last",
    ) -> None:
        """Publish a message again and again, each time exactly once.

        The queue stores the schedule, and any client that claims messages publishes the runs. So there is no scheduler
        process, and this one can end. The same call again changes nothing, and a different one with the same name
        replaces the schedule.

        A run has the headers `schedule`, which is the name, and `run_at`, the time when it was due, such as
        "2026-03-01T02:00:00+01:00".

        Args:
            name: The name of the schedule, 1 to 1,024 bytes in UTF-8.
            when: A cron expression such as "0 2 * * *", or a timedelta, which must be whole seconds. Cron expressions
                need the extra `schedules`, here and in the workers.
            group_id: The group of the messages. Runs wait for each other, like all messages of a group.
            event: Any JSON value, as in `publish`.
            tz: The time zone of the cron expression, such as "Europe/Madrid" or a ZoneInfo. By default UTC.
            catch_up: What happens to runs that were missed, because no worker was there or the schedule was paused:
                "last" publishes only the last one, "none" publishes none that is more than a minute late, and "all"
                publishes all. Except with "all", a new run replaces one that still waits for a worker.

        Raises:
            InvalidMessage: An argument is wrong.
            ConfigError: The package for cron expressions is missing.

        Example:
            >>> t.schedule("cleanup", timedelta(minutes=5), "maintenance", {"what": "carts"})
            >>> t.schedule("nightly", "0 2 * * *", "reports", {"kind": "sales"}, tz="Europe/Madrid")
        """
        self._run(self._admin.schedule(name, Rule.of(when, tz, catch_up), self._operations.publish(group_id, event)))

    def schedules(self) -> list[ScheduleInfo]:
        """Return the schedules of the queue in the order of their names."""
        return self._read(self._admin.schedules())

    def unschedule(self, name: str) -> bool:
        """Remove a schedule. Return whether there was one. Runs that it has published stay."""
        return self._run(self._admin.change_schedule("unschedule", name))

    def pause_schedule(self, name: str) -> bool:
        """Publish no runs of a schedule until `resume_schedule`. Return whether there is such a schedule."""
        return self._run(self._admin.change_schedule("pause_schedule", name))

    def resume_schedule(self, name: str) -> bool:
        """End the pause of a schedule. Return whether there is such a schedule.

        Runs that were missed are treated as `catch_up` says.
        """
        return self._run(self._admin.change_schedule("resume_schedule", name))

    def run_schedule(self, name: str) -> bool:
        """Publish a run now, even if the schedule is paused. Return whether there is such a schedule.

        The next run does not change. The header `run_at` of this one is in UTC.
        """
        return self._run(self._admin.run_schedule(name))

    def imports(self) -> list[ImportInfo]:
        """Return the positions that the queue keeps for `publish_many(resume=)`, in the order of their names."""
        return self._read(self._admin.imports())

    def forget_import(self, name: str) -> bool:
        """Forget how far an import has come, so that its name starts at the first row. Return whether there was one.

        Its messages stay. If it is running, it stops with an error.
        """
        return self._run(self._admin.forget_import(name))

    def workers(self) -> list[WorkerInfo]:
        """Return the processes that run a `Worker` on this queue. A killed process stays for up to three minutes."""
        return self._read(self._admin.workers())

    def dead_letters(
        self,
        group_id: str | None = None,
        *,
        limit: int = 100,
        after: int = 0,
        prefix: str | None = None,
        newest_first: bool = False,
        before: DeadLetter[Any] | None = None,
    ) -> list[DeadLetter[T]]:
        """Return one page of dead letters, by default in the order of their ids.

        Args:
            group_id: Only dead letters of this group.
            limit: Maximum number of dead letters, from 1 to 10,000.
            after: The id of the last dead letter of the previous page.
            prefix: Only dead letters of groups whose names begin with this text.
            newest_first: Begin with the one that died last.
            before: The last dead letter of the previous page, if the newest come first.
        """
        return self._read(self._admin.dead_letters(group_id, limit, after, prefix, newest_first, before))

    def redrive(
        self, group_id: str | None = None, *, seqs: Iterable[int] | None = None, limit: int | None = None
    ) -> int:
        """Move dead letters back to the queue. Return their number.

        They keep their ids and due times, so they come before messages that were published later. Their attempts start
        again at 0.

        Args:
            group_id: Only dead letters of this group.
            seqs: Only dead letters with these ids.
            limit: Maximum number, starting with the smallest ids.
        """
        return self._run(self._admin.redrive(group_id, seqs, limit))

    def drop_dead_letters(self, seqs: Iterable[int]) -> int:
        """Delete these dead letters permanently. Return how many there were."""
        return self._run(self._admin.drop_dead_letters(seqs))

    # -- closing ------------------------------------------------------------------------------------------

    def close(self) -> None:
        """Finish calls that have started, end waiting claims with `Closed`, and return leases that no caller received.

        It waits for calls in the background like `flush`. You can call it again.

        Raises:
            RqfastError: The transport is closed, but a message of `publish_soon` failed. This is the first error.
        """
        outgoing = self._close()
        if outgoing.pid == os.getpid() and (error := outgoing.take_error(outgoing.own_stream())) is not None:
            raise error

    def _close(self) -> ThreadOutgoing:
        """Close it, and leave the errors of calls in the background to the caller."""
        try:
            self._dispatcher.close()
        except BaseException as error:
            if not isinstance(error, RqfastError):
                self._dispatcher.outgoing.log_unreported()
            raise
        return self._dispatcher.outgoing

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            self.close()
        except RqfastError as failed:
            # If the `with` block has raised, only log the error of `close`. It would replace the block's exception.
            if error is None:
                raise
            log.error("%s", with_notes(failed))
