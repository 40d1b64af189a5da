"""Claims that wait for a message. They poll with plain reads, so that an idle queue writes nothing."""

from __future__ import annotations

import asyncio
import logging
import time
from contextlib import suppress
from copy import copy
from typing import TYPE_CHECKING

from .._core import Claim, Transaction
from ..backends.base import Backend, ClaimFilter, Query
from ..call_future import cancel_tasks
from ..errors import Closed, RqfastError
from . import notify
from .poll_policy import PollPolicy
from .prefixes import PrefixIndexes

if TYPE_CHECKING:
    from .async_dispatcher import Dispatcher

log: logging.Logger = logging.getLogger("rqfast")

# A publish sends at most this many waiting claims. The batcher puts that many in one request.
MAX_WOKEN_CLAIMS = 100


class WaitingClaims:
    """The claims of one async transport that poll before they are sent, also those with `wait=0`.

    One poll serves all of them. A claim with `wait=0` is answered by the first poll that began after it arrived.
    Blocking SQLite claims are not here. They poll in `blocking_sqlite.py`.
    """

    def __init__(self, dispatcher: Dispatcher, backend: Backend, policy: PollPolicy) -> None:
        self._dispatcher = dispatcher
        self._backend = backend
        self._policy = policy
        self._indexes = PrefixIndexes(backend.statements, backend.prepare_statement)
        self._checking: asyncio.Task[None] | None = None
        self._claims: list[Claim] = []
        self._task: asyncio.Task[None] | None = None
        self._notified: asyncio.Event | None = None
        self._loop: asyncio.AbstractEventLoop | None = None
        self._wakeup_scheduled = False
        self._sleeping_until = 0.0
        notify.subscribe(backend.key, self.on_notified)

    def start(self, claim: Claim) -> None:
        """Send a claim at once if it will probably find a message or a request is due anyway. Else poll first."""
        self._dispatcher.set_call_deadline(claim)
        at_once = claim.group_filter is None and self._policy.claims_at_once(claim.min_priority)
        if claim.ack is not None or at_once or self._dispatcher.has_waiting:
            claim.deadline = time.monotonic() + self._dispatcher.timeout
            if claim.group_filter is not None:
                self._indexes.choose(claim)
                # A busy worker never polls, and its claim must not fall behind its ack. So it checks in the background.
                if (self._checking is None or self._checking.done()) and (check := self._indexes.check(claim)):
                    self._checking = asyncio.ensure_future(self._check_prefix_quietly(claim, check))
            self._dispatcher.start(claim)
        else:
            self._add(claim)

    async def _check_prefix(self, claim: Claim, check: Query[Transaction | None]) -> None:
        """Create the indexes for a claim's prefix if it needs them."""
        await self._dispatcher.opened()
        creation = await self._backend.query(check)
        if creation is not None and not self._dispatcher.closed:
            try:
                await self._dispatcher.submit(creation, creation)
                self._indexes.created(claim)
            except RqfastError as error:
                self._indexes.failed(error)

    async def _check_prefix_quietly(self, claim: Claim, check: Query[Transaction | None]) -> None:
        with suppress(RqfastError):  # The claim itself reports that the database does not answer.
            await self._check_prefix(claim, check)

    def _add(self, claim: Claim) -> None:
        self._claims.append(claim)
        if self._task is None:
            self._loop = asyncio.get_running_loop()
            self._notified = asyncio.Event()
            self._task = asyncio.create_task(self._run(), name="rqfast: waiting claims")
        elif self._notified is not None and (not claim.has_polled or claim.wait_until < self._sleeping_until):
            self._notified.set()

    def on_empty(self, claims: list[Claim], *, again: bool = False) -> None:
        """Answer claims that found nothing, or let them wait again.

        Args:
            again: a timer is due, after which there may be work. Poll again for all claims.
        """
        for claim in claims:
            claim.detach_ack()
            more = again or self._policy.may_find_more(claim)
            if claim.wait_until <= time.monotonic() and not more:
                claim.resolve(claim.empty())
            else:
                claim.has_polled = not more
                claim.deadline = float("inf")
                self._dispatcher.set_call_deadline(claim)
                self._add(claim)

    def on_published(self, max_priority: int) -> None:
        """Send waiting claims without a poll, because this transport published up to this priority."""
        now = time.monotonic()
        waiting, self._claims = self._claims, []
        sent: list[Claim] = []
        for claim in waiting:
            # Send only claims that fit in one request. A second one would write without finding work.
            # Claims of certain groups poll first, because the message may belong to another group.
            is_separate = claim.group_filter is not None or (sent and not _share_statement(claim, sent[0]))
            if is_separate or claim.min_priority > max_priority or len(sent) >= MAX_WOKEN_CLAIMS:
                self._claims.append(claim)
            elif not claim.is_abandoned:
                sent.append(claim)
        for claim in sent:
            self._send(claim, now)

    def _send(self, claim: Claim, now: float) -> None:
        claim.has_polled = False
        claim.deadline = min(now + self._dispatcher.timeout, claim.call_deadline)
        self._dispatcher.start(claim)

    def on_notified(self) -> None:
        """Poll soon, because this process published a message. Works in any thread."""
        self._policy.stirred()
        loop = self._loop
        if self._task is None or loop is None or loop.is_closed() or self._wakeup_scheduled:
            return
        self._wakeup_scheduled = True
        try:
            loop.call_soon_threadsafe(self._wake)
        except RuntimeError:
            # The loop was closed in the meantime, so no claim waits there.
            self._wakeup_scheduled = False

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
            # Cancelled from outside, such as by a test that cancels all tasks. The claims still need a poll.
            if self._claims and not self._dispatcher.closed:
                self._add(self._claims.pop())

    async def _poll(self) -> None:
        polled = self._claims
        self._claims = []
        try:
            await self._dispatcher.opened()
            for claim in polled:
                if check := self._indexes.check(claim):
                    await self._check_prefix(claim, check)
                self._indexes.choose(claim)
            filters: list[ClaimFilter] = list(dict.fromkeys((one.min_priority, one.group_filter) for one in polled))
            found = await self._backend.find_work(filters)
            if self._dispatcher.timers.need_a_look(found[0][1]):
                # A timer may be due. It may publish a message for these claims, or remove the one that was found.
                await self._dispatcher.timers.run(at_once=found[0][1] != 0)
                found = await self._backend.find_work(filters)
        except BaseException:
            self._claims = polled + self._claims
            raise
        next_ready = min((ready for _, ready in found if ready is not None), default=None)
        self._policy.polled(any(is_work for is_work, _ in found), next_ready)
        has_work = {one: is_work for one, (is_work, _) in zip(filters, found, strict=True)}
        now = time.monotonic()
        for claim in polled:
            if claim.is_abandoned:
                continue
            if has_work[claim.min_priority, claim.group_filter]:
                self._send(claim, now)
            elif claim.wait_until <= now:
                claim.resolve(claim.empty())
            else:
                claim.has_polled = True
                self._claims.append(claim)

    async def _sleep(self) -> None:
        """Wait until the next poll is due, or until this process or a hub reports a message."""
        now = time.monotonic()
        left = min(claim.wait_until for claim in self._claims) - now
        pause = min(self._policy.rest(self._backend.now()), max(left, 0.0))
        self._sleeping_until = now + pause
        assert self._notified is not None
        takes_any = any(claim.group_filter is None and claim.min_priority == 0 for claim in self._claims)
        self._backend.hub.wake_on_work(self._notified, takes_any)
        try:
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
        self._fail(Closed("this transport was closed while a claim was waiting"))
        await cancel_tasks(self._task, self._checking)
        self._fail(Closed("this transport was closed while a claim was waiting"))


def _share_statement(claim: Claim, other: Claim) -> bool:
    """Return whether one statement can serve both claims."""
    return (claim.visibility, claim.min_priority) == (other.visibility, other.min_priority) and not (
        claim.run or other.run
    )
