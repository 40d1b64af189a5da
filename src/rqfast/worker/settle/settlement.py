"""Collects the outcomes of a subscription, and saves them together."""

from __future__ import annotations

import asyncio
import logging
from asyncio import Future
from collections import deque
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial
from itertools import accumulate, repeat
from operator import attrgetter
from typing import Any

from ...errors import LeaseLost, OutcomeUnknown, RqfastError, SchemaError
from ..delivery import Delivery, State, messages_of
from ..outages import OUTAGES
from ..outcomes import ACK, BatchAck, Counts, Dead, Outcome, Retry, Unclaim, is_plain_ack
from ..sources.sources import REFUSALS, MessageSource
from ..subscription import Subscription
from .failures import FailurePolicy
from .hook_events import EventEmitter

log: logging.Logger = logging.getLogger("rqfast.worker")


class Settler:
    """Ends the messages of one subscription: saves their outcomes, or unclaims them.

    A settlement that meets an outage is sent again, before all later ones of its group. All methods but `add_directly`
    must be called on the worker's loop.

    Args:
        notify: called when there is something to send.
        on_answer: called when settlements have their results.
        on_fatal: called with an error that a retry cannot fix.
        keep_late: see `LateHandlers.keep`.

    Attributes:
        active: the messages in work. The settler removes those that are finished.
        counts: what was done with the messages.
        failures: decides the outcome of failed messages.
        calls, seconds: how many messages the handler has finished, and how long it took.
    """

    def __init__(
        self,
        subscription: Subscription,
        source: MessageSource,
        visibility: float,
        events: EventEmitter,
        notify: Callable[[], None],
        on_answer: Callable[[], None],
        on_fatal: Callable[[BaseException], None],
        keep_late: Callable[[Delivery, float], None],
    ) -> None:
        self._name = subscription.name
        self._is_inbox = subscription.inbox is not None
        self._has_runs = subscription.run is not None
        self._source = source
        self._visibility = visibility
        self._events = events
        self._notify = notify
        self._on_answer = on_answer
        self._on_fatal = on_fatal
        self._keep_late = keep_late
        self._loop = asyncio.get_running_loop()
        # A trigger of a user table chooses its own error text, which may look like that of a missing table.
        self._outages = OUTAGES if subscription.inbox else (*OUTAGES, SchemaError)
        self._unsent: deque[Delivery] = deque()
        self._started: list[Delivery] = []
        self._again: list[Delivery] = []
        self._sent: dict[Future[Any], list[Delivery]] = {}
        self._saving: list[Future[Any]] = []
        self._sending = asyncio.Event()
        self._refusals: dict[asyncio.Task[None], list[Delivery]] = {}
        self._waiters: dict[Delivery, asyncio.Event] = {}
        self._error: RqfastError | None = None
        self._repeated: list[Delivery] = []
        self._is_notified = False
        self.active: set[Delivery] = set()
        self.counts: Counts = Counts()
        self.failures: FailurePolicy = FailurePolicy(subscription, visibility, self.counts)
        self.calls: int = 0
        self.seconds: float = 0.0

    @property
    def is_idle(self) -> bool:
        return not (self._unsent or self._again or self._sent or self._refusals)

    @property
    def unfinished(self) -> int:
        """How many settlements have failed so far. Their messages still take room."""
        return len(self._again) + len(self._repeated) + sum(map(len, self._refusals.values()))

    # -- collecting ---------------------------------------------------------------------------------------

    def handled(self, delivery: Delivery, outcome: Outcome) -> None:
        """Note the outcome of a message. Call `add` to save it."""
        delivery.state, delivery.outcome = State.SETTLING, outcome
        if self._events.hooks.handled:
            self._events.emit("handled", delivery, outcome)

    def add(self, delivery: Delivery) -> None:
        """Save the outcome of a message with the next request."""
        self._notify()
        if self._events.hooks.handling and not is_plain_ack(delivery.outcome):
            # Hooks add the trace of the current message to those that its outcome publishes.
            self._started.append(delivery)
            self._start_one(delivery)
        else:
            self._unsent.append(delivery)

    def add_directly(self, delivery: Delivery, notifies: bool) -> None:
        """Like `add`, for a plain ack and in any thread."""
        self._unsent.append(delivery)
        if notifies and not self._is_notified:
            self._is_notified = True
            with suppress(RuntimeError):  # The loop is closed.
                self._loop.call_soon_threadsafe(self._notify)

    def unclaim(self, deliveries: Iterable[Delivery], delay: float = 0.0) -> None:
        """Return messages to their groups without counting the attempt. One of a run takes those after it with it.

        A message that a thread still works on goes back only when that work has ended.

        Args:
            delay: how long the groups wait, in seconds. This is only for messages that no handler has seen.
        """
        runs: set[str] = set()
        for delivery in sorted(deliveries, key=attrgetter("position")) if self._has_runs else deliveries:
            if delivery.state is not State.FINISHED:
                has_expired = delivery.has_expired
                was_seen = delivery.state is not State.CLAIMED and not has_expired
                delivery.outcome = Unclaim(
                    delay, was_seen=was_seen, is_suspect=delivery.is_suspect, has_expired=has_expired
                )
                self.finish(delivery)
                if delivery.group_id in runs:
                    self._settled(delivery)
                    continue
                if self._has_runs:
                    runs.add(delivery.group_id)
                if delivery.is_in_thread:
                    self._keep_late(delivery, self._visibility)
                    self._notify()
                else:
                    self.add(delivery)

    async def wait(self, delivery: Delivery) -> bool:
        """Wait until a message is settled. Return whether it is done for good.

        This also ends if the database refuses a `BatchAck` that is watched.
        """
        if delivery.state is not State.FINISHED:
            await self._waiters.setdefault(delivery, asyncio.Event()).wait()
        return delivery.outcome is not None and delivery.outcome.is_final and not delivery.lease_lost

    async def wait_sent(self, deliveries: list[Delivery]) -> None:
        """Wait until a call that starts now takes effect after the outcomes of these messages.

        The requests of a connection keep their order, so plain acks of the queue need only be on their way.
        """
        waiting = [one for one in deliveries if one.state is not State.FINISHED]
        if self._is_inbox or self.unfinished or not all(is_plain_ack(one.outcome) for one in waiting):
            for delivery in waiting:
                await self.wait(delivery)
        elif waiting and self._unsent:
            await self._sending.wait()

    # -- sending ------------------------------------------------------------------------------------------

    @property
    def must_wait(self) -> bool:
        """Whether a run has a new outcome while an earlier one is in flight. An outage could reorder the two."""
        if not (self._has_runs and self._sent and self._unsent):
            return False
        in_flight = {one.group_id for sent in self._sent.values() for one in sent if type(one.outcome) is not Unclaim}
        return any(one.group_id in in_flight for one in self._unsent.copy())

    def send(self) -> tuple[list[Delivery], list[Future[Any]]]:
        """Start to save all outcomes. Return the messages of the new ones, and the futures of all.

        A claim that starts now joins their request.
        """
        self._is_notified = False
        # Those who wait for this continue before the request leaves, so their calls join it.
        self._sending.set()
        self._sending.clear()
        new = [self._unsent.popleft() for _ in range(len(self._unsent))]
        deliveries, self._repeated, self._again = self._again + new, self._repeated + self._again, []
        acks = [one for one in deliveries if one.outcome is ACK or is_plain_ack(one.outcome)]
        if acks:
            self._start(acks, partial(self._source.ack_all, messages_of(acks)), has_list=True)
        for delivery in deliveries if len(acks) < len(deliveries) else ():
            if not is_plain_ack(delivery.outcome):
                self._start_one(delivery)
        started, saving, self._started, self._saving = self._started, self._saving, [], []
        return started + new, saving

    def _start_one(self, delivery: Delivery) -> None:
        ack = delivery.outcome
        if type(ack) is not BatchAck:
            self._start([delivery], partial(self._submit, delivery), has_list=False)
        elif delivery is ack.deliveries[-1]:
            submit = partial(self._source.ack_together, messages_of(ack.deliveries), ack.publish, ack.with_statements)
            self._start(ack.deliveries, submit, has_list=True)

    def _start(self, deliveries: list[Delivery], submit: Callable[[], Future[Any]], *, has_list: bool) -> None:
        try:
            future = submit()
        except Exception as error:
            # The handler's outcome has an invalid message or statement, or the transport is closed.
            self._repeated = [one for one in self._repeated if one not in deliveries]
            for delivery in deliveries:
                self._on_error(delivery, error)
        else:
            self._sent[future] = deliveries
            self._saving.append(future)
            future.add_done_callback(partial(self._on_answered, has_list))

    def _submit(self, delivery: Delivery) -> Future[Any]:
        outcome = delivery.outcome
        assert outcome is not None
        if isinstance(outcome, Dead):
            # A handler can also raise Dead itself when it has caught an exception.
            caught = outcome.__cause__ if outcome.__suppress_context__ else outcome.__context__
            cause = caught if delivery.error is None else delivery.error
            if cause is not None:
                return self._source.dead_letter(
                    delivery.message, outcome.reason, outcome.error, outcome.with_statements, cause
                )
        return outcome.settle(self._source, delivery.message)

    def has_answered(self, saving: list[Future[Any]]) -> bool:
        """Return whether these futures of `send` have had their results."""
        return self._sent.keys().isdisjoint(saving)

    def take_error(self) -> RqfastError | None:
        """If some settlements must be sent again, log and return why."""
        error, self._error = self._error, None
        if error is not None and self._again:
            groups = {one.group_id for one in self._again}
            of = repr(self._again[0].group_id) if len(groups) == 1 else f"{len(groups)} groups"
            count = sum(one.size for one in self._again)
            what = f"outcomes of {count} messages of {of}" if count > 1 else f"outcome of {self._again[0]}"
            log.warning("%s: could not save the %s, retrying: %s", self._name, what, error)
        return error

    def close(self) -> None:
        """Give up the settlements that are left."""
        left = [*self._again, *self._unsent, *(one for sent in self._sent.values() for one in sent)]
        for pending in (*self._refusals, *self._sent):
            pending.cancel()
        self._sent.clear()
        if left:
            log.warning(
                "%s: could not return %s to its group, its lease ends in %.1f s%s: the database did not answer",
                self._name, left[0], left[0].message.remaining(),
                f" (and so do those of {len(left) - 1} more messages)" if left[1:] else "",
            )  # fmt: skip

    # -- results ------------------------------------------------------------------------------------------

    def _on_answered(self, has_list: bool, future: Future[Any]) -> None:
        """Take the result of one settlement, or a list that has None or an error for each."""
        self._on_answer()
        deliveries = self._sent.pop(future, [])
        if self._repeated:
            answered = set(deliveries)
            self._repeated = [one for one in self._repeated if one not in answered]
            self._notify()  # There may be room again.
        error = _cancelled() if future.cancelled() else future.exception()
        failures = future.result() if has_list and error is None else repeat(error)
        if type(failures) is list and len(failures) > len(deliveries) > 0:
            # The acks of a run succeed in order, so the result of the last one applies to the whole run.
            failures = [failures[end - 1] for end in accumulate(one.size for one in deliveries)]
        is_rolled_back = bool(deliveries) and type(deliveries[0].outcome) is BatchAck and any(failures)
        unsettled = []
        for delivery, failure in zip(deliveries, failures, strict=False):
            if failure is not None:
                self._on_error(delivery, failure)
            elif is_rolled_back:
                unsettled.append(delivery)  # The lease of another message was lost.
            else:
                self._settled(delivery)
        if unsettled:
            self.unclaim(unsettled)

    def _settled(self, delivery: Delivery) -> None:
        outcome = delivery.outcome
        assert outcome is not None
        if type(outcome) is Unclaim:
            self.counts.given_back += outcome.was_seen and delivery.has_started
            return
        self.finish(delivery)
        self.counts.add(outcome, times=delivery.size)
        self.calls += delivery.size
        self.seconds += delivery.duration * delivery.size
        if outcome.is_final:
            self.failures.forget(delivery)
        if self._events.hooks.settled:
            self._events.emit("settled", delivery, outcome)

    def _on_error(self, delivery: Delivery, error: BaseException) -> None:
        outcome = delivery.outcome
        assert outcome is not None
        if isinstance(error, asyncio.CancelledError):
            error = _cancelled()
        if isinstance(error, LeaseLost):
            if delivery.may_be_settled:
                self._settled(delivery)  # An earlier try probably took effect: its outcome was unknown.
            elif type(outcome) is Unclaim:
                self.counts.lost += outcome.was_seen
            else:
                self.lose(delivery)
        elif isinstance(error, RqfastError) and isinstance(error, self._outages):
            delivery.may_be_settled = delivery.may_be_settled or isinstance(error, OutcomeUnknown)
            self._again.append(delivery)
            self._error = error
            self._notify()
        elif type(outcome) is Unclaim:
            log.warning(
                "%s: could not return %s to its group, its lease ends in %.1f s: %s",
                self._name, delivery, delivery.message.remaining(), error,
            )  # fmt: skip
        else:
            self._on_refused(delivery, outcome, error)

    def _on_refused(self, delivery: Delivery, outcome: Outcome, error: BaseException) -> None:
        if type(outcome) is BatchAck and outcome.is_watched:
            outcome.refusal, delivery.outcome = error, None
            self._wake(delivery)
        elif not isinstance(error, REFUSALS) and outcome.is_empty:
            self.finish(delivery)
            self._on_fatal(error)
        elif type(outcome) is BatchAck and self._has_runs:
            self.unclaim(outcome.deliveries)  # Its slot was cancelled, so nobody looks for the cause.
        elif delivery.was_refused and isinstance(outcome, Retry):
            log.error(
                "%s: the database refuses every change of %s, retrying when its lease ends: %s",
                self._name, delivery, error,
            )  # fmt: skip
            self._settled(delivery)
        else:
            refused = outcome.deliveries if type(outcome) is BatchAck else [delivery]
            if delivery is refused[-1]:
                task = self._loop.create_task(self._after_refusal(delivery, outcome, error))
                self._refusals[task] = refused
                task.add_done_callback(self._on_refusal_handled)

    async def _after_refusal(self, delivery: Delivery, outcome: Outcome, error: BaseException) -> None:
        """Choose the next outcome to try. `on_error` is called once, because its outcome may be refused as well."""
        delivery.rest = ()  # They go back with a retry, or when their lease ends.
        if isinstance(outcome, Dead) and outcome.is_empty:
            log.error(
                "%s: cannot move %s to the dead letters, retrying in %g s: %s",
                self._name, delivery, self._visibility, error,
            )  # fmt: skip
            delivery.outcome = Retry(self._visibility)
        elif type(outcome) is BatchAck:
            for one, chosen in (await outcome.after_refusal(outcome.deliveries, error)).items():
                one.outcome = self.failures.finalize(one, chosen)
        else:
            outcome = await self.failures.failed(delivery, error, use_on_error=not delivery.was_refused)
            delivery.outcome = self.failures.finalize(delivery, outcome)

    def _on_refusal_handled(self, task: asyncio.Task[None]) -> None:
        refused = self._refusals.pop(task)
        if task.cancelled():
            self.unclaim(refused)
        elif (error := task.exception()) is not None:
            self.unclaim(refused)
            self._on_fatal(error)
        else:
            for delivery in refused:
                delivery.was_refused = True
                self.add(delivery)

    def lose(self, delivery: Delivery) -> None:
        """Finish a message whose lease was lost."""
        if delivery.state is State.FINISHED:
            return
        delivery.lease_lost = True
        self.finish(delivery)
        self.counts.lost += delivery.size
        log.warning(
            "%s: lost the lease of %s; if its handler ran, the result was discarded. Another worker took its group "
            "or an operator released it. If this happens often, raise visibility (%g s)",
            self._name, delivery, self._visibility, extra=delivery.log_fields,
        )  # fmt: skip
        self._events.emit("lost", delivery)

    def finish(self, delivery: Delivery) -> None:
        """Note that a message is no longer in work."""
        delivery.state, delivery.variables = State.FINISHED, None
        self.active.discard(delivery)
        if self._waiters:
            self._wake(delivery)

    def _wake(self, delivery: Delivery) -> None:
        if waiter := self._waiters.pop(delivery, None):
            waiter.set()


def _cancelled() -> OutcomeUnknown:
    return OutcomeUnknown("other code has cancelled the request")
