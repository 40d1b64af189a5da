"""Claims that wait for a message. They poll with plain reads, so that an idle queue writes nothing."""

from __future__ import annotations

import asyncio
import logging
import math
import sys
import time
from asyncio import Future
from contextlib import suppress
from copy import copy
from typing import TYPE_CHECKING, Any

import orjson

from .._core import Claim, Transaction
from ..backends.base import Backend, ClaimFilter, Query, WorkFound
from ..backends.commit_watch import CommitWatch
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

# A poll for up to this many filters asks for each of them.
MAX_PLAIN_FILTERS = 8

# How long the first claim of a prefix waits to learn whether it needs an index, in seconds.
FIRST_CHECK_TIMEOUT = 1.0


class WaitingClaims:
    """The claims of one async transport that poll before they are sent, also those with `wait=0`.

    One poll serves all of them. A claim with `wait=0` is answered by the first poll that began after it arrived.
    Blocking SQLite claims are not here. They poll in `blocking_sqlite.py`.
    """

    def __init__(self, dispatcher: Dispatcher, backend: Backend, policy: PollPolicy) -> None:
        self._dispatcher = dispatcher
        self._backend = backend
        self._policy = policy
        self._commits = CommitWatch()
        self._indexes = PrefixIndexes(backend.statements, backend.prepare_statement)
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

    def start(self, claim: Claim) -> None:
        """Send a claim at once if it will probably find a message or a request is due anyway. Else poll first."""
        claim.follow_all()
        self._dispatcher.set_call_deadline(claim)
        at_once = claim.group_filter is None and self._policy.claims_at_once(claim.min_priority)
        if claim.ack is not None or at_once or self._dispatcher.has_waiting:
            claim.deadline = time.monotonic() + self._dispatcher.timeout
            if claim.group_filter is not None:
                self._indexes.choose(claim)
                # A busy worker never polls, so it checks here.
                self._check_prefixes([claim])
            self._dispatcher.start(claim)
        else:
            self._add(claim)

    def send_new(self) -> None:
        """Send the claims that have no result of a poll yet. The next call could take their messages away."""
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
        claim.wait_until, claim.is_ended = -math.inf, True
        if claim in self._claims or claim in self._polled:
            claim.resolve(claim.empty())

    def _check_prefixes(self, claims: list[Claim]) -> None:
        """Create the indexes that the prefixes of these claims need, in the background. Claims work without them."""
        if (self._checking is None or self._checking.done()) and (check := self._indexes.check(claims)):
            self._checking = asyncio.ensure_future(self._create_indexes(check))

    async def _create_indexes(self, check: Query[dict[int, Transaction]]) -> None:
        with suppress(RqfastError):  # The claims report that the database does not answer.
            await self._dispatcher.opened()
            for length, creation in (await self._backend.query(check)).items():
                try:
                    self._creating = self._dispatcher.submit(creation, creation)
                    await self._creating
                    self._indexes.created(length)
                except Closed:
                    raise
                except RqfastError as error:
                    self._indexes.failed(error)

    async def _choose_indexes(self, claims: list[Claim]) -> None:
        """Let claims use their indexes. Without one, the first claim of a large prefix would take much longer."""
        has_new = any(map(self._indexes.is_new, claims))
        self._check_prefixes(claims)
        if has_new and self._checking is not None:
            await asyncio.wait((self._checking,), timeout=FIRST_CHECK_TIMEOUT)
            if self._creating is not None and not self._creating.done():
                # A claim would have to wait for this write anyway.
                await asyncio.wait((self._checking,))
        for claim in claims:
            self._indexes.choose(claim)

    def _add(self, claim: Claim) -> None:
        self._claims.append(claim)
        if self._task is None:
            self._loop = asyncio.get_running_loop()
            self._notified = asyncio.Event()
            self._task = asyncio.create_task(self._run(), name="rqfast: waiting claims")
        elif self._notified is not None and (not claim.has_polled or claim.wait_until < self._sleeping_until):
            self._notified.set()

    def on_empty(self, claims: list[Claim], *, again: bool = False, first_passed: float = math.inf) -> None:
        """Answer claims that found nothing, or let them wait again.

        Args:
            again: a timer is due, after which there may be work. Poll again for all claims.
            first_passed: see `Batch`. A claim that has passed an earlier call polls again.
        """
        for claim in claims:
            claim.detach_ack()
            more = again or (first_passed < claim.made and not claim.may_overtake) or self._policy.may_find_more(claim)
            if claim.is_ended or (claim.wait_until <= time.monotonic() and not more):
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
        claim.deadline = min(now + self._dispatcher.outgoing.timeout, claim.call_deadline)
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
        polled = [claim for claim in self._claims if not claim.is_abandoned]
        # `send_new` may take some out of the copy.
        self._polled, self._claims = polled.copy(), []
        if not polled:
            return
        began = time.monotonic()
        # Look at these first. One that ends during the poll may have come too late for it.
        unfinished = None if all(claim.may_overtake for claim in polled) else self._dispatcher.unfinished_calls()
        try:
            await self._dispatcher.opened()
            await self._choose_indexes(polled)
            found = await self._find_work_after_timers(polled)
        except BaseException:
            self._claims = self._polled + self._claims
            raise
        finally:
            polled, self._polled = self._polled, []
        next_ready = min((ready for _, ready in found.values() if ready is not None), default=None)
        has_work = {one for one, (is_work, _) in found.items() if is_work}
        self._policy.polled(bool(has_work), next_ready)
        self._commits.polled(bool(has_work), began)
        now = time.monotonic()
        for claim in polled:
            if claim.is_abandoned:
                continue
            if (claim.min_priority, claim.group_filter) in has_work:
                self._send(claim, now)
            elif claim.wait_until > now:
                claim.has_polled = True
                self._claims.append(claim)
            elif unfinished is not None and unfinished.hold(claim):
                self._send(claim, now)
            else:
                claim.resolve(claim.empty())

    async def _find_work_after_timers(self, claims: list[Claim]) -> dict[ClaimFilter, WorkFound]:
        """Poll, and run the timers that are due. They may publish a message, or remove the one that was found."""
        timers, now = self._dispatcher.timers, self._backend.now()
        filters: list[ClaimFilter] = list(dict.fromkeys((one.min_priority, one.group_filter) for one in claims))
        found = await self._find_work(filters)
        is_due = timers.need_a_look(found[filters[0]][1])
        while is_due:
            await timers.run(at_once=found[filters[0]][1] != 0)
            found = await self._find_work(filters)
            # A claim that does not wait must not miss the messages behind an expired one.
            ending = {(one.min_priority, one.group_filter) for one in claims if one.wait_until <= time.monotonic()}
            is_due = timers.are_behind(found[filters[0]][1], now) and any(
                not found[one][0] for one in ending & found.keys()
            )
        return found

    async def _find_work(self, filters: list[ClaimFilter]) -> dict[ClaimFilter, WorkFound]:
        """Poll for the first filter, and for all others that may have work.

        The database compiles a long statement for each. So if they are many, a short one first finds those with groups.
        """
        if len(filters) > MAX_PLAIN_FILTERS:
            ranges = orjson.dumps([_range(groups) for _, groups in filters]).decode()
            statement = [self._backend.statements.queue["ranges_with_groups"], ranges]
            [rows] = await self._backend.query(Query(["ranges_with_groups"], [statement], list, is_weak=True))
            filters = [filters[position] for position in {0, *(row[0] for row in rows)}]
        return dict(zip(filters, await self._backend.find_work(filters), strict=True))

    async def _sleep(self) -> None:
        """Wait until the next poll is due, this process or a hub reports a message, or the file changes."""
        now = time.monotonic()
        left = min(claim.wait_until for claim in self._claims) - now
        pause = min(self._policy.rest(self._backend.now()), max(left, 0.0))
        self._sleeping_until = now + pause
        assert self._notified is not None
        takes_any = any(claim.group_filter is None and claim.min_priority == 0 for claim in self._claims)
        self._backend.hub.wake_on_work(self._notified, takes_any)
        try:
            with self._backend.wake_on_commit(self._commits, self._notified.set):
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


def _range(groups: tuple[str, str] | None) -> tuple[str, str]:
    """Return two names that include all groups of a filter."""
    if groups is None:
        return "", chr(sys.maxunicode) * 2
    names = orjson.loads(groups[1])
    return min(names, default=""), max(names, default="")


def _share_statement(claim: Claim, other: Claim) -> bool:
    """Return whether one statement can serve both claims."""
    return (claim.visibility, claim.min_priority) == (other.visibility, other.min_priority) and not (
        claim.run or other.run
    )
