"""Saves outcomes in the database, and unclaims messages."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Coroutine, Iterable
from typing import Any

from ..errors import LeaseLost, OutcomeUnknown, RqfastError, Unavailable
from .delivery import MAX_BACKOFF, MIN_BACKOFF, Delivery, State
from .failures import FailurePolicy
from .hook_events import EventEmitter
from .outcomes import Counts, Dead, Outcome, Retry
from .sources import REFUSALS, MessageSource
from .subscription import Subscription

log: logging.Logger = logging.getLogger("rqfast.worker")


class Settler:
    """Ends the messages of one subscription: saves their outcomes, or unclaims them.

    All methods must be called on the worker's loop.

    Attributes:
        active: the messages in work. The settler removes those that are finished.
        counts: what was done with the messages.
        failures: decides the outcome of failed messages.
        tasks: what is done in the background, such as to unclaim messages.
    """

    def __init__(
        self, subscription: Subscription, source: MessageSource, visibility: float, events: EventEmitter
    ) -> None:
        self._name = subscription.name
        self._source = source
        self._visibility = visibility
        self._events = events
        self.active: set[Delivery] = set()
        self.counts: Counts = Counts()
        self.failures: FailurePolicy = FailurePolicy(subscription, visibility, self.counts)
        self.tasks: set[asyncio.Task[None]] = set()

    def start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Run a coroutine in the background. A worker that stops waits for it."""
        task = asyncio.create_task(work)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)
        return task

    def settle(self, delivery: Delivery, outcome: Outcome) -> Awaitable[bool]:
        """Start to save an outcome. Await the result to finish it, and to know whether the message is done for good.

        A claim that is started before that joins the request.
        """
        self.handled(delivery, outcome)
        return self._finish_settling(delivery, outcome, self._submit(delivery, outcome))

    def handled(self, delivery: Delivery, outcome: Outcome) -> None:
        """Note that the handler of a message has ended."""
        delivery.state = State.SETTLING
        self._events.emit("handled", delivery, outcome)

    def _submit(self, delivery: Delivery, outcome: Outcome) -> Awaitable[object] | Exception:
        try:
            if isinstance(outcome, Dead):
                # A handler can also raise Dead itself when it has caught an exception.
                caught = outcome.__cause__ if outcome.__suppress_context__ else outcome.__context__
                cause = caught if delivery.error is None else delivery.error
                if cause is not None:
                    return self._source.dead_letter(
                        delivery.message, outcome.reason, outcome.error, outcome.with_statements, cause
                    )
            return outcome.settle(self._source, delivery.message)
        except Exception as error:
            # The handler's outcome has an invalid message or statement.
            return error

    async def _finish_settling(
        self, delivery: Delivery, outcome: Outcome, pending: Awaitable[object] | Exception
    ) -> bool:
        may_be_settled = was_refused = False
        backoff = MIN_BACKOFF
        while True:
            try:
                if isinstance(pending, Exception):
                    raise pending
                await pending
                break
            except LeaseLost:
                if may_be_settled:
                    break  # An earlier try probably took effect: its outcome was unknown.
                self.lose(delivery)
                return False
            except (Unavailable, OutcomeUnknown) as error:
                may_be_settled = may_be_settled or isinstance(error, OutcomeUnknown)
                log.warning("%s: could not save the outcome of %s, retrying: %s", self._name, delivery, error)
                await asyncio.sleep(backoff)
                backoff = min(backoff * 2, MAX_BACKOFF)
            except Exception as error:
                if not isinstance(error, REFUSALS) and outcome.is_empty:
                    raise
                if was_refused and isinstance(outcome, Retry):
                    log.error(
                        "%s: the database refuses every change of %s, retrying when its lease ends: %s",
                        self._name, delivery, error,
                    )  # fmt: skip
                    break
                outcome = await self._after_refusal(delivery, outcome, error, use_on_error=not was_refused)
                was_refused = True
            pending = self._submit(delivery, outcome)
        self._settled(delivery, outcome)
        return outcome.is_final

    def _settled(self, delivery: Delivery, outcome: Outcome) -> None:
        self._finish(delivery)
        self.counts.add(outcome)
        if outcome.is_final:
            self.failures.forget(delivery)
        self._events.emit("settled", delivery, outcome)

    def ack_run(self, acks: list[tuple[Delivery, Outcome]]) -> Coroutine[Any, Any, None]:
        """Start to acknowledge consecutive messages of a run together. Await the result to finish it.

        A claim that is started before that joins the request.
        """
        return self._finish_acks(acks, self._source.ack_many([delivery.message for delivery, _ in acks]))

    async def _finish_acks(self, acks: list[tuple[Delivery, Outcome]], pending: Awaitable[list[Any]]) -> None:
        may_be_settled = False
        backoff = MIN_BACKOFF
        while True:
            try:
                lost = {id(message) for message in await pending}
                break
            except (Unavailable, OutcomeUnknown) as error:
                may_be_settled = may_be_settled or isinstance(error, OutcomeUnknown)
                log.warning(
                    "%s: could not save the outcomes of %d messages of %r, retrying: %s",
                    self._name, len(acks), acks[0][0].message.group_id, error,
                )  # fmt: skip
                await asyncio.sleep(backoff)
                backoff = min(backoff * 2, MAX_BACKOFF)
            pending = self._source.ack_many([delivery.message for delivery, _ in acks])
        for delivery, outcome in acks:
            if id(delivery.message) in lost and not may_be_settled:
                self.lose(delivery)
            else:
                self._settled(delivery, outcome)

    async def _after_refusal(
        self, delivery: Delivery, outcome: Outcome, error: Exception, *, use_on_error: bool
    ) -> Outcome:
        """Return the next outcome to try after the database refused one.

        Args:
            use_on_error: whether to call `on_error`. It is called once, because its outcome may be refused as well.
        """
        if isinstance(outcome, Dead) and outcome.is_empty:
            log.error(
                "%s: cannot move %s to the dead letters, retrying in %g s: %s",
                self._name, delivery, self._visibility, error,
            )  # fmt: skip
            return Retry(self._visibility)
        return self.failures.finalize(delivery, await self.failures.failed(delivery, error, use_on_error=use_on_error))

    def lose(self, delivery: Delivery) -> None:
        """Finish a message whose lease was lost."""
        if delivery.state is State.FINISHED:
            return
        delivery.lease_lost = True
        self._finish(delivery)
        self.counts.lost += 1
        log.warning(
            "%s: lost the lease of %s; the handler's result was discarded. Another worker took the message or an "
            "operator released it. If this happens often, raise visibility (%g s)",
            self._name, delivery, self._visibility, extra=delivery.log_fields,
        )  # fmt: skip
        self._events.emit("lost", delivery)

    def _finish(self, delivery: Delivery) -> None:
        delivery.state = State.FINISHED
        self.active.discard(delivery)

    async def unclaim(self, deliveries: Iterable[Delivery]) -> None:
        """Unclaim messages and wait until that is done. They stay in their groups, and the attempt does not count."""
        tasks = self.start_unclaim(deliveries)
        if tasks:
            # Unlike gather(), this does not cancel the tasks when the handler is cancelled.
            await asyncio.wait(tasks)

    def start_unclaim(self, deliveries: Iterable[Delivery]) -> list[asyncio.Task[None]]:
        """Start to unclaim messages. Return the tasks that do it. A message of a run takes those after it with it."""
        tasks = []
        for delivery in deliveries:
            if delivery.state is not State.FINISHED:
                was_active, is_unused = delivery in self.active, delivery.state is State.CLAIMED
                self._finish(delivery)
                tasks.append(self.start(self._unclaim(delivery, was_active, is_unused)))
        return tasks

    async def _unclaim(self, delivery: Delivery, was_active: bool, is_unused: bool) -> None:
        try:
            await (self._source.unclaim_unused if is_unused else self._source.unclaim)(delivery.message)
            self.counts.given_back += was_active
        except LeaseLost:
            self.counts.lost += was_active
        except (RqfastError, asyncio.CancelledError) as error:
            log.warning(
                "%s: could not return %s to its group, its lease ends in %.1f s: %s",
                self._name, delivery, delivery.message.remaining(), str(error) or "the database did not answer",
            )  # fmt: skip
