"""Runs one subscription: claims messages, passes them to the handler, and settles them."""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from enum import Enum, auto
from typing import Any

from .._core import ClaimFuture
from ..errors import OutcomeUnknown, RqfastError, StatementError, Unavailable
from ..hooks import HookSet
from .delivery import MAX_BACKOFF, MIN_BACKOFF, Delivery, State
from .handler import HandlerRunner
from .hook_events import EventEmitter
from .job_routes import JobRoutes, has_scheduled
from .outcomes import Counts, Outcome
from .prefetch import Prefetch, WaitingSlot
from .run_acks import RunAcks
from .settlement import Settler
from .sources import MessageSource
from .subscription import Subscription
from .suspects import Quarantine, Suspects
from .threads import DaemonThreadPool

log: logging.Logger = logging.getLogger("rqfast.worker")

# How long a stopping worker waits until its messages are unclaimed, in seconds. After that, their leases expire.
UNCLAIM_TIMEOUT = 2.0

# A handler is only started if this part of the lease is left, because the lease is not extended before.
MIN_LEASE_FRACTION = 0.1

# How often an outage is logged, in seconds.
LOG_INTERVAL = 30.0

# How many groups a log line names.
MAX_GROUPS_LOGGED = 5


class Phase(Enum):
    """What a slot is doing."""

    CLAIMING = auto()
    HANDLING = auto()
    SETTLING = auto()


class Consumer:
    """Runs one subscription in several slots. Each slot handles one message, one batch or one run at a time.

    All methods must be called on the worker's loop, except those for leases.

    Args:
        on_fatal: called with an error that a retry cannot fix.
    """

    def __init__(
        self,
        subscription: Subscription,
        source: MessageSource,
        *,
        concurrency: int,
        visibility: float,
        hooks: HookSet,
        threads: DaemonThreadPool,
        quarantine: Quarantine,
        now: Callable[[], float],
        on_fatal: Callable[[BaseException], None],
    ) -> None:
        self.subscription = subscription
        self.source = source
        self.name: str = subscription.name
        self.visibility = visibility
        self.events: EventEmitter = EventEmitter(self.name, source.name, hooks, now)
        self._loop = asyncio.get_running_loop()
        self._on_fatal = on_fatal
        self._threads = threads
        self._limit = subscription.run or subscription.batch or 1
        self._slots = max(1, concurrency // (subscription.batch or 1))
        self._phases: dict[asyncio.Task[None], Phase] = {}
        self._resumed = asyncio.Event()
        self._resumed.set()
        self._is_paused = self._is_held = False
        self._stopping = asyncio.Event()
        self._outage = OutageLog(self.name)
        # A constraint or a trigger of a user table can refuse a claim.
        refusals = () if subscription.inbox is None else (StatementError,)
        self._claim_errors: tuple[type[RqfastError], ...] = (Unavailable, OutcomeUnknown, *refusals)
        self._next_stuck_log = 0.0
        self._settler = Settler(subscription, source, visibility, self.events)
        self.active: set[Delivery] = self._settler.active
        self.counts: Counts = self._settler.counts
        self.routes: JobRoutes | None = None
        self.handler_calls: int = 0
        self.handler_seconds: float = 0.0
        self._handler = HandlerRunner(subscription, source, self._settler, threads, self._stopping)
        handle = self._handle if subscription.run is None else self._handle_run
        self._suspects = Suspects(self, quarantine, self._settler, self._delivery, handle)
        self._prefetch: Prefetch | None = None
        if subscription.prefetch:
            self._prefetch = Prefetch(
                source, self._slots, visibility, subscription.max_attempts, now, self._unclaim_waiting
            )

    # -- slots --------------------------------------------------------------------------------------------

    def start(self) -> None:
        if self._prefetch is not None:
            self._prefetch.read_urgent_prefixes()
        for _ in range(self._slots + math.ceil(self.subscription.prefetch / self._limit)):
            self._start_slot()

    def _start_slot(self) -> None:
        task = self._loop.create_task(self._consume(), name=f"rqfast: {self.name}")
        self._phases[task] = Phase.CLAIMING
        task.add_done_callback(self._on_slot_ended)

    def _on_slot_ended(self, task: asyncio.Task[None]) -> None:
        self._phases.pop(task, None)
        if not task.cancelled():
            error = task.exception()
            if error is not None:
                self._on_fatal(error)
        elif not self._stopping.is_set():
            unfinished = [delivery for delivery in self.active if delivery.task is task]
            log.warning(
                "%s: a task of the worker was cancelled by other code; the worker replaces it and returns its %d "
                "unfinished messages to their groups", self.name, len(unfinished),
            )  # fmt: skip
            self._settler.start_unclaim(unfinished)
            self._start_slot()

    async def _consume(self) -> None:
        next_claim: ClaimFuture | None = None
        backoff = MIN_BACKOFF
        task = asyncio.current_task()
        assert task is not None
        idle_since = time.monotonic()
        try:
            while not self._stopping.is_set():
                self._phases[task] = Phase.CLAIMING
                try:
                    if not self._resumed.is_set():
                        _drop(next_claim)
                        next_claim = None
                        await self._resumed.wait()
                    # After an outage, a claim that waits would report the recovery only when a message arrives.
                    claimed = await (next_claim or self.source.claim(self._limit, waits=not self._outage.is_down))
                except self._claim_errors as error:
                    next_claim = None
                    self._outage.log_failure(error)
                    await asyncio.sleep(backoff)
                    backoff = min(backoff * 2, MAX_BACKOFF)
                    continue
                next_claim = None
                backoff = MIN_BACKOFF
                self._outage.log_recovery()
                messages = claimed if type(claimed) is list else [claimed] if claimed else []
                if self.routes is not None and has_scheduled(messages):
                    self._phases[task] = Phase.HANDLING
                    messages = await self.routes.keep_own(self, messages)
                if messages:
                    settlements = await self._work(task, messages, idle_since)
                    if self._resumed.is_set() and not self._stopping.is_set():
                        # The settlements are already queued, so this claim joins their request.
                        next_claim = self.source.claim(self._limit, waits=False)
                    self._phases[task] = Phase.SETTLING
                    for settlement in settlements:
                        await settlement
                    idle_since = time.monotonic()
        finally:
            _drop(next_claim)

    async def adopt(self, message: Any) -> None:
        """Start to handle a run of this periodic job that another subscription has claimed."""
        if self._stopping.is_set():
            await self.unclaim([message])
            return

        async def handle() -> None:
            settlements = await self._suspects.handle(task, [message], 0.0)
            self._phases[task] = Phase.SETTLING
            for settlement in settlements:
                await settlement

        task = self._loop.create_task(handle(), name=f"rqfast: {self.name}")
        self._phases[task] = Phase.HANDLING
        task.add_done_callback(self._on_slot_ended)

    async def unclaim(self, messages: list[Any]) -> None:
        """Return messages that no handler has seen to their groups."""
        task = asyncio.current_task()
        assert task is not None
        if messages:
            await self._settler.unclaim([self._delivery(task, message) for message in messages])

    async def _work(self, task: asyncio.Task[None], messages: list[Any], idle_since: float) -> list[Awaitable[object]]:
        """Handle claimed messages as soon as a handler is free. See `_handle`."""
        waited = time.monotonic() - idle_since
        if self._prefetch is not None and not await self._prefetch.acquire(task, messages):
            return []
        self._phases[task] = Phase.HANDLING
        try:
            return await self._suspects.handle(task, messages, waited)
        finally:
            if self._prefetch is not None:
                self._prefetch.release()

    async def _handle(self, task: asyncio.Task[None], messages: list[Any], waited: float) -> list[Awaitable[object]]:
        """Run the handler and start to settle the messages. Return what to await for that.

        Args:
            waited: how long the slot was idle, in seconds.
        """
        deliveries = await self._begin(task, messages)
        if not deliveries:
            return []
        with self.events.claimed(deliveries, waited):
            return [self._settler.settle(delivery, outcome) for delivery, outcome in await self._call(deliveries)]

    async def _begin(self, task: asyncio.Task[None], messages: list[Any]) -> list[Delivery]:
        """Return the deliveries of claimed messages, except for those whose lease has expired."""
        deliveries = await self._unclaim_expired([self._delivery(task, message) for message in messages])
        self.active.update(deliveries)
        self.counts.claimed += len(deliveries)
        return deliveries

    def _delivery(self, task: asyncio.Task[None], message: Any) -> Delivery:
        return Delivery(message, self.subscription, self.source, task, self._threads)

    async def _call(self, deliveries: list[Delivery]) -> list[tuple[Delivery, Outcome]]:
        """Run the handler. Return the outcomes, except for those of messages that were unclaimed or lost."""
        outcomes = await self._handler.run(deliveries)
        self.handler_calls += len(outcomes)
        self.handler_seconds += sum(delivery.duration for delivery, _ in outcomes)
        return outcomes

    async def _handle_run(self, task: asyncio.Task[None], run: list[Any], waited: float) -> list[Awaitable[object]]:
        """Handle the messages of a run one after the other, and start to acknowledge them. See `_handle`."""
        # A crash counts as an attempt of all messages of a run. So a message that may have caused one is handled alone.
        count = next((n for n in range(1, len(run)) if run[0].attempts > 1 or run[n].attempts > 1), len(run))
        acks = RunAcks(self._settler)
        done = 0
        try:
            if count < len(run):
                await self._settler.unclaim([self._delivery(task, run[count])])
            while await self._handle_next(task, run[done], waited, acks):
                done += 1
                if done == count:
                    break
                if acks.is_late or self._stopping.is_set() or not self._resumed.is_set():
                    self._settler.start_unclaim([self._delivery(task, run[done])])
                    break
                waited = 0.0
        except asyncio.CancelledError:
            # The worker stops.
            if done < count:
                self._settler.start_unclaim([self._delivery(task, run[done])])
            self._phases[task] = Phase.SETTLING
            await acks.save()
            raise
        return await acks.end()

    async def _handle_next(self, task: asyncio.Task[None], message: Any, waited: float, acks: RunAcks) -> bool:
        """Handle a message of a run. Return False if it went back or was lost, and with it the rest of the run."""
        deliveries = await self._begin(task, [message])
        if not deliveries:
            return False
        with self.events.claimed(deliveries, waited):
            outcomes = await self._call(deliveries)
            if not outcomes or acks.add(*outcomes[0]):
                return bool(outcomes)
            # The next handler may need what commits with this outcome.
            self._phases[task] = Phase.SETTLING
            await acks.save()
            settlement = self._settler.settle(*outcomes[0])
        is_done = await settlement
        self._phases[task] = Phase.HANDLING
        return is_done

    async def _unclaim_expired(self, deliveries: list[Delivery]) -> list[Delivery]:
        """Unclaim messages that have expired, or whose lease has because the process stalled. Return the others."""
        needed = self.visibility * MIN_LEASE_FRACTION
        expired = [
            one for one in deliveries if one.message.remaining() < needed or self.source.has_expired(one.message)
        ]
        if not expired:
            return deliveries
        if stalled := sum(one.message.remaining() < needed for one in expired):
            log.warning(
                "%s: the leases of %d messages expired before their handler could start; the messages are returned to "
                "their groups. If this happens often, raise visibility (%g s)", self.name, stalled, self.visibility,
            )  # fmt: skip
        tasks = self._settler.start_unclaim(expired)
        valid = [delivery for delivery in deliveries if delivery not in expired]
        if not valid:
            await asyncio.wait(tasks)
        return valid

    def _waiting_deliveries(self, slot: WaitingSlot) -> list[Delivery]:
        """Return the deliveries of prefetched messages. The first message of a run stands for all."""
        return [self._delivery(slot.task, message) for message in slot.messages[: self.subscription.batch or 1]]

    def _unclaim_waiting(self, slot: WaitingSlot) -> None:
        self._settler.start_unclaim(self._waiting_deliveries(slot))

    # -- leases -------------------------------------------------------------------------------------------

    def due_for_extension(self) -> list[Delivery]:
        """Return the messages with at most half of their lease left. Any thread may call this."""
        half = self.visibility / 2
        due = [one for one in self.active.copy() if one.message.remaining() <= half and not one.lease_lost]
        for slot in () if self._prefetch is None else self._prefetch.waiting():
            # They cannot go back in time if a handler blocks the loop.
            if slot.messages[0].remaining() <= half:
                due += self._waiting_deliveries(slot)
        return due

    def check_prefetched(self) -> None:
        """Unclaim prefetched messages that cannot wait any longer. Any thread may call this."""
        if self._prefetch is not None:
            with suppress(RuntimeError):  # The loop is closed.
                self._loop.call_soon_threadsafe(self._prefetch.check)

    def on_lease_lost(self, delivery: Delivery) -> None:
        """Cancel the handler of a message whose lease was lost. Any thread may call this."""
        with suppress(RuntimeError):  # The loop is closed.
            self._loop.call_soon_threadsafe(self._cancel_handler, delivery)

    def _cancel_handler(self, delivery: Delivery) -> None:
        if delivery.state is not State.RUNNING:
            return
        if self.subscription.signature.is_async:
            delivery.task.cancel()
            return
        log.warning(
            "%s: lost the lease of %s, but its handler is still running and cannot be stopped; such handlers occupy "
            "%d of %d slots", self.name, delivery, self._stuck()[0], self._slots, extra=delivery.log_fields,
        )  # fmt: skip

    def log_stuck_handlers(self) -> None:
        """Log from time to time if plain handlers that lost their lease occupy all slots. Any thread may call this."""
        now = time.monotonic()
        if now < self._next_stuck_log:
            return
        occupied, groups = self._stuck()
        if occupied < self._slots:
            return
        self._next_stuck_log = now + LOG_INTERVAL
        more = f" and {len(groups) - MAX_GROUPS_LOGGED} more" if len(groups) > MAX_GROUPS_LOGGED else ""
        log.warning(
            "%s: cannot claim messages, because handlers that lost their lease occupy all %d slots (groups %s%s); "
            "pause these groups and restart this worker",
            self.name, self._slots, ", ".join(map(repr, groups[:MAX_GROUPS_LOGGED])), more,
        )  # fmt: skip

    def _stuck(self) -> tuple[int, list[str]]:
        """Return how many slots are occupied by handlers that lost their lease, and the groups of the messages."""
        stuck = [one for one in self.active.copy() if one.lease_lost and one.state is State.RUNNING]
        return len({one.task for one in stuck}), list(dict.fromkeys(one.message.group_id for one in stuck))

    # -- pausing and stopping -----------------------------------------------------------------------------

    @property
    def paused(self) -> bool:
        """Whether it claims nothing until `resume`."""
        return self._is_paused

    @property
    def is_serving(self) -> bool:
        return not self._is_paused and not self._stopping.is_set()

    @property
    def is_unclaiming(self) -> bool:
        return bool(self._settler.tasks)

    def pause(self) -> None:
        """Stop claiming, and unclaim prefetched messages. Messages in work are not affected."""
        self._is_paused = True
        self._update_claiming()

    def resume(self) -> None:
        self._is_paused = False
        self._update_claiming()

    def hold_claims(self, hold: bool) -> None:
        """Pause or resume for a suspect. This is independent of the user's `pause`."""
        self._is_held = hold
        self._update_claiming()

    def _update_claiming(self) -> None:
        if not self._is_paused and not self._is_held:
            self._resumed.set()
        elif self._resumed.is_set():
            self._resumed.clear()
            if self._prefetch is not None:
                self._prefetch.return_all()
            for task in self._tasks_in(Phase.CLAIMING):
                # Cancelling the task cancels its claim. A new task takes over the slot.
                del self._phases[task]
                task.remove_done_callback(self._on_slot_ended)
                task.cancel()
                self._start_slot()

    def stop_claiming(self) -> None:
        """Stop claiming for good. Slots end when they have no message in work."""
        self._stopping.set()
        if self._prefetch is not None:
            self._prefetch.return_all()
        for task in self._tasks_in(Phase.CLAIMING):
            task.cancel()

    def _tasks_in(self, *phases: Phase) -> list[asyncio.Task[None]]:
        return [task for task, phase in self._phases.items() if phase in phases]

    async def wait_ended(self, timeout: float) -> None:
        if self._phases:
            await asyncio.wait(self._phases, timeout=max(0.0, timeout))

    def cancel(self) -> None:
        """Cancel all handlers. Settlements continue."""
        for task in self._tasks_in(Phase.CLAIMING, Phase.HANDLING):
            task.cancel()

    async def abandon(self) -> list[asyncio.Task[None]]:
        """Unclaim the messages of handlers that do not end, and those whose outcome is not saved yet.

        Return the tasks of these handlers.
        """
        for task in self._tasks_in(Phase.SETTLING):
            task.cancel()
        for delivery in self.active:
            if delivery.state is not State.SETTLING:
                log.error(
                    "%s: the handler of %s does not stop; the message is returned to its group, and the result of the "
                    "handler will be discarded", self.name, delivery,
                )  # fmt: skip
        self._settler.start_unclaim(self.active.copy())
        pending = {*self._settler.tasks, self._loop.create_task(self.source.drain())}
        _, late = await asyncio.wait(pending, timeout=UNCLAIM_TIMEOUT)
        for task in late:
            task.cancel()  # The database does not answer.
        tasks = list(self._phases)
        for task in tasks:
            task.remove_done_callback(self._on_slot_ended)
        self._phases.clear()
        return tasks


def _drop(claim: ClaimFuture | None) -> None:
    if claim is not None:
        claim.drop()


class OutageLog:
    """Logs from time to time that the database is unreachable, once for all slots of a subscription."""

    def __init__(self, name: str, now: Callable[[], float] = time.monotonic) -> None:
        self._name = name
        self._now = now
        self._since: float | None = None
        self._next_log = 0.0

    @property
    def is_down(self) -> bool:
        return self._since is not None

    def log_failure(self, error: RqfastError) -> None:
        now = self._now()
        if self._since is None:
            self._since = self._next_log = now
        if now >= self._next_log:
            self._next_log = now + LOG_INTERVAL
            seconds = now - self._since
            duration = f" for {seconds:.0f} s" if seconds >= 1 else ""
            log.warning("%s: cannot claim messages%s, retrying: %s", self._name, duration, error)

    def log_recovery(self) -> None:
        if self._since is not None:
            log.warning("%s: can claim messages again after %.0f s", self._name, self._now() - self._since)
            self._since = None
