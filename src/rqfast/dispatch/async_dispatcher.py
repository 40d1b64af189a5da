"""The dispatcher of an event loop. It accepts calls and reads, and joins the parts that carry them out."""

from __future__ import annotations

import asyncio
import contextlib
import os
import threading
import time
import weakref
from asyncio import Future
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from .._core import (
    Batcher,
    FutureFactory,
    Operation,
    Publish,
    RowStream,
    Submitter,
    Transaction,
    collect_results,
    note_fork,
    share_deadline,
    start_timeout,
)
from ..arguments.options import TransportOptions, default_worker_id
from ..backends import exiting
from ..backends.base import Backend, Query, Rows
from ..call_future import CallFuture, TaskFuture, cancel_on_any_loop
from ..errors import Closed, Unavailable, WrongLoop
from .async_ending import AsyncEnding
from .batch_sender import BatchSender
from .claims import notify
from .claims.claim_ahead import ClaimAhead
from .claims.claim_steps import ClaimSteps
from .claims.loop_claims import LoopClaims
from .producers.outgoing import Outgoing
from .producers.publish_many import LINGER
from .producers.publish_soon_async import TaskOutgoing

# How long closing waits for the calls that were started, in seconds.
DRAIN_TIMEOUT = 10.0
FROM_A_THREAD = "use asyncio.run_coroutine_threadsafe(rqfast.CoroutineTransport(queue).publish(..), loop)"

if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=note_fork)

R = TypeVar("R")


class Dispatcher:
    """Runs the operations of one async transport on a backend.

    Args:
        outgoing: the streams of the callers, if they are other threads and not tasks of the loop.
    """

    def __init__(self, backend: Backend, options: TransportOptions, outgoing: Outgoing | None = None) -> None:
        self.timeout: float = backend.timeout
        self._backend, self._options = backend, options
        self._ending: AsyncEnding | None = None
        self._stopping: asyncio.Task[None] | None = None
        self.download_since: Callable[[float], float] = backend.download_since
        steps = ClaimSteps(
            backend.statements, backend.clock, backend.prepare_statement, options.max_poll, backend.is_replicated
        )
        name = f"{backend.location} queue={options.queue!r}"
        self.outgoing: Outgoing = outgoing or TaskOutgoing(
            options, backend.outage_timeout, name, self._launch, self._watch_end
        )
        self._batcher = Batcher(
            options.max_batch, backend.max_request_size, overlaps=backend.overlaps, streams=self.outgoing.streams
        )
        # The fast path. It creates the operation of a plain call in C.
        self.submitter: Submitter = Submitter(
            self._batcher,
            get_future_factory=self._future_factory,
            wake=lambda: self.sender.schedule(),
            get_running_loop=asyncio._get_running_loop,
            can_claim_now=steps.policy.claims_at_once,
            encode=options.encode,
            unclaim=lambda leases: self.claims.unclaim_soon(leases),
            default_worker_id=default_worker_id,
            compress=options.compress,
        )
        self.new_future: Callable[[], CallFuture[Any]] = self.submitter.new_future
        self.start: Callable[[Operation], None] = self.submitter.start
        self.claims: LoopClaims = LoopClaims(self, backend, self._batcher, self.submitter, steps)
        self.sender: BatchSender = BatchSender(backend, self._batcher, self.submitter, self.outgoing, self.claims)
        self.claim_ahead: ClaimAhead = ClaimAhead(self, backend, self.claims.submit, self.start, options.claim_ahead)
        self._pid = 0
        self._has_sent_later = False
        self._reads: set[asyncio.Task[Any]] = set()
        # If the transport is dropped without `close`, close its connection to the hub. Otherwise the event loop would
        # keep that connection's task and socket alive.
        self._finalizer = weakref.finalize(self, backend.hub.close_soon)
        self._finalizer.atexit = False

    @property
    def closed(self) -> bool:
        """Whether new operations are refused."""
        return self.sender.closed

    async def opened(self) -> None:
        await self.sender.opened()

    # -- submitting operations ------------------------------------------------------------------------------

    def check_loop(self) -> asyncio.AbstractEventLoop:
        """Return the event loop of this transport, which is the one of its first use.

        Raises:
            WrongLoop: no loop is running in this thread, or another one.
            Closed: the transport is closed.
        """
        loop = asyncio._get_running_loop()
        if loop is None:
            raise WrongLoop(
                "this thread has no running event loop, and an async transport starts a call at once. From another "
                f"thread, {FROM_A_THREAD}. In a program without a loop, use rqfast.connect()"
            )
        if self.sender.loop is None:
            self._pid = os.getpid()
            self.sender.bind(loop)
            exiting.watch(self)
        elif self.sender.loop is not loop:
            raise WrongLoop(
                "this transport belongs to the event loop it was first used on; open another one on this loop. If its "
                f"loop runs in another thread, you can also {FROM_A_THREAD}"
            )
        if self.sender.closed:
            raise Closed("this transport was closed")
        return loop

    def check_thread(self) -> None:
        """Raise `WrongLoop` if the loop of this transport runs in another thread of this process."""
        loop = self.sender.loop
        is_other = loop is not asyncio._get_running_loop()
        if is_other and loop is not None and loop.is_running() and self._pid == os.getpid():
            self.check_loop()

    def _future_factory(self) -> FutureFactory:
        self.check_loop()
        return self.sender.futures

    def run(self, work: Callable[..., Coroutine[Any, Any, R]], *arguments: Any) -> CallFuture[R]:
        return TaskFuture(self.check_loop().create_task(work(*arguments)))

    def submit(self, operation: Operation[R], transaction: Transaction | None = None) -> CallFuture[R]:
        """Run one operation, or the transaction that contains it."""
        call = operation if transaction is None else transaction
        if exiting.has_begun:
            exiting.refuse_outcome(call)
        future = operation.future = self.new_future()
        start_timeout(call, time.monotonic(), self.timeout)
        self.start(call)
        return future

    def operate(self, operation: Operation[R]) -> CallFuture[R]:
        """Run an operating call of the user, such as `purge`, after the claims that were made before it."""
        self.check_loop()
        exiting.refuse()
        self.claims.waiting.send_new()
        return self.submit(operation)

    def _launch(self, operation: Operation) -> None:
        self.start(operation)

    def send_rows(self, stream: RowStream) -> None:
        """See `Sender`."""
        stream.hand_over(self.submitter.start_rows)

    def send_rows_later(self, stream: RowStream) -> None:
        """See `Sender`."""

        def send() -> None:
            self._has_sent_later = True
            self.send_rows(stream)

        asyncio.get_running_loop().call_later(LINGER, send)

    def needs_pause(self) -> bool:
        """Return whether the source of a `publish_many` must pause so that the loop can send its rows.

        If the timer of `send_rows_later` has run since the last call, the source does not block the loop.
        """
        has_sent, self._has_sent_later = self._has_sent_later, False
        return not has_sent

    def submit_all(self, operations: list[Any], transaction: Transaction | None = None) -> Future[list[Any]]:
        """Run several operations, or the transaction that they form. The result is the list of their results."""
        future: Future[list[Any]] = self.check_loop().create_future()
        if not operations:
            future.set_result([])
            return future
        if exiting.has_begun:
            for operation in operations:
                exiting.refuse_outcome(operation)
        deadline = time.monotonic() + self.timeout
        collect_results(future, operations, deadline)
        if transaction is None:
            self.submitter.start_all(operations)
        else:
            share_deadline(transaction, deadline)
            self.start(transaction)
        return future

    async def publish_on(self, connection: Any, operation: Publish) -> int:
        """Publish in a transaction that the user has opened."""
        await self.opened()
        seq = self._backend.publish_on(connection, operation)
        notify.notify(self._backend.key)
        return seq

    def call_soon(self, work: Callable[[], object]) -> None:
        """Run `work` on the event loop, from any thread. Do nothing if the loop or the transport is closed."""
        loop = self.sender.loop
        if loop is None or loop.is_closed() or self.sender.stopped:
            return
        with contextlib.suppress(RuntimeError):
            loop.call_soon_threadsafe(work)

    # -- reading --------------------------------------------------------------------------------------------

    async def query(self, query: Query[R]) -> R:
        """Return the result of a query. Closing the transport ends it with `Closed`."""
        task = asyncio.ensure_future(self._query(query))
        self._reads.add(task)
        task.add_done_callback(self._reads.discard)
        try:
            await asyncio.wait((task,))
        except asyncio.CancelledError:
            task.cancel()
            raise
        if task.cancelled():
            raise Closed("this transport was closed while it was reading")
        return task.result()

    async def _query(self, query: Query[R]) -> R:
        await self.opened()
        try:
            if query.follows_writes and self._backend.overlaps:
                await self.sender.wait_for_writes()
            return await self._backend.query(query)
        except Unavailable:
            self.sender.deadlines.failed_at = time.monotonic()
            raise

    async def read_weak(self, names: list[str], statements: list[list[Any]]) -> list[Rows]:
        """Read rows that may be slightly out of date."""
        return await self._query(Query(names, statements, list, is_weak=True))

    # -- time-outs ------------------------------------------------------------------------------------------

    def has_failed_since(self, moment: float) -> bool:
        """Return whether a call has failed since this monotonic time, because the database did not answer."""
        return self.sender.deadlines.failed_at >= moment

    # -- closing --------------------------------------------------------------------------------------------

    def _watch_end(self) -> None:
        assert isinstance(self.outgoing, TaskOutgoing)
        self._ending = AsyncEnding(self.sender, self._batcher, self.outgoing, self._backend, self._successor)

    def _successor(self, backend: Backend) -> Dispatcher:
        return Dispatcher(backend, self._options, self.outgoing)

    def on_exit(self) -> None:
        """Fail all claims, and return the leases that no caller has got. Call it outside the loop."""
        loop, is_done = self.sender.loop, threading.Event()

        def start() -> None:
            self._stopping = asyncio.ensure_future(self._stop_claims())
            self._stopping.add_done_callback(lambda _: is_done.set())

        if loop is not None and self._pid == os.getpid() and not self.closed:
            self.call_soon(start)
            if loop.is_running():
                is_done.wait(exiting.RETURN_TIMEOUT)

    async def _stop_claims(self) -> None:
        self.sender.reject_claims(exiting.refusal())
        await self.claims.waiting.close()
        await self.claim_ahead.close()
        await self.claim_ahead.wait_for_unclaims()

    async def close(self, timeout: float = DRAIN_TIMEOUT) -> None:
        """Finish what was started, then close the backend.

        Streams are finished while the database makes progress. All other calls get `timeout` seconds.
        """
        self.sender.closed = True
        self.submitter.shut()
        exiting.forget(self)
        if self.sender.loop not in (None, asyncio.get_running_loop()) and self._pid != os.getpid():
            # After a fork, the calls, leases and sockets belong to the parent.
            return
        if self.sender.loop is not None and self.sender.loop.is_closed():
            if self._ending is not None and self.outgoing.streams.count and not self.sender.stopped:
                await self._ending.finish_on_new_loop()
            self.sender.abort()
        try:
            with self.outgoing.closing(self.send_rows):
                await self.claims.waiting.close()
                await self.claim_ahead.close()
                await self.claims.timers.close()
                reads = cancel_on_any_loop(*self._reads)
                await self.sender.drain(timeout)
            # Each read closes its own sockets, so it must end before the loop can stop.
            await asyncio.gather(*reads, return_exceptions=True)
            await self._backend.close()
        except asyncio.CancelledError:
            # `asyncio.run` cancels all remaining tasks when it ends (CPython 3.11, Lib/asyncio/runners.py,
            # `_cancel_all_tasks`). Close the backend all the same, or its connections would stay open.
            await self._backend.close()
            raise
        finally:
            self.outgoing.update()
        self._finalizer.detach()
        if self._ending is not None:
            self._ending.end()
