"""Calls a handler that takes a list, and keeps the order of each group whatever happens to a message."""

from __future__ import annotations

from collections import deque
from collections.abc import Hashable, Sequence
from typing import Any

from ..._core import has_expired
from ..delivery import Delivery, State, messages_of
from ..outcomes import Ack, BatchAck, Outcome, RetryAfter, is_plain_ack
from ..settle.failures import is_failure
from ..work import Work
from .batch_failures import BatchFailures
from .batch_parts import BatchParts, FailedGroups, heads_of, run_of
from .handler import CallResult, HandlerRunner


class ListCalls:
    """The calls of a subscription with `batch=`. A message without followers is a run of one."""

    def __init__(self, work: Work, runner: HandlerRunner) -> None:
        self._work = work
        self._runner = runner
        self._failed = FailedGroups()

    async def run(self, deliveries: list[Delivery], waited: float) -> None:
        """Handle a batch. `waited` is how long the slot was free, in seconds."""
        await BatchCalls(self._work, self._runner, deliveries, self._failed).run(waited)


class BatchCalls:
    """The calls for one batch. If one fails, `BatchFailures` says whether it is split.

    The head of a run stands for all its messages, unless each needs a context, an event or an outcome of its own.
    """

    def __init__(self, work: Work, runner: HandlerRunner, heads: list[Delivery], failed: FailedGroups) -> None:
        self._work = work
        self._settler = work.settler
        self._runner = runner
        self._has_runs = work.subscription.run is not None
        self._all = heads
        if work.subscription.signature.takes_context or work.events.has_hooks or any(one.pasts for one in heads):
            self._expand(heads)
        self._parts = BatchParts(self._all, failed)
        self._failures = BatchFailures(work.subscription, work.settler.failures)
        # Retries of calls that have failed in a row. They are saved together, so that they come again as one batch.
        self._retries: dict[Delivery, Outcome] = {}

    async def run(self, waited: float) -> None:
        work = self._work
        await work.crashes.save_starts(self._all)
        with work.handling(self._all, waited):
            try:
                while self._parts:
                    if part := self._parts.take():
                        await self._handle(part)
                    if self._parts:
                        self._end_runs()
                        if not work.may_start():
                            self._settler.unclaim(self._parts.take_all())
            finally:
                self._parts.on_end()
                self._add_retries()
                self._end_runs()

    async def _handle(self, part: list[Delivery]) -> None:
        payloads = await self._payload(part[0]) if _is_one(part) else self._payloads(part)
        if payloads is None:
            if not _is_one(part):
                self._sort_out(self._expand(part))
            return
        result = await self._runner.call(part, payloads)
        if isinstance(result, Outcome) and not result.is_empty:
            result = await self._commit(part, result)
        if result is not None and not isinstance(result, Outcome | list):
            await self._on_failure(self._expand(part), result)
            return
        self._parts.on_success(part)
        self._add_retries()
        if isinstance(result, Outcome) and is_plain_ack(result):
            await self._save([(one, result) for one in part if self._runner.is_valid(one)])
        elif result is not None:
            part = self._expand(part)
            await self._save_in_order(part, result if isinstance(result, list) else [result] * len(part))

    # -- before a call ------------------------------------------------------------------------------------

    async def _payload(self, delivery: Delivery) -> list[Any] | None:
        """Return the list for a call with one message, or end that message."""
        if not self._work.may_call(delivery):
            return None
        outcome, payload = self._runner.prepare(delivery)
        if outcome is not None:
            await self._save([(delivery, outcome)], waits=self._has_runs and bool(self._parts))
        return [payload] if outcome is None else None

    def _payloads(self, part: list[Delivery]) -> list[Any] | None:
        """Return the list for a call, or None if one of the messages must not go to the handler."""
        messages: list[Any] = messages_of(part)
        # The others were checked just now, when the slot took them.
        waited = [one for one in part if one.past is not None or one.state is not State.CLAIMED]
        if any(one.is_exhausted or not self._work.is_callable(one) for one in waited):
            return None
        if self._has_runs and not part[0].has_started and any(map(has_expired, messages)):
            return None
        try:
            return list(map(self._runner.decode, messages))
        except BaseException as error:
            if not is_failure(error):
                raise
            return None

    def _sort_out(self, part: list[Delivery]) -> None:
        """Give a turn of its own to the first message of each run that must not go to the handler."""
        refused: dict[Hashable, Delivery] = {}
        before, behind = [], []
        for one in part:
            if run_of(one) in refused:
                behind.append(one)
            elif self._payloads([one]) is None:
                refused[run_of(one)] = one
            else:
                before.append(one)
        if refused:
            self._parts.put(before, *([one] for one in refused.values()), behind)
        else:
            self._parts.split(part)  # They do not fit into the memory together.

    def _expand(self, part: list[Delivery]) -> list[Delivery]:
        """Give each message a delivery of its own. Only a whole batch can have messages without one."""
        if not any(one.rest for one in part):
            return part
        self._all = []
        for delivery in part:
            rest, delivery.rest = delivery.rest, ()
            self._all.append(delivery)
            for message in rest:
                self._all.append(self._work.track_behind(self._all[-1], message))
                self._all[-1].share_call(delivery)
        return self._all

    # -- after a failed call ------------------------------------------------------------------------------

    async def _on_failure(self, part: list[Delivery], error: BaseException) -> None:
        valid = {run_of(one) for one in heads_of(part) if self._runner.is_valid(one)}
        if not valid:
            return
        outcomes = await self._failures.outcomes(part, error)
        self._parts.on_failure(part, outcomes is not None and isinstance(outcomes[part[0]], RetryAfter))
        if outcomes is None:
            for one in part:
                one.restart()
            self._parts.split(part)
        else:
            await self._fail({one: outcome for one, outcome in outcomes.items() if run_of(one) in valid})
        if self._parts.is_target_down:
            self._end_runs()
            heads = heads_of(self._parts.take_all())
            self._settler.unclaim([one for one in heads if not one.has_started])
            if called := [one for one in heads if one.has_started]:
                await self._fail(await self._failures.retries(called, error))

    async def _fail(self, chosen: dict[Delivery, Outcome]) -> None:
        outcomes = [(one, own) for one, result in chosen.items() if (own := await self._runner.to_outcome(one, result))]
        self._retries |= {one: outcome for one, outcome in outcomes if not outcome.is_final}
        await self._save([(one, outcome) for one, outcome in outcomes if outcome.is_final])

    def _add_retries(self) -> None:
        retries, self._retries = self._retries, {}
        self._add([(one, outcome) for one, outcome in retries.items() if one.state is not State.FINISHED])

    def _end_runs(self) -> None:
        """Finish the messages behind one that goes back or was lost. The database does the same with them."""
        ended: set[Hashable] = set()
        for one in self._all:
            if ended and run_of(one) in ended:
                self._settler.finish(one)
            elif one.lease_lost and one.outcome is None:
                self._settler.lose(one)
                ended.add(run_of(one))
            elif one.lease_lost or one in self._retries or (one.outcome is not None and not one.outcome.is_final):
                ended.add(run_of(one))

    # -- saving -------------------------------------------------------------------------------------------

    def _add(self, outcomes: list[tuple[Delivery, Outcome]]) -> None:
        for delivery, outcome in outcomes:
            self._settler.handled(delivery, outcome)
            self._settler.add(delivery)

    async def _save(self, outcomes: list[tuple[Delivery, Outcome]], *, waits: bool | None = None) -> None:
        """Save outcomes. Those of the last call need no waiting, so they share a request with the next claim."""
        self._add(outcomes)
        for delivery, _ in outcomes if (self._parts if waits is None else waits) else ():
            await self._settler.wait(delivery)

    async def _commit(self, part: list[Delivery], result: Outcome) -> CallResult:
        """Save one Ack and its effects for all messages of a call. Return the error if that fails."""
        if not isinstance(result, Ack) or self._work.subscription.inbox is not None:
            # It would be committed once for each message.
            return TypeError(
                "only an Ack of the queue's messages can commit publish= or with_statements= once for a whole batch; "
                "return a list with one outcome for each message"
            )
        if any(one.lease_lost or one.state is State.FINISHED for one in part):
            self._settler.unclaim([one for one in part if self._runner.is_valid(one)])
            return None
        if _is_one(self._all):
            return result
        ack = BatchAck(result, part, self._failures.after_refusal)
        # Waiting costs the slot a round trip. Without runs, a first failure is usually not split.
        ack.is_watched = (
            self._has_runs or len(part) < len(self._all) or any(map(self._settler.failures.was_retried, part))
        )
        try:
            self._add([(one, ack) for one in part])
            if ack.is_watched and ack.refusal is None:
                await self._settler.wait(part[-1])
        finally:
            ack.is_watched = False
        return ack.refusal

    async def _save_in_order(self, part: list[Delivery], results: Sequence[Any]) -> None:
        """Save an outcome for each message. Anything but a plain ack has its own commit, after earlier ones."""
        runs: dict[Hashable, deque[tuple[Delivery, Outcome]]] = {}
        for delivery, result in zip(part, results, strict=True):
            runs.setdefault(run_of(delivery), deque()).append((delivery, result))
        left = list(runs.values())
        while left:
            outcomes = []
            for run in left:
                step = [run.popleft()]
                while run and is_plain_ack(step[0][1]) and is_plain_ack(run[0][1]):
                    step.append(run.popleft())
                outcomes += [(one, own) for one, result in step if (own := await self._runner.to_outcome(one, result))]
            await self._save(outcomes, waits=any(left) or bool(self._parts))
            self._end_runs()
            left = [run for run in left if run and run[0][0].state is not State.FINISHED]


def _is_one(part: list[Delivery]) -> bool:
    return len(part) == part[0].size == 1
