"""Calls the handler with a batch of runs, and keeps the order of each group whatever happens to a message."""

from __future__ import annotations

import logging
import math
from collections import deque
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from .._core import has_expired
from ..text import handler_exc_info
from .delivery import Delivery, State, messages_of
from .failures import is_failure
from .handler import HandlerRunner, for_each
from .outcomes import BatchAck, Outcome, is_plain_ack

if TYPE_CHECKING:
    from .consumer import Consumer

log: logging.Logger = logging.getLogger("rqfast.worker")


class RunBatch:
    """One batch of a subscription with `batch=` and `run=`.

    If a call fails, its halves get a call each, in order. So only a message that fails alone uses an attempt.
    The head of a run stands for all its messages, unless each needs a context, an event or an outcome of its own.
    """

    def __init__(self, consumer: Consumer, runner: HandlerRunner, heads: list[Delivery]) -> None:
        self._consumer = consumer
        self._settler = consumer.settler
        self._runner = runner
        self._all = heads
        # The messages of the calls that are left. The last list is next.
        self._parts: list[list[Delivery]] = []
        self._has_failed = False

    async def run(self, waited: float) -> None:
        """Handle the batch. `waited` is how long the slot was free, in seconds."""
        consumer = self._consumer
        self._settler.counts.claimed += sum([one.size for one in self._all])
        if consumer.subscription.signature.takes_context or consumer.events.has_hooks:
            self._expand(self._all)
        self._parts.append(self._all)
        with consumer.events.claimed(self._all, waited):
            try:
                while self._parts:
                    if part := [one for one in self._parts.pop() if one.state is not State.FINISHED]:
                        await self._handle(part)
                    if self._parts:
                        self._end_runs()
                        if consumer.held.is_closed or not consumer.is_serving:
                            self._settler.unclaim(one for part in self._parts for one in part)
            finally:
                self._end_runs()

    async def _handle(self, part: list[Delivery]) -> None:
        for delivery in part:
            delivery.progress.steps = {}
        if len(part) == part[0].size == 1:
            if part[0].has_started or self._consumer.held.may_start(part[0]):
                await self._save(await self._runner.run(part))
            return
        payloads = self._payloads(part)
        if payloads is None:
            self._split(part)
            return
        result = await self._runner.call(part, payloads)
        if type(result) is BatchAck:
            result = await self._commit(result)
        if isinstance(result, Outcome) and is_plain_ack(result):
            await self._save([(one, result) for one in part if await self._runner.to_outcome(one, result)])
        elif isinstance(result, Outcome | list):
            part = self._expand(part)
            await self._save_in_order(part, for_each(result, len(part)))
        elif result is not None:
            self._log_failure(result, len(payloads))
            self._split(part)

    def _payloads(self, part: list[Delivery]) -> list[Any] | None:
        """Return the payloads for a call, or None if one of the messages must not go to the handler."""
        messages: list[Any] = messages_of(part)
        limit = self._consumer.subscription.max_attempts or math.inf
        if any(one.message.attempts > limit for one in part):
            return None
        if not part[0].has_started and any(map(has_expired, messages)):
            return None
        try:
            return list(map(self._runner.decode, messages))
        except BaseException as error:
            if not is_failure(error):
                raise
            return None

    def _expand(self, part: list[Delivery]) -> list[Delivery]:
        """Give each message a delivery of its own. Only a whole batch can have messages without one."""
        if not any(one.rest for one in part):
            return part
        self._all = []
        for delivery in part:
            rest, delivery.rest = delivery.rest, ()
            self._all.append(delivery)
            for message in rest:
                self._all.append(self._consumer.track_behind(self._all[-1], message))
                self._all[-1].share_call(delivery)
        return self._all

    def _split(self, part: list[Delivery]) -> None:
        part = self._expand(part)
        self._parts += part[len(part) // 2 :], part[: len(part) // 2]

    def _log_failure(self, error: BaseException, count: int) -> None:
        self._settler.counts.failed += 1
        if not self._has_failed:
            self._has_failed = True
            log.error(
                "%s: handler failed for a batch of %d messages, calling it with smaller ones to find the cause",
                self._consumer.name, count, exc_info=handler_exc_info(error),
            )  # fmt: skip

    def _end_runs(self) -> None:
        """Finish the messages behind one that went back or was lost. The database has done the same with them."""
        ended: set[str] = set()
        for one in self._all:
            if one.group_id in ended:
                self._settler.finish(one)
            elif one.lease_lost and one.outcome is None:
                self._settler.lose(one)
                ended.add(one.group_id)
            elif one.lease_lost or (one.outcome is not None and not one.outcome.is_final):
                ended.add(one.group_id)

    # -- saving -------------------------------------------------------------------------------------------

    def _add(self, outcomes: list[tuple[Delivery, Outcome]]) -> None:
        for delivery, outcome in outcomes:
            self._settler.handled(delivery, outcome)
            self._settler.add(delivery)

    async def _save(self, outcomes: list[tuple[Delivery, Outcome]], *, waits: bool = False) -> None:
        """Save outcomes. Those of the last call need no waiting, so they share a request with the next claim."""
        self._add(outcomes)
        for delivery, _ in outcomes if waits or self._parts else ():
            await self._settler.wait(delivery)

    async def _commit(self, ack: BatchAck) -> BaseException | None:
        """Save one Ack for all messages of a call. Return the error if the database refuses it."""
        ack.is_watched = True
        try:
            self._add([(one, ack) for one in ack.deliveries])
            if ack.refusal is None:
                await self._settler.wait(ack.deliveries[-1])
        finally:
            ack.is_watched = False
        return ack.refusal

    async def _save_in_order(self, part: list[Delivery], results: Sequence[Any]) -> None:
        """Save an outcome for each message. Anything but a plain ack has its own commit, after earlier ones."""
        runs: dict[str, deque[tuple[Delivery, Outcome]]] = {}
        for delivery, result in zip(part, results, strict=True):
            runs.setdefault(delivery.group_id, deque()).append((delivery, result))
        left = list(runs.values())
        while left:
            outcomes = []
            for run in left:
                step = [run.popleft()]
                while run and is_plain_ack(step[0][1]) and is_plain_ack(run[0][1]):
                    step.append(run.popleft())
                outcomes += [(one, own) for one, result in step if (own := await self._runner.to_outcome(one, result))]
            await self._save(outcomes, waits=any(left))
            self._end_runs()
            left = [run for run in left if run and run[0][0].state is not State.FINISHED]
