"""The claim loop of one subscription. `Consumer._run` lists the stages of a message."""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import groupby
from operator import attrgetter

from ..dispatch.claims.claim_size import ClaimSize
from ..dispatch.claims.holding import KnownLimits
from ..errors import OutcomeUnknown, RqfastError, SchemaError, StatementError, Unavailable
from ..hooks import HookSet
from .call.slots import Slots
from .call.threads import DaemonThreadPool
from .claim.crashes import CrashCounter
from .claim.deep_groups import DeepGroups
from .claim.held import HeldMessages
from .claim.in_flight import ClaimsInFlight, SentClaim
from .claim.job_routes import JobRoutes
from .claim.room import Room, Settled, Wanted, make_room
from .claim.suspects import Quarantine
from .delivery import Claimed, Delivery
from .outages import OUTAGES, OutageLog
from .outcomes import Counts
from .settle.hook_events import EventEmitter
from .settle.settlement import Settler
from .sources.sources import MessageSource
from .subscription import Subscription
from .work import Work

log: logging.Logger = logging.getLogger("rqfast.worker")

# How long a stopping worker waits until its messages are unclaimed, in seconds. After that, their leases expire.
UNCLAIM_TIMEOUT = 2.0

# How long the queue's tables may refuse requests before the worker stops with the error, in seconds. Errors during a
# restore are over by then. For others, a restart of the worker may help.
MAX_REFUSED = 3.0


@dataclass(frozen=True, slots=True)
class Shared:
    """What all consumers of a worker share.

    Attributes:
        on_fatal: called with an error that a retry cannot fix.
        keep_late: see `LateHandlers.keep`.
    """

    hooks: HookSet
    threads: DaemonThreadPool
    quarantine: Quarantine
    limits: KnownLimits
    on_fatal: Callable[[BaseException], None]
    keep_late: Callable[[Delivery, float], None]


class Consumer:
    """Runs one subscription. One task sends its requests, and its slots call the handler.

    All methods must be called on the worker's loop.

    Attributes:
        active: all messages between their claim and their settlement.
        claims: how many messages it has got so far, including those that went back.
    """

    def __init__(
        self,
        subscription: Subscription,
        source: MessageSource,
        size: ClaimSize,
        shared: Shared,
        *,
        concurrency: int,
        visibility: float,
    ) -> None:
        self.subscription = subscription
        self.source = source
        self.name: str = subscription.name
        self.visibility = visibility
        self.loop: asyncio.AbstractEventLoop = asyncio.get_running_loop()
        self.routes: JobRoutes | None = None
        events = EventEmitter(self.name, source.name, shared.hooks, source.now)
        self._changed = asyncio.Event()
        self.settler: Settler = Settler(
            subscription, source, visibility, events, self.notify, self._changed.set, shared.on_fatal, shared.keep_late
        )
        self._in_flight = ClaimsInFlight(self.settler, self._changed.set)
        self.active: set[Delivery] = self.settler.active
        self.counts: Counts = self.settler.counts
        self._size = size
        self._shared = shared
        self._quarantine = shared.quarantine
        self._room = make_room(subscription, concurrency, visibility, shared.limits)
        self.held: HeldMessages = HeldMessages(source, self.settler, self._room, shared.limits, visibility)
        holds_ahead = type(self._room) is not Room or subscription.run is not None
        crashes = CrashCounter(subscription, source, self.settler, holds_ahead)
        self.work: Work = Work(subscription, source, visibility, events, self.settler, self.held, crashes, self.notify)
        self.slots: Slots = Slots(self.work, self._room.slots, shared.threads, shared.on_fatal)
        self.claims: int = 0
        self._task: asyncio.Task[None] | None = None
        self._interrupted: asyncio.Task[None] | None = None
        self._progress = asyncio.Event()
        self._adopted: list[Delivery] = []
        self._look: asyncio.Future[None] | None = None
        self._deep_groups = DeepGroups(subscription, source.now)
        self._outage = OutageLog(self.name)
        self._refused_since: float | None = None
        self._is_stopping = self._has_failed = self._has_news = self._is_admitting = False
        shared.quarantine.members.append(self.slots)

    # -- the stages ---------------------------------------------------------------------------------------

    async def _run(self) -> None:
        """Pass each message through the stages: claim, route, admit, call, settle."""
        while not self._is_over:
            claimed = await self._claim()
            try:
                self._is_admitting = True
                admitted = await self._admit(await self._route(claimed)) if claimed else []
            finally:
                self._is_admitting = False
            self._call(admitted)
            self._settle()

    async def _claim(self) -> list[Delivery]:
        """Wait until there is something to do. Return the messages that replies have brought meanwhile."""
        await self._changed.wait()
        claimed, self._adopted = self._adopted, []
        while request := self._in_flight.take_answered():
            claimed += self._read_reply(request)
        self._changed.clear()
        return claimed

    async def _route(self, claimed: list[Delivery]) -> list[Delivery]:
        """Return the messages that are for this subscription. The runs of periodic jobs go to their jobs."""
        if self.routes is None or not self.routes.may_be_for_others(self, claimed):
            return claimed
        return await self.routes.keep_own(self, claimed)

    async def _admit(self, own: list[Delivery]) -> list[Delivery]:
        """Return the messages that may go to the slots now. Suspects wait for their turn, and the others go back."""
        try:
            await self.work.crashes.read(own)
        except OUTAGES as error:
            self._outage.log_failure(error)
            self.settler.unclaim(own)
            self._check(error)
            return []
        own = self._quarantine.admit(self.slots, own) if self.is_serving else own
        admitted = self._room.admit(own) if self.work.may_start() else []
        if len(admitted) < len(own):
            kept = set(admitted)
            self.settler.unclaim(one for one in own if one not in kept)
        return admitted

    def _call(self, admitted: list[Delivery]) -> None:
        """Give messages to the slots. Those that find no free slot are held."""
        self.work.is_claiming = self._in_flight.asked > 0
        if admitted:
            self.held.add(admitted)
            self.slots.fill()
            self._in_flight.linger(self._room.seconds_for(self._in_work), self._room.linger)

    def _settle(self) -> None:
        """Start to save all outcomes, and to claim as many messages as there is room for. Do not wait for the reply."""
        self._progress.set()
        self._quarantine.notify()
        if not self._has_news or self.settler.must_wait or self._is_within_portion:
            return
        if not self._in_flight.may_send(self.slots.count > 0):
            return
        self._has_news = False
        settled, saving = self.settler.send()
        wanted, claim, look = self._wanted(settled), None, self._look
        # Let the claim wait for messages only if nothing needs its reply soon. A claim ahead, a `look`, changes that
        # are not sent yet and the check for the end of an outage all do.
        waits = not (wanted.is_ahead or look or self._has_news or self._outage.is_down)
        if wanted.size:
            ahead_of = wanted.size + self._in_flight.asked if wanted.is_ahead else 0
            claim = self.source.claim(wanted.size, waits=waits, ahead_of=ahead_of)
            self.work.is_claiming = True
            if self._room.has_more:
                self.notify()
        elif self.work.is_paused:
            self._end_look(look)
        if claim is not None or saving:
            self._in_flight.add(SentClaim(Settled.of(settled), saving, wanted, claim, waits, look))

    # -- claiming -----------------------------------------------------------------------------------------

    @property
    def _in_work(self) -> int:
        """About how many messages are held or in the slots."""
        if self.subscription.run is None:
            return len(self.held) + self.slots.count
        return self.held.messages + self.slots.count * (self.subscription.batch or 1)

    @property
    def _is_within_portion(self) -> bool:
        """Whether quick handlers have messages left, while the database has another claim to work on.

        A request that left now would only wait behind that claim. It would also carry only a part of a portion (see
        `PORTIONS` in room.py), and all later requests would stay that small.
        """
        return self._room.is_quick and len(self.held) > 0 and self._in_flight.asked > 0

    def _wanted(self, settled: list[Delivery]) -> Wanted:
        """Return how many messages or runs to claim now."""
        if not self.work.may_start() or self.work.is_renewal_late:
            return Wanted()
        waiting = self.held.messages if self.subscription.batch else len(self.held)
        waiting += self._in_flight.asked + len(self._adopted) + self.settler.unfinished
        slots = self.slots
        occupied = slots.count + slots.lacking
        wanted = self._room.wanted(occupied, waiting, settled, slots.take_slot_seconds(), self._in_flight.trip)
        if self._room.needs_limits:
            self.held.read_limits()
        limit, batch = self._size.limit, self.subscription.batch or 1
        if self._size.is_link_full(self.source.download_since(self._in_flight.busy_since)) and self._in_flight.asked:
            return Wanted()
        return wanted if wanted.size <= limit else replace(wanted, size=limit - limit % batch or limit)

    def _read_reply(self, request: SentClaim) -> list[Delivery]:
        """Return the messages that a request has claimed."""
        claim, error = request.claim, None
        claimed: list[Delivery] = []
        if claim is not None and not claim.cancelled():
            try:
                claimed = self._deliveries(messages := claim.result())
            except (Unavailable, OutcomeUnknown, SchemaError, StatementError) as failure:
                self._outage.log_failure(error := failure)
            else:
                download = self.source.download_since(request.sent_at)
                self._size.learn(request.wanted.size, messages, download)
                self.held.on_download(download)
                self._room.on_claimed(request.wanted, claimed, request.settled)
                self._deep_groups.on_claimed(claimed, request.settled, self.settler.seconds)
                self._end_look(request.look)
        # A waiting claim that ended without a message may never have reached the database. So it must not count as the
        # end of an outage.
        if error or claimed or request.saving or not request.waits:
            if claim is not None and error is None:
                self._outage.log_recovery()
            self._check(self.settler.take_error() or error)
        if request.wanted.size:
            self.notify()
        if request.was_blocked and request.wanted.is_ahead:
            # A handler has blocked the loop while these messages waited unread in the connection. They were claimed
            # ahead, and their groups may be paused by now, so return them instead of starting them.
            self.held.return_late(claimed)
            return []
        return claimed

    def _deliveries(self, messages: list[Claimed]) -> list[Delivery]:
        """Return a delivery for each message, or for the first one of each run."""
        if self.subscription.run is None:
            return self.track(messages)
        runs = [list(run) for _, run in groupby(messages, attrgetter("group_id"))]
        heads = self.track([run[0] for run in runs])
        for head, run in zip(heads, runs, strict=True):
            head.rest = run[1:]
        return heads

    def track(self, messages: list[Claimed]) -> list[Delivery]:
        """Return the deliveries of claimed messages. Their leases are extended from now on."""
        subscription, source, task, threads = self.subscription, self.source, self._task, self._shared.threads
        assert task is not None
        deliveries = [Delivery(message, subscription, source, task, threads) for message in messages]
        self.active.update(deliveries)
        self.claims += len(deliveries)
        return deliveries

    def cut_run(self, head: Delivery, length: int) -> None:
        """Keep this many messages behind the first one of a run. Unclaiming the next one also returns all after it."""
        self.settler.unclaim(self.track(list(head.rest[length : length + 1])))
        head.rest = head.rest[:length]

    def adopt(self, message: Claimed) -> None:
        """Take a message for this handler that another subscription has claimed. See `JobRoutes`."""
        self._adopted += self.track([message])
        self.notify()

    def _check(self, error: RqfastError | None) -> None:
        """Note how a request has ended.

        Raises:
            SchemaError, StatementError: the queue's tables keep refusing requests.
        """
        # A constraint or a trigger of a user table can refuse a claim at any time.
        is_users = isinstance(error, StatementError) and self.subscription.inbox is not None
        if error is None or isinstance(error, OUTAGES) or is_users:
            self._refused_since = None
        elif self._refused_since is None:
            self._refused_since = time.monotonic()
        elif time.monotonic() - self._refused_since > MAX_REFUSED:
            raise error
        if error is None:
            self._in_flight.on_success()
        else:
            self._in_flight.on_failure()

    def notify(self) -> None:
        """Let the loop send what has changed. A claim that waits for messages ends for that."""
        self._progress.set()
        if not self._has_news:
            self._has_news = True
            self._changed.set()
            self.source.end_wait()
        elif not self.slots.count or (self._room.is_quick and not self.held):
            self._changed.set()  # The next request may be waiting for the handlers.

    def look(self) -> asyncio.Future[None]:
        """Claim once without waiting. The future is done when the database has answered."""
        self._look = self.loop.create_future()
        self.notify()
        return self._look

    def _end_look(self, look: asyncio.Future[None] | None) -> None:
        if look is not None and not look.done():
            look.set_result(None)
        if look is self._look:
            self._look = None

    # -- starting, pausing and stopping -------------------------------------------------------------------

    def start(self) -> None:
        self.notify()
        self._changed.set()
        # Bypass the loop's task factory. An eager one would start `_run` before `_task` is set (CPython 3.12,
        # Lib/asyncio/tasks.py, `Task.__init__`).
        self._task = asyncio.Task(self._run(), name=f"rqfast: claims of {self.name}")
        self._task.add_done_callback(self._on_ended)

    def _on_ended(self, task: asyncio.Task[None]) -> None:
        """Start the loop again after it was interrupted. It may have settlements to send."""
        self._progress.set()
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self._shared.on_fatal(error)
            self.stop_claiming()
        if task is not self._task or (error is not None and self._has_failed):
            return
        self._has_failed = self._has_failed or error is not None
        if task.cancelled() and task is not self._interrupted:
            log.warning("%s: a task of the worker was cancelled by other code; the worker replaces it", self.name)
        # Unclaim the messages that the ended task had not passed to a slot. Nothing else would settle them.
        self._adopted = []
        self.held.return_all()
        self.settler.unclaim([one for one in self.active.copy() if one.task is task and one.outcome is None])
        if not self._is_over:
            self.start()

    @property
    def is_idle(self) -> bool:
        """Whether it has no message."""
        return not self.slots.count and not self.active and self.settler.is_idle

    @property
    def _is_over(self) -> bool:
        return self._is_stopping and self.is_idle and not self._in_flight.asked

    @property
    def paused(self) -> bool:
        """Whether it claims nothing until `resume`."""
        return self.work.is_paused

    @property
    def is_serving(self) -> bool:
        return not self.work.is_paused and not self._is_stopping

    def pause(self) -> None:
        """Stop claiming, and unclaim held messages. Handlers that run are not affected."""
        self.work.is_paused = True
        self._interrupt()

    def resume(self) -> None:
        self.work.is_paused = False
        self.notify()

    def stop_claiming(self) -> None:
        """Stop claiming for good. The loop ends when all messages are settled."""
        if not self._is_stopping:
            self._is_stopping = True
            self.work.close()
            self.slots.stopping.set()
            self._interrupt()

    def _interrupt(self) -> None:
        self.held.return_all()
        self._quarantine.return_all(self.slots)
        self._in_flight.drop_claims()
        self.notify()
        self._changed.set()
        if self._is_admitting and self._task is not None:
            # `_route` and `_admit` wait for reads, which the database may not answer. Cancel the task, so that a pause
            # or stop does not wait for them. `_on_ended` unclaims its messages and replaces it.
            self._interrupted = self._task
            self._task.cancel()

    async def wait_ended(self, timeout: float) -> None:
        """Wait until the handlers have ended and their outcomes are saved."""
        with suppress(TimeoutError):
            async with asyncio.timeout(max(0.0, timeout)):
                while self.slots.count or (self.active and self._task is not None and not self._task.done()):
                    self._progress.clear()
                    await self._progress.wait()

    async def abandon(self) -> list[asyncio.Task[None]]:
        """Unclaim the messages of handlers that do not end, and end the loop. Return the tasks of these handlers."""
        tasks = self.slots.abandon()
        self.notify()
        with suppress(TimeoutError):
            async with asyncio.timeout(UNCLAIM_TIMEOUT):
                while self._task is not None and not self._task.done() and not self._is_over:
                    await asyncio.wait((self._task,))
                await self.source.drain()
        task, self._task = self._task, None
        if task is not None:
            task.cancel()  # The database does not answer.
        self._in_flight.close()
        self.held.close()
        self.settler.close()
        return tasks
