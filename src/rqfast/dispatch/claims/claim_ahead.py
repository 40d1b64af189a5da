"""Claims several leases at once, and hands them out one by one. This is the option `claim_ahead`."""

from __future__ import annotations

import asyncio
import math
import threading
import time
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from copy import copy
from queue import Empty, SimpleQueue
from typing import TYPE_CHECKING, Any

from ..._core import (
    Claim,
    ClaimFuture,
    ClaimOptions,
    Lease,
    Operation,
    ResultSlot,
    start_call_timeout,
    start_wait,
    unclaim,
)
from ...backends.base import Backend, Query
from ...backends.threads import start_thread
from ...call_future import cancel_tasks
from ...errors import Closed, OutcomeUnknown, RqfastError
from ...sql import Statements
from .calls import Calls
from .claim_size import ClaimSize
from .holding import HoldPolicy, KnownLimits, PassedOver

if TYPE_CHECKING:
    from ..blocking_sqlite import BlockingSqliteDispatcher

# How often the leases that wait are checked, in seconds.
CHECK_INTERVAL = 0.1

# The worker, visibility and options of a claim.
Arguments = tuple[str, float, ClaimOptions]

# A lease, and the monotonic time at which it began to wait.
Held = tuple[Lease[Any], float]


def _arguments(claim: Claim) -> Arguments:
    return claim.worker, claim.visibility, claim.options


def _new_claim(arguments: Arguments, limit: int) -> Claim:
    claim = Claim(*arguments, limit, True)
    # This claim does not wait for messages. If it finds none, the caller's own claim follows and does the waiting.
    start_wait(claim, time.monotonic(), 0.0)
    claim.may_overtake = claim.has_grace = True
    return claim


class HeldLeases:
    """Leases that wait for calls of `claim` with the same arguments. Any thread may use it, without a lock."""

    def __init__(self, unclaim: Callable[[Lease[Any]], None], statements: Statements) -> None:
        self._start_unclaim = unclaim
        self._passed_over = PassedOver()
        self._limits = KnownLimits(statements)
        self._leases: dict[Arguments, deque[Held]] = {}

    def __bool__(self) -> bool:
        return bool(self._leases)

    def count(self, arguments: Arguments) -> int:
        return len(self._leases.get(arguments, ()))

    def add(self, arguments: Arguments, claimed: list[Lease[Any]]) -> None:
        leases = self._leases.setdefault(arguments, deque())
        now = time.monotonic()
        first, others = self._passed_over.split(claimed)
        leases.extendleft([(lease, now) for lease in reversed(first)])
        leases.extend([(lease, now) for lease in others])
        if self._leases.get(arguments) is not leases:
            # Another thread has just removed this deque from `_leases`. Nobody would take or unclaim these leases.
            self._return(leases)

    def take(self, arguments: Arguments) -> Lease[Any] | None:
        """Return the next lease, or None."""
        leases = self._leases.get(arguments)
        while leases:
            try:
                lease, since = leases.popleft()
            except IndexError:
                # Another thread took the last one.
                return None
            policy = self._policy(arguments)
            if not policy.must_return(lease, time.monotonic() - since):
                self._passed_over.remove(lease)
                return lease
            self._unclaim(lease)
            if policy.is_old(lease):
                # Return the leases behind the old one too. Otherwise their groups would be served before its group.
                self._return(leases)
        return None

    def take_new(self, arguments: Arguments, claimed: list[Lease[Any]]) -> Lease[Any]:
        """Return the next one of leases that were just claimed, and add the others."""
        first, others = self._passed_over.split(claimed)
        lease, *rest = first + others
        self._passed_over.remove(lease)
        if rest:
            self.add(arguments, rest)
        return lease

    def _unclaim(self, lease: Lease[Any]) -> None:
        self._passed_over.add(lease)
        self._start_unclaim(lease)

    def _policy(self, arguments: Arguments) -> HoldPolicy:
        """Return a policy that hands out a lease only if half of it is left, which the caller needs for its work."""
        return HoldPolicy(self._limits, min_remaining=arguments[1] / 2)

    def due_read(self) -> Query[None] | None:
        """Return the query for the limits if it is time to run it."""
        return self._limits.due_read() if self._leases else None

    def return_stale(self) -> None:
        """Unclaim the leases that nobody took in time."""
        for arguments, leases in self._leases.copy().items():
            policy, now = self._policy(arguments), time.monotonic()
            for lease, since in leases.copy():
                if policy.is_old(lease):
                    self._return(leases)
                    break
                if policy.must_return(lease, now - since):
                    with suppress(ValueError):  # Another thread took it.
                        leases.remove((lease, since))
                        self._unclaim(lease)
            if not leases:
                self._return(self._leases.pop(arguments, leases))

    def return_all(self) -> None:
        for arguments, leases in self._leases.copy().items():
            self._return(self._leases.pop(arguments, leases))

    def _return(self, leases: deque[Held]) -> None:
        with suppress(IndexError):
            while True:
                self._unclaim(leases.popleft()[0])


class ClaimAhead:
    """Claims ahead on an event loop, in the background. `take` works in any thread, the rest only on the loop."""

    def __init__(
        self,
        calls: Calls,
        backend: Backend,
        submit_claim: Callable[[Claim], ClaimFuture],
        start: Callable[[Operation], None],
        size: int,
    ) -> None:
        self._calls, self._backend, self._submit_claim, self._start = calls, backend, submit_claim, start
        self._size = size
        self._held = HeldLeases(self._unclaim_soon, backend.statements)
        # The limits on the size of claims. There is an entry only after a claim with these arguments had a slow reply.
        self._sizes: dict[Arguments, ClaimSize] = {}
        # The claims that are fetching more leases. None means that a thread has asked the loop to start one.
        self._refills: dict[Arguments, asyncio.Task[RqfastError | None] | None] = {}
        self._to_unclaim: deque[Lease[Any]] = deque()
        self._unclaimed: asyncio.Future[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._reading: asyncio.Task[None] | None = None

    def take(self, like: Claim) -> Lease[Any] | None:
        """Return a lease that waits for a claim like this, or None. Claim more if few are left."""
        arguments = _arguments(like)
        lease = self._held.take(arguments)
        if lease is not None and arguments not in self._refills and self._held.count(arguments) <= self._size // 2:
            self._refills.setdefault(arguments, None)
            self._calls.call_soon(lambda: self._refill(arguments))
        return lease

    async def fill(self, like: Claim) -> None:
        """Claim leases unless some wait. Cancelling this does not cancel the claim, which serves others too."""
        until = start_call_timeout(like, time.monotonic(), self._backend.outage_timeout)
        self._start_unclaims()
        if self._unclaimed is not None and not self._unclaimed.done():
            # Wait for the pending unclaims. Their groups are still leased, so the claim could find nothing.
            timeout = self._backend.timeout
            await asyncio.wait((self._unclaimed,), timeout=None if timeout == math.inf else timeout)
        arguments = _arguments(like)
        if not self._held.count(arguments):
            refill = self._refill(arguments)
            # Wait a little longer than the claim's own timeout. In an outage, the caller then gets the claim's error,
            # which says more than the one below.
            left = max(until - time.monotonic(), self._backend.timeout) + 2 * CHECK_INTERVAL
            await asyncio.wait((refill,), timeout=None if left == math.inf else left)
            if not refill.done():
                raise OutcomeUnknown(
                    f"no result within {self._backend.timeout:g} s; the claim continues, and later calls get its "
                    "messages"
                )
            # Raise the refill's error only if the caller's time is over. Otherwise the caller tries a claim of its own.
            if not refill.cancelled() and (error := refill.result()) is not None and until <= time.monotonic():
                raise copy(error)

    def _refill(self, arguments: Arguments) -> asyncio.Task[RqfastError | None]:
        task = self._refills.get(arguments) or asyncio.ensure_future(self._claim(arguments))
        self._refills[arguments] = task
        return task

    async def _claim(self, arguments: Arguments) -> RqfastError | None:
        failure, began = None, time.monotonic()
        size = self._sizes.get(arguments) or ClaimSize(arguments[1])
        try:
            if room := min(size.limit, self._size - self._held.count(arguments)):
                leases = await self._submit_claim(_new_claim(arguments, room))
                self._held.add(arguments, leases)
                size.learn(room, leases, self._backend.download_since(began))
                if size.is_slow:
                    self._sizes[arguments] = size
        except RqfastError as error:
            failure = copy(error)
        finally:
            del self._refills[arguments]
        if self._timer is None:
            self._check()
        return failure

    def _check(self) -> None:
        self._held.return_stale()
        if (self._reading is None or self._reading.done()) and (query := self._held.due_read()):
            self._reading = asyncio.ensure_future(self._read(query))
        self._timer = asyncio.get_running_loop().call_later(CHECK_INTERVAL, self._check) if self._held else None

    async def _read(self, query: Query[None]) -> None:
        with suppress(RqfastError):  # The claims report that the database does not answer.
            await self._calls.query(query)

    def _unclaim_soon(self, lease: Lease[Any]) -> None:
        self._to_unclaim.append(lease)
        self._calls.call_soon(self._start_unclaims)

    def _start_unclaims(self) -> None:
        while self._to_unclaim:
            settlement = unclaim(self._to_unclaim.popleft())
            self._unclaimed = settlement.future = asyncio.get_running_loop().create_future()
            self._unclaimed.add_done_callback(lambda done: done.cancelled() or done.exception())
            self._start(settlement)

    async def close(self) -> None:
        """Unclaim all leases."""
        await cancel_tasks(*self._refills.values())
        if self._timer is not None:
            self._timer.cancel()
        await cancel_tasks(self._reading)
        self._held.return_all()
        self._start_unclaims()

    async def wait_for_unclaims(self) -> None:
        """Wait until the leases are back in the queue."""
        if self._unclaimed is not None:
            await asyncio.wait((self._unclaimed,))


class BlockingClaimAhead:
    """Claims ahead from a SQLite file, in the calling thread. Another thread returns the leases that nobody takes.

    Args:
        start_writer: starts the thread for writes in the background.
    """

    def __init__(self, dispatcher: BlockingSqliteDispatcher, size: int, start_writer: Callable[[], None]) -> None:
        self._start_writer = start_writer
        self._dispatcher = dispatcher
        self._size = size
        self._held = HeldLeases(self._unclaim_soon, dispatcher.statements)
        self._unclaimed: ResultSlot | None = None
        self._wake: SimpleQueue[None] = SimpleQueue()
        self._is_started = self._is_idle = False
        self.is_closed: bool = False

    def take(self, like: Claim) -> Lease[Any] | None:
        """Return a lease for a claim like this, and claim more if none waits. None means that no message was found."""
        arguments = _arguments(like)
        return self._held.take(arguments) or self._claim(arguments)

    def _claim(self, arguments: Arguments) -> Lease[Any] | None:
        unclaimed, self._unclaimed = self._unclaimed, None
        if unclaimed is not None:
            # Wait for the pending unclaims. Their groups are still leased, so the claim could find nothing.
            with suppress(RqfastError):
                self._dispatcher.wait(unclaimed)
        leases = self._dispatcher.claim(_new_claim(arguments, self._size), (), None)
        lease = self._held.take_new(arguments, leases) if leases else None
        if len(leases) > 1:
            if not self._is_started:
                self._is_started = True
                # Start the writer thread now, because `close` needs it for the unclaims and must not fail.
                self._start_writer()
                start_thread(threading.Thread(target=self._watch, name="rqfast: claim_ahead", daemon=True))
            elif self._is_idle:
                self._wake.put(None)
        return lease

    def _watch(self) -> None:
        while not self.is_closed:
            if query := self._held.due_read():
                with suppress(RqfastError):  # The claims report that the database does not answer.
                    self._dispatcher.query_for_claim_ahead(query)
            self._held.return_stale()
            # Set `_is_idle` before looking at `_held`. Otherwise `_claim` could add leases in between without waking
            # this thread, and they would not be returned in time.
            self._is_idle = True
            if self._held:
                self._is_idle = False
            with suppress(Empty):
                self._wake.get(timeout=None if self._is_idle else CHECK_INTERVAL)

    def _unclaim_soon(self, lease: Lease[Any]) -> None:
        settlement = unclaim(lease)
        slot = settlement.future = ResultSlot()
        with suppress(Closed):
            self._dispatcher.launch(settlement)
            self._unclaimed = slot

    def close(self) -> None:
        """Start to unclaim all leases, and end the thread."""
        self.is_closed = True
        self._wake.put(None)
        self._held.return_all()

    def wait_for_unclaims(self, seconds: float) -> None:
        """Wait until the leases are back in the queue, for at most this long."""
        end = time.monotonic() + seconds
        while (unclaimed := self._unclaimed) is not None and not unclaimed.done() and time.monotonic() < end:
            time.sleep(CHECK_INTERVAL / 100)
