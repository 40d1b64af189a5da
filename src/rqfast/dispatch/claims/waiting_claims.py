"""Claims that wait for a message. They poll with plain reads, so that an idle queue writes nothing."""

from __future__ import annotations

import asyncio
import logging
import math
import time
from asyncio import Future
from collections.abc import Callable
from copy import copy
from typing import Any

from ..._core import (
    Batcher,
    Claim,
    ClaimOptions,
    Transaction,
    resume_timeout,
    start_call_timeout,
    start_timeout,
    stop_wait,
    suspend_timeout,
)
from ...backends import exiting
from ...backends.base import Backend, Query
from ...call_future import cancel_tasks
from ...errors import Closed, RqfastError
from ...interrupts import raise_interrupt
from . import notify
from .calls import Calls
from .claim_steps import ClaimSteps, FindWork, Next, RunTimers
from .jobs import run_job_async
from .timers import Timers

log: logging.Logger = logging.getLogger("rqfast")

# A publish sends at most this many waiting claims. The batcher puts that many in one request.
MAX_WOKEN_CLAIMS = 100

# How long the first claim of a prefix waits to learn whether it needs an index, in seconds.
FIRST_CHECK_TIMEOUT = 1.0


class WaitingClaims:
    """The claims of one async transport that poll before they are sent, also those with `wait=0`.

    One poll serves all of them. A claim with `wait=0` is answered by the first poll that began after it arrived.
    `ClaimSteps` decides what each does next.
    """

    def __init__(
        self,
        calls: Calls,
        backend: Backend,
        batcher: Batcher,
        start: Callable[[Claim], None],
        steps: ClaimSteps,
        timers: Timers,
    ) -> None:
        self._calls, self._batcher, self._start, self._timers = calls, batcher, start, timers
        self._backend = backend
        self._steps = steps
        self._indexes = steps.indexes
        self._checking: asyncio.Task[None] | None = None
        self._creating: Future[Any] | None = None
        self._claims: list[Claim] = []
        self._polled: list[Claim] = []
        self._task: asyncio.Task[None] | None = None
        self._notified: asyncio.Event | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._wakeup_scheduled = False
        self._sleeping_until = -math.inf
        notify.subscribe(backend.key, self.on_notified)

    @property
    def is_idle(self) -> bool:
        return self._task is None

    def start(self, claim: Claim) -> None:
        """Take the first step of a claim."""
        claim.follow_all()
        start_call_timeout(claim, time.monotonic(), self._backend.outage_timeout)
        if self._steps.first(claim, self._batcher.waiting() > 0) is Next.SEND:
            start_timeout(claim, time.monotonic(), self._backend.timeout)
            if claim.options.groups is not None:
                self._indexes.choose(claim)
                # Polls check whether a prefix needs an index. A busy worker never polls, so check here too.
                self._check_prefixes([claim])
            self._start(claim)
        else:
            self._add(claim)

    def send_new(self) -> None:
        """Send the claims that still wait for their first poll, before an operating call such as `purge`.

        Otherwise that later call would run first, and could take their messages away
        (test_an_operating_call_follows_an_earlier_claim).
        """
        now = time.monotonic()
        for claims in (self._polled, self._claims):
            waiting, claims[:] = claims.copy(), []
            for claim in waiting:
                if claim.has_polled or claim.may_overtake:
                    claims.append(claim)
                else:
                    self._send(claim, now)

    def end_wait(self, claim: Claim) -> None:
        """Let a claim return nothing instead of waiting. If it was sent, it still gets what it finds."""
        stop_wait(claim)
        claim.is_ended = True
        if claim in self._claims or claim in self._polled:
            claim.resolve(claim.empty())

    def _check_prefixes(self, claims: list[Claim]) -> None:
        """Create the indexes that the prefixes of these claims need, in the background. Claims work without them."""
        if (self._checking is None or self._checking.done()) and (check := self._indexes.check(claims)):
            self._checking = asyncio.ensure_future(run_job_async(check, self._carry_out))

    async def _carry_out(self, need: FindWork | RunTimers | Query[Any] | Transaction) -> Any:
        """Return what a job of `ClaimSteps` needs."""
        await self._calls.opened()
        if isinstance(need, FindWork):
            return await self._backend.find_work(need.filters)
        if isinstance(need, RunTimers):
            return await self._timers.run(need.at_once)
        if isinstance(need, Query):
            return await self._backend.query(need)
        self._creating = self._calls.submit(need, need)
        return await self._creating

    async def _choose_indexes(self, claims: list[Claim]) -> None:
        """Let claims use their indexes. Without one, the first claim of a large prefix would take much longer."""
        has_new = any(map(self._indexes.is_new, claims))
        self._check_prefixes(claims)
        if has_new and self._checking is not None:
            await asyncio.wait((self._checking,), timeout=FIRST_CHECK_TIMEOUT)
            if self._creating is not None and not self._creating.done():
                # The index is being created. Wait beyond the timeout, because a claim would queue behind that write
                # anyway.
                await asyncio.wait((self._checking,))
        for claim in claims:
            self._indexes.choose(claim)

    def _add(self, claim: Claim) -> None:
        if exiting.has_begun:
            claim.reject(exiting.refusal())
            return
        self._claims.append(claim)
        if self._task is None:
            self._loop = asyncio.get_running_loop()
            self._notified = asyncio.Event()
            self._task = asyncio.create_task(self._run(), name="rqfast: waiting claims")
        elif self._notified is not None and (not claim.has_polled or claim.wait_until < self._sleeping_until):
            self._notified.set()

    def on_empty(self, claims: list[Claim]) -> None:
        """Answer claims that found nothing, or let them wait again."""
        for claim in claims:
            claim.detach_ack()
            if self._steps.after_empty(claim) is Next.FINISH:
                claim.resolve(claim.empty())
            else:
                suspend_timeout(claim, time.monotonic(), self._backend.outage_timeout)
                self._add(claim)

    def on_published(self, max_priority: int) -> None:
        """Send waiting claims without a poll, because this transport published up to this priority."""
        now = time.monotonic()
        waiting, self._claims = self._claims, []
        sent: list[Claim] = []
        for claim in waiting:
            # Send only claims that fit in one request. A second request would probably find no message left, and cost a
            # write. Claims with a group filter poll first, because the message may belong to another group.
            is_separate = not claim.options.takes_any_group or (sent and not _share_statement(claim, sent[0]))
            if is_separate or claim.options.min_priority > max_priority or len(sent) >= MAX_WOKEN_CLAIMS:
                self._claims.append(claim)
            elif not claim.is_abandoned:
                sent.append(claim)
        for claim in sent:
            self._send(claim, now)

    def _send(self, claim: Claim, now: float) -> None:
        claim.has_polled = False
        resume_timeout(claim, now, self._backend.outage_timeout)
        self._start(claim)

    def on_notified(self) -> None:
        """Poll soon, because this process published a message. Works in any thread."""
        self._steps.policy.stirred()
        loop = self._loop
        if self._task is None or loop is None or loop.is_closed() or self._wakeup_scheduled:
            return
        self._wakeup_scheduled = True
        try:
            loop.call_soon_threadsafe(self._wake)
        except RuntimeError as error:
            # The loop was closed in the meantime, so no claim waits there.
            self._wakeup_scheduled = False
            raise_interrupt(error)

    def _wake(self) -> None:
        self._wakeup_scheduled = False
        if self._notified is not None:
            self._notified.set()

    # -- polling --------------------------------------------------------------------------------------------

    async def _run(self) -> None:
        try:
            while self._claims:
                assert self._notified is not None
                self._notified.clear()
                try:
                    await self._poll()
                except RqfastError as error:
                    self._fail(error)
                except Exception as error:
                    # This is a bug in rqfast or in a library. Fail the callers, or they would wait forever.
                    log.exception("a poll for messages failed in an unexpected way")
                    wrapped = RqfastError(f"this claim failed in an unexpected way, nothing was claimed: {error!r}")
                    wrapped.__cause__ = error
                    self._fail(wrapped)
                if self._claims and all(claim.has_polled for claim in self._claims):
                    await self._sleep()
        finally:
            self._task = None
            # Claims are left if other code has cancelled this task, such as a test that cancels all tasks. Let `_add`
            # start a new task, or they would wait forever.
            if self._claims and not (self._calls.closed or exiting.has_begun):
                self._add(self._claims.pop())

    async def _poll(self) -> None:
        polled = [claim for claim in self._claims if not claim.is_abandoned]
        # While the poll runs, `send_new` removes the claims that it sends from `_polled`. Only those that are left
        # there get the poll's result, or a claim would be sent twice. The poll itself works on the unchanged `polled`.
        self._polled, self._claims = polled.copy(), []
        if not polled:
            return
        # Note the unfinished calls before the poll. The poll may miss a publish or ack that commits while it runs, and
        # a claim would return nothing although an earlier call has made a message ready.
        unfinished = None if all(claim.may_overtake for claim in polled) else self._batcher.unfinished_calls()
        try:
            await self._calls.opened()
            await self._choose_indexes(polled)
            has_work = await run_job_async(self._steps.poll(polled), self._carry_out)
        except BaseException:
            self._claims = self._polled + self._claims
            raise
        finally:
            polled, self._polled = self._polled, []
        for claim in polled:
            if claim.is_abandoned:
                continue
            step = self._steps.after_poll(claim, has_work, unfinished)
            if step is Next.SEND:
                self._send(claim, time.monotonic())
            elif step is Next.SLEEP:
                self._claims.append(claim)
            else:
                claim.resolve(claim.empty())

    async def _sleep(self) -> None:
        """Wait until the next poll is due, this process or a hub reports a message, or the file changes."""
        pause = self._steps.pause(self._claims)
        self._sleeping_until = time.monotonic() + pause
        assert self._notified is not None
        takes_any = any(claim.options.selection == ClaimOptions() for claim in self._claims)
        self._backend.hub.wake_on_work(self._notified, takes_any)
        try:
            with self._backend.wake_on_commit(self._steps.commits, self._notified.set):
                async with asyncio.timeout(pause):
                    await self._notified.wait()
        except TimeoutError:
            pass

    def _fail(self, error: RqfastError) -> None:
        claims, self._claims = self._claims, []
        for claim in claims:
            claim.reject(copy(error))

    async def close(self) -> None:
        """Fail the waiting claims with `Closed`."""
        notify.unsubscribe(self._backend.key, self.on_notified)
        self._fail(Closed("this transport was closed while a claim was waiting"))
        await cancel_tasks(self._task, self._checking)
        self._fail(Closed("this transport was closed while a claim was waiting"))


def _share_statement(claim: Claim, other: Claim) -> bool:
    """Return whether one statement can serve both claims."""
    is_alike = claim.visibility == other.visibility and claim.options.selection == other.options.selection
    return is_alike and not (claim.options.run or other.options.run)
