"""The public methods of the async transports. Each method starts its call at once and returns a future."""

import asyncio
import logging
import os
from array import array
from asyncio import Future
from collections.abc import AsyncIterable, Callable, Generator, Iterable, Mapping, Sequence
from datetime import datetime, timedelta, tzinfo
from functools import cached_property, partial
from types import TracebackType
from typing import Any, Generic, Literal, Self, TypeAlias, TypeVar, overload

from .._core import EXTEND, Claim, Lease, Settlement, Stream, Transaction
from ..arguments import validation
from ..arguments.options import TransportOptions
from ..arguments.schedules import Rule
from ..backends import exiting
from ..backends.base import Backend, Query
from ..call_future import CallFuture, NotedFuture, TaskFuture, marked_as_coroutine_functions, wait_until_done
from ..dispatch.async_dispatcher import Dispatcher
from ..dispatch.claims.jobs import Job, run_job_async
from ..dispatch.producers.outgoing import with_notes
from ..dispatch.producers.publish_many import RowFeed, publish_rows_async, start_rows
from ..dispatch.producers.publish_soon_async import TaskOutgoing
from ..encoding.process_bound import ProcessBound
from ..errors import LeaseLost, RqfastError, Unavailable
from ..inbox.publish import PreparedRow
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
from ..tables.query_results import prefer_async
from ..texts.redaction import repr_of
from .operating.admin import AdminFactory
from .operating.replay import Replay
from .operations import OperationFactory, lease_list, lost_leases, reported, seqs_or_raise
from .publish_hooks import UNOBSERVED, PublishCall, PublishHooks
from .types import T
from .worker_api import WorkerApi

log: logging.Logger = logging.getLogger("rqfast")

Progress: TypeAlias = Callable[[int], object] | None


@marked_as_coroutine_functions
class AsyncTransport(Generic[T]):
    """A queue for asyncio, with the same methods as `Transport`.

    A method starts its call at once and returns a future, so calls happen in the order in which you make them. Await
    the future, or pass it to `asyncio.gather`, `asyncio.create_task` or a task group (see `CallFuture`). The method
    itself raises errors about its arguments, and `Closed`. A transport belongs to the event loop that first uses it.
    """

    def __init__(self, options: TransportOptions | None = None, backend: Backend | None = None) -> None:
        if options is None or backend is None:
            return  # A user's subclass, such as a fake, brings its own methods.
        self._options = options
        self._backend = backend
        self._dispatcher = Dispatcher(backend, options)
        self._submitter = self._dispatcher.submitter
        self._operations = OperationFactory(options, backend)
        self._admin = AdminFactory(backend, options.decoder)
        self._on_lost = _log_soon if options.lost == "warn" else None
        self._hooks: PublishHooks | None = None
        assert isinstance(self._dispatcher.outgoing, TaskOutgoing)
        self._outgoing = self._dispatcher.outgoing
        self._closing: asyncio.Task[None] | None = None

    def __repr__(self) -> str:
        return repr_of(self, lambda: f"{self._backend.location} queue={self._options.queue!r}")

    def __str__(self) -> str:
        if not hasattr(self, "_backend"):
            return repr(self)
        queue, where = self._options.queue, self._backend.location
        return f"the default queue of {where}" if queue is None else f"queue {queue} in {where}"

    @cached_property
    def worker_api(self) -> WorkerApi:
        """The internal calls that workers need."""
        return WorkerApi(self)

    def _clone(self) -> AsyncTransport[T]:
        """Return a second transport for the same queue, for another event loop. Close it before this one."""
        return self._with(self._options, self._backend.clone())

    @classmethod
    def _with(cls, options: TransportOptions, backend: Backend) -> Self:
        """Return a transport without the arguments that its `__init__` takes."""
        transport = cls.__new__(cls)
        AsyncTransport.__init__(transport, options, backend)
        return transport

    def _read[R](self, query: Query[R] | Job[R]) -> CallFuture[R]:
        exiting.refuse()
        if not isinstance(query, Query):
            return self._dispatcher.run(run_job_async, query, self._dispatcher.query)
        return self._dispatcher.run(self._dispatcher.query, query)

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
    ) -> CallFuture[int]:
        """See `Transport.publish`."""
        if not with_statements and connection is None and not self._hooks and if_waiting is None and expires is None:
            # Fast path. None means that the call needs the full checks.
            future = self._submitter.publish(group_id, event, priority, delay, rank, headers, dedup_id, key)
            if future is not None:
                return future
        with self._hooks.one("publish", group_id, headers) if self._hooks else UNOBSERVED as sending:
            headers = sending.headers(headers)
            call = self._operations.publish(
                group_id, event, priority, delay, rank, headers, dedup_id, key, if_waiting, expires
            )
            self._outgoing.check((call,))
            if connection is not None:
                validation.validate_exclusive(with_statements)
                return sending.follow(self._dispatcher.run(self._dispatcher.publish_on, connection, call))
            transaction = self._operations.transaction([call], (), with_statements)
            return sending.follow(self._dispatcher.submit(call, transaction))

    def publish_to(
        self,
        address: Inbox | Address,
        value: Any,
        *,
        priority: int | None = None,
        retry_after: Duration | None = None,
        headers: Mapping[str, Header] | None = None,
    ) -> CallFuture[None]:
        """See `Transport.publish_to`."""
        with self._hooks.row(address, headers) if self._hooks else UNOBSERVED as sending:
            headers = sending.headers(headers)
            prepare = partial(self._operations.row, address, value, priority, retry_after, headers)
            row = prepare()
            if row.is_timed and not self._dispatcher.sender.is_open:
                return sending.follow(self._dispatcher.run(self._publish_row_when_open, prepare))
            return sending.follow(self._dispatcher.submit(row.transaction, row.transaction))

    async def _publish_row_when_open(self, prepare: Callable[[], PreparedRow]) -> None:
        """Publish a row whose time needs the queue's clock, once that is known."""
        await self._dispatcher.opened()
        transaction = prepare().transaction
        await self._dispatcher.submit(transaction, transaction)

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
    ) -> CallFuture[Future[int]]:
        """See `Transport.publish_soon`. Awaiting it waits for a free slot and returns a future of the id.

        Await it before the next call for the same group. Otherwise, later calls may overtake it.

        Example:
            >>> for order in orders:
            ...     await t.publish_soon(order["customer"], order)
            >>> await t.flush()
        """
        with self._hooks.one("publish_soon", group_id, headers) if self._hooks else UNOBSERVED as sending:
            headers = sending.headers(headers)
            call = self._operations.publish(
                group_id, event, priority, delay, rank, headers, dedup_id, key, if_waiting, expires
            )
            return sending.follow(self._outgoing.start(call, self._dispatcher.new_future()))

    def flush(self) -> CallFuture[None]:
        """See `Transport.flush`. Each task is a producer, as each thread is there."""
        self._dispatcher.check_loop()
        return self._dispatcher.run(self._outgoing.run, self._outgoing.flush(self._outgoing.own_stream()))

    @overload
    def publish_many(
        self,
        iterable: Iterable[PublishItem] | AsyncIterable[PublishItem],
        *,
        atomic: bool = False,
        with_statements: Iterable[Sequence[Any]] = (),
        resume: str | None = None,
        progress: Callable[[int], object] | None = None,
        trust_position: bool = False,
    ) -> CallFuture[array[int]]: ...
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
    ) -> CallFuture[array[int]]: ...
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
    ) -> CallFuture[array[int]]:
        """See `Transport.publish_many`. It also accepts async iterables and cursors. Use one for a source that waits.

        If it is cancelled, a note of the `CancelledError` says how many rows are stored.
        """
        with self._hooks.many() if self._hooks else UNOBSERVED as sending:
            validation.validate_publish_many(atomic, with_statements, resume, progress, trust_position)
            iterable, close = self._operations.items(prefer_async(iterable), group, key, dedup_id)
            if atomic:
                try:
                    result = self._publish_atomic(sending.messages(iterable), with_statements, progress)
                except BaseException:
                    close()
                    raise
                result.add_done_callback(lambda _: close())
                return sending.follow(result)
            dispatcher, outgoing = self._dispatcher, self._outgoing
            loop = dispatcher.check_loop()
            stream = self._operations.row_stream(outgoing, sending.add_headers)
            feed = RowFeed(stream, outgoing, dispatcher, self._operations.resume(resume, trust_position), progress)
            work = publish_rows_async(
                feed,
                start_rows(feed, iterable),
                outgoing,
                dispatcher.query,
                lambda touch: dispatcher.submit(touch, touch),
            )
            task = loop.create_task(work)
            # Clean up in callbacks, because a task that is cancelled before it starts runs no `finally` of its
            # coroutine (CPython 3.11, Lib/asyncio/tasks.py, `Task.__step`).
            task.add_done_callback(lambda _: feed.end())
            task.add_done_callback(lambda _: close())
            return sending.follow(NotedFuture(task))

    def _publish_atomic(
        self, messages: Iterable[PublishItem] | AsyncIterable[PublishItem], with_statements: Any, progress: Progress
    ) -> CallFuture[array[int]]:
        self._dispatcher.check_loop()
        if isinstance(messages, AsyncIterable):
            return self._dispatcher.run(self._publish_atomic_async, messages, with_statements, progress)
        transaction = self._operations.atomic(messages, with_statements)
        return self._dispatcher.run(self._seqs_of, self._submit_atomic(transaction), progress)

    def _submit_atomic(self, transaction: Transaction) -> Future[list[Any]]:
        self._outgoing.check(transaction.publishes)
        return self._dispatcher.submit_all(transaction.publishes, transaction)

    async def _publish_atomic_async(
        self, messages: AsyncIterable[PublishItem], with_statements: Any, progress: Progress
    ) -> array[int]:
        transaction = await self._operations.atomic_async(messages, with_statements)
        return await self._seqs_of(self._submit_atomic(transaction), progress)

    async def _seqs_of(self, results: Future[list[Any]], progress: Progress) -> array[int]:
        return reported(seqs_or_raise(await results), progress)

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
    ) -> CallFuture[Lease[T] | None]:
        """See `Transport.claim`. If you cancel it, its message returns to the queue, even if it was already claimed.

        `asyncio.shield` and finished tasks keep the result. If you cancel those, the message waits for its lease to
        end.
        """
        exiting.refuse()
        options = self._operations.claim_options(min_priority, group_id, prefix)
        if self._options.claim_ahead > 1 and group_id is None:
            call = self._operations.claim(worker_id, visibility, 1, options, wait, wants_list=False)
            return self._claim_ahead(call, None if ack is None else self.ack(ack))
        if ack is None or self._on_lost is None:
            # The fast path takes only claims of any group that do not wait.
            future = self._submitter.claim(worker_id, visibility, options, wait, ack)
            if future is not None:
                return future
        call = self._operations.claim(worker_id, visibility, 1, options, wait, wants_list=False)
        return self._dispatcher.claims.claim(call, [] if ack is None else [self._operations.ack(ack)], self._on_lost)

    def _claim_ahead(self, call: Claim, acked: CallFuture[None] | None) -> CallFuture[Lease[T] | None]:
        """Return a lease that was claimed ahead."""
        # `new_future` raises `WrongLoop` in the wrong thread. Call it before taking a lease, which nobody would get.
        taken: CallFuture[Lease[T] | None] = self._dispatcher.new_future()
        lease = self._dispatcher.claim_ahead.take(call) if acked is None or self._options.ack_soon else None
        if lease is None:
            return self._dispatcher.run(self._refill_and_claim, call, acked)
        taken.set_result(lease)
        return taken

    async def _refill_and_claim(self, call: Claim, acked: CallFuture[None] | None) -> Lease[T] | None:
        if acked is not None:
            await acked
        ahead = self._dispatcher.claim_ahead
        lease: Lease[T] | None = ahead.take(call)
        try:
            if lease is None:
                await ahead.fill(call)
                lease = ahead.take(call) or await self._dispatcher.claims.submit(call)
        except Unavailable:
            # `Unavailable` promises that nothing was applied. If the ack has committed, return no message instead.
            if acked is None or self._options.ack_soon:
                raise
        return lease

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
    ) -> CallFuture[list[Lease[T]]]:
        """See `Transport.claim_many`."""
        options = self._operations.claim_options(min_priority, group_id, prefix)
        call = self._operations.claim(worker_id, visibility, limit, options, wait)
        acks = [self._operations.ack(lease) for lease in lease_list(ack, "ack")]
        return self._dispatcher.claims.claim(call, acks, self._on_lost)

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
    ) -> CallFuture[list[Lease[T]]]:
        """See `Transport.claim_run`."""
        options = self._operations.claim_options(min_priority, group_id, prefix, run=True)
        call = self._operations.claim(worker_id, visibility, limit, options, wait)
        acks = [self._operations.ack(lease) for lease in lease_list(ack, "ack")]
        return self._dispatcher.claims.claim(call, acks, self._on_lost)

    # -- settling -----------------------------------------------------------------------------------------

    def ack(
        self, lease: Lease[Any], *, publish: Iterable[PublishItem] = (), with_statements: Iterable[Sequence[Any]] = ()
    ) -> CallFuture[None]:
        """See `Transport.ack`."""
        exiting.refuse()
        if self._options.ack_soon and not publish and not with_statements:
            return self._outgoing.start(self._operations.ack(lease), self._dispatcher.new_future())
        if not publish and not with_statements and self._on_lost is None:
            future = self._submitter.ack(lease)
            if future is not None:
                return future
        messages = self._operations.message_list(publish)
        with self._hooks.ack("ack", messages) if self._hooks and messages else UNOBSERVED as sending:
            call = self._operations.ack(lease)
            transaction = self._operations.transaction([call], sending.messages(messages), with_statements)
            return self._settle(call, transaction, sending)

    def nack(self, lease: Lease[Any], delay: Duration = 0, *, count: bool = True) -> CallFuture[None]:
        """See `Transport.nack`."""
        return self._settle(self._operations.nack(lease, delay, count))

    def defer(self, lease: Lease[Any], delay: Duration, *, count: bool = True) -> CallFuture[None]:
        """See `Transport.defer`."""
        return self._settle(self._operations.defer(lease, delay, count))

    def extend(self, lease: Lease[Any], visibility: Duration) -> CallFuture[float]:
        """See `Transport.extend`."""
        return self._settle(self._operations.extend(lease, visibility))

    def save_step(
        self, lease: Lease[Any], name: str, result: Any = None, visibility: Duration = 30.0
    ) -> CallFuture[None]:
        """See `Transport.save_step`."""
        return NoResultFuture(self._settle(*self._operations.save_step(lease, name, result, visibility)))

    def steps(self, lease: Lease[Any]) -> CallFuture[dict[str, Step]]:
        """See `Transport.steps`."""
        return self._read(self._admin.steps(lease))

    def dead_letter(self, lease: Lease[Any], reason: str) -> CallFuture[None]:
        """See `Transport.dead_letter`."""
        return self._settle(self._operations.dead_letter(lease, reason))

    def _settle(
        self, call: Settlement, transaction: Transaction | None = None, sending: PublishCall = UNOBSERVED
    ) -> CallFuture[Any]:
        future = sending.follow(self._dispatcher.submit(call, transaction))
        if self._on_lost is None:
            return future
        return LenientFuture(future, call.lease.expires_at if call.op == EXTEND else None)

    def ack_many(
        self,
        leases: Iterable[Lease[Any]],
        *,
        publish: Iterable[PublishItem] = (),
        with_statements: Iterable[Sequence[Any]] = (),
    ) -> CallFuture[list[Lease[Any]]]:
        """See `Transport.ack_many`."""
        messages = self._operations.message_list(publish)
        with self._hooks.ack("ack_many", messages) if self._hooks and messages else UNOBSERVED as sending:
            calls = [self._operations.ack(lease) for lease in lease_list(leases)]
            transaction = self._operations.transaction(calls, sending.messages(messages), with_statements)
            return sending.follow(self._settle_many(calls, transaction))

    def nack_many(
        self, leases: Iterable[Lease[Any]], delay: Duration = 0, *, count: bool = True
    ) -> CallFuture[list[Lease[Any]]]:
        """See `Transport.nack_many`."""
        return self._settle_many([self._operations.nack(lease, delay, count) for lease in lease_list(leases)])

    def defer_many(
        self, leases: Iterable[Lease[Any]], delay: Duration, *, count: bool = True
    ) -> CallFuture[list[Lease[Any]]]:
        """See `Transport.defer_many`."""
        return self._settle_many([self._operations.defer(lease, delay, count) for lease in lease_list(leases)])

    def extend_many(self, leases: Iterable[Lease[Any]], visibility: Duration) -> CallFuture[list[Lease[Any]]]:
        """See `Transport.extend_many`."""
        return self._settle_many([self._operations.extend(lease, visibility) for lease in lease_list(leases)])

    def dead_letter_many(self, leases: Iterable[Lease[Any]], reason: str) -> CallFuture[list[Lease[Any]]]:
        """See `Transport.dead_letter_many`."""
        return self._settle_many([self._operations.dead_letter(lease, reason) for lease in lease_list(leases)])

    def _settle_many(
        self, calls: list[Settlement], transaction: Transaction | None = None
    ) -> CallFuture[list[Lease[Any]]]:
        lost: CallFuture[list[Lease[Any]]] = self._dispatcher.new_future()

        def finish(done: Future[list[Any]]) -> None:
            if lost.done():
                return
            try:
                lost.set_result(lost_leases(calls, done.result()))
            except Exception as error:
                lost.set_exception(error)

        self._dispatcher.submit_all(calls, transaction).add_done_callback(finish)
        return lost

    # -- operating the queue ------------------------------------------------------------------------------

    def stats(self) -> CallFuture[Stats]:
        """See `Transport.stats`."""
        return self._read(self._admin.stats())

    def groups(
        self,
        *,
        state: str | None = None,
        prefix: str | None = None,
        order: str = "oldest",
        limit: int = 100,
        after: GroupInfo | str | None = None,
    ) -> CallFuture[list[GroupInfo]]:
        """See `Transport.groups`."""
        return self._read(self._admin.groups(state, order, limit, after, prefix))

    def queues(self) -> CallFuture[list[str]]:
        """See `Transport.queues`."""
        return self._read(self._admin.queues())

    def peek(self, group_id: str, limit: int = 10) -> CallFuture[list[StoredMessage[T]]]:
        """See `Transport.peek`."""
        return self._read(self._admin.peek(group_id, limit))

    def find(
        self, key: str | None = None, limit: int = 100, *, seq: int | None = None
    ) -> CallFuture[list[FoundMessage[T]]]:
        """See `Transport.find`."""
        return self._read(self._admin.pauses.mark(self._admin.find(key, seq, limit)))

    def delete(self, seq: int) -> CallFuture[bool]:
        """See `Transport.delete`."""
        return self._dispatcher.operate(self._admin.delete(seq))

    def cancel(self, key: str) -> CallFuture[int]:
        """See `Transport.cancel`."""
        return self._dispatcher.operate(self._admin.cancel(key))

    def move_to_dead_letters(self, seq: int) -> CallFuture[bool]:
        """See `Transport.move_to_dead_letters`."""
        return self._dispatcher.operate(self._admin.dead_letter(seq))

    def release(self, group_id: str | list[str]) -> CallFuture[bool]:
        """See `Transport.release`."""
        return self._dispatcher.operate(self._admin.release(group_id))

    def pause(self, group_id: str | list[str] | None = None) -> CallFuture[None]:
        """See `Transport.pause`."""
        return self._dispatcher.operate(self._admin.pause(group_id))

    def resume(self, group_id: str | list[str] | None = None) -> CallFuture[None]:
        """See `Transport.resume`."""
        return self._dispatcher.operate(self._admin.pause(group_id, "resume"))

    def purge(
        self, group_id: str | None = None, *, everything: bool = False, history: bool = False, up_to: int | None = None
    ) -> CallFuture[int]:
        """See `Transport.purge`."""
        return self._dispatcher.operate(self._admin.purge(group_id, everything, history, up_to))

    def limit(
        self, prefix: str, running: int | None = None, *, rate: tuple[int, Duration] | None = None
    ) -> CallFuture[None]:
        """See `Transport.limit`."""
        return self._dispatcher.operate(self._admin.limit(prefix, running, rate))

    def limits(self) -> CallFuture[list[Limit]]:
        """See `Transport.limits`."""
        return self._read(self._admin.limits())

    def keep_history(self, keep: Duration | None) -> CallFuture[None]:
        """See `Transport.keep_history`."""
        return self._dispatcher.operate(self._admin.keep_history(keep))

    def history(
        self, group_id: str | None = None, *, limit: int = 100, before: FoundMessage[Any] | None = None
    ) -> CallFuture[list[FoundMessage[T]]]:
        """See `Transport.history`."""
        return self._read(self._admin.history(group_id, limit, before))

    def replay(
        self, group_id: str | None = None, *, prefix: str | None = None, since: datetime, until: datetime
    ) -> CallFuture[int]:
        """See `Transport.replay`. It consists of several calls, so await it before a call that must follow it."""
        return self._dispatcher.run(self._replay, Replay.of(self._admin, group_id, prefix, since, until))

    async def _replay(self, call: Replay) -> int:
        with call.reporting_progress():
            for step in call.steps():
                await (self._read(step) if isinstance(step, Query) else self._dispatcher.operate(step))
        return call.result()

    def schedule(
        self,
        name: str,
        when: str | timedelta,
        group_id: str,
        event: Any = None,
        *,
        tz: str | tzinfo | None = None,
        catch_up: str = "last",
    ) -> CallFuture[None]:
        """See `Transport.schedule`."""
        run = self._operations.publish(group_id, event)
        return self._dispatcher.operate(self._admin.schedule(name, Rule.of(when, tz, catch_up), run))

    def schedules(self) -> CallFuture[list[ScheduleInfo]]:
        """See `Transport.schedules`."""
        return self._read(self._admin.schedules())

    def unschedule(self, name: str) -> CallFuture[bool]:
        """See `Transport.unschedule`."""
        return self._dispatcher.operate(self._admin.change_schedule("unschedule", name))

    def pause_schedule(self, name: str) -> CallFuture[bool]:
        """See `Transport.pause_schedule`."""
        return self._dispatcher.operate(self._admin.change_schedule("pause_schedule", name))

    def resume_schedule(self, name: str) -> CallFuture[bool]:
        """See `Transport.resume_schedule`."""
        return self._dispatcher.operate(self._admin.change_schedule("resume_schedule", name))

    def run_schedule(self, name: str) -> CallFuture[bool]:
        """See `Transport.run_schedule`."""
        return self._dispatcher.operate(self._admin.run_schedule(name))

    def imports(self) -> CallFuture[list[ImportInfo]]:
        """See `Transport.imports`."""
        return self._read(self._admin.imports())

    def forget_import(self, name: str) -> CallFuture[bool]:
        """See `Transport.forget_import`."""
        return self._dispatcher.operate(self._admin.forget_import(name))

    def workers(self) -> CallFuture[list[WorkerInfo]]:
        """See `Transport.workers`."""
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
    ) -> CallFuture[list[DeadLetter[T]]]:
        """See `Transport.dead_letters`."""
        return self._read(self._admin.dead_letters(group_id, limit, after, prefix, newest_first, before))

    def redrive(
        self, group_id: str | None = None, *, seqs: Iterable[int] | None = None, limit: int | None = None
    ) -> CallFuture[int]:
        """See `Transport.redrive`."""
        return self._dispatcher.operate(self._admin.redrive(group_id, seqs, limit))

    def drop_dead_letters(self, seqs: Iterable[int]) -> CallFuture[int]:
        """See `Transport.drop_dead_letters`."""
        return self._dispatcher.operate(self._admin.drop_dead_letters(seqs))

    # -- opening and closing ------------------------------------------------------------------------------

    async def _ready(self) -> Self:
        """Connect and create the tables, unless that is done."""
        self._dispatcher.check_loop()
        await self._dispatcher.opened()
        return self

    def close(self) -> CallFuture[None]:
        """See `Transport.close`."""
        self._dispatcher.check_thread()
        if self._closing is None:
            self._closing = asyncio.ensure_future(self._close(self._outgoing.own_stream()))
            return TaskFuture(asyncio.shield(self._closing))
        # A later call only waits until the transport is closed. The errors of closing go to the first caller.
        return TaskFuture(asyncio.ensure_future(wait_until_done(self._closing)))

    async def _close(self, own: Stream) -> None:
        outgoing = self._outgoing
        if outgoing.pid != os.getpid() and outgoing.streams.active:
            # This is a forked child. The calls in the background belong to the parent, which also reports their errors.
            await self._dispatcher.close()
            return
        outgoing.refuse_queued()
        try:
            await self._dispatcher.close()
        except asyncio.CancelledError:
            outgoing.log_unreported()
            raise
        if (error := outgoing.take_error(own)) is not None:
            raise error

    async def __aenter__(self) -> Self:
        try:
            return await self._ready()
        except BaseException:
            await self.close()
            raise

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            await self.close()
        except RqfastError as failed:
            # If the `async with` block has raised, only log the error of `close`. It would replace the block's
            # exception.
            if error is None:
                raise
            log.error("%s", with_notes(failed))


def _log_soon(error: Exception) -> None:
    """Log a lost lease in the next iteration of the event loop, because log handlers can fail."""
    asyncio.get_running_loop().call_soon(log.warning, "%s", error)


class NoResultFuture(TaskFuture[None]):
    """The future of a call that returns None, whatever its operation returns."""

    __slots__ = ()

    def set_result(self, result: object, /) -> None:
        super().set_result(None)


class LenientFuture(TaskFuture[Any]):
    """The future of a settlement with `lost="warn"`. A lost lease is logged, and the result is `unchanged`."""

    __slots__ = ("_unchanged",)

    def __init__(self, settled: Future[Any], unchanged: float | None) -> None:
        super().__init__(settled)
        self._unchanged = unchanged

    def _finish(self, settled: Future[Any]) -> None:
        error = None if settled.cancelled() else settled.exception()
        if isinstance(error, LeaseLost):
            _log_soon(error)
            self.set_result(self._unchanged)
        else:
            super()._finish(settled)


A_co = TypeVar("A_co", bound=AsyncTransport[Any], covariant=True)


class PendingConnection(ProcessBound, Generic[A_co]):
    """A transport that is opened when this is awaited or entered.

    Example:
        >>> t = await connect_async(url)
        >>> async with connect_async(url) as t: ...
    """

    def __init__(self, make: Callable[[], A_co]) -> None:
        self.make = make
        # The transport, or None before opening begins.
        self.begun: A_co | None = None

    async def _open(self) -> A_co:
        transport = self.begun = self.make()
        try:
            return await transport._ready()
        except BaseException:
            await transport.close()
            raise

    def __await__(self) -> Generator[Any, None, A_co]:
        return self._open().__await__()

    async def __aenter__(self) -> A_co:
        return await self._open()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self.begun is not None:
            await self.begun.__aexit__(kind, error, trace)
