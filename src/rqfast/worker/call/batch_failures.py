"""Chooses the outcomes after a failed call of a batch. Only a message that has failed alone is ended or moved."""

from __future__ import annotations

import logging

from ...texts.text import handler_exc_info
from ..delivery import Delivery
from ..outcomes import Outcome, Retry
from ..settle.failures import FailurePolicy, retry_for
from ..subscription import Subscription

log: logging.Logger = logging.getLogger("rqfast.worker")

# Without `run=`, a counted retry in this many first attempts applies to the whole batch.
WHOLE_ATTEMPTS = 2


class BatchFailures:
    """The failures of one batch."""

    def __init__(self, subscription: Subscription, policy: FailurePolicy) -> None:
        self._subscription = subscription
        self._policy = policy
        # The back-off of each attempt. With a random one for each message, they would not come again together.
        self._delays: dict[int, float] = {}
        self._was_split = False

    async def outcomes(self, part: list[Delivery], error: BaseException) -> dict[Delivery, Outcome] | None:
        """Return the outcome for each message of a failed call, or None if it must be split."""
        policy, first = self._policy, part[0]
        if len(part) == 1:
            return {first: await policy.failed(first, error, delays=self._delays)}
        outcomes = None
        if not self._was_split:
            outcomes = await self._for_whole_batch(part, error)
            action = "calling it with smaller ones to find the cause"
            first.handler_variables().run(
                log.error, "%s: handler failed for a batch of %d messages, %s", self._subscription.name, len(part),
                policy.describe(first, outcomes[first]) if outcomes else action,
                exc_info=handler_exc_info(error), extra=first.log_fields,
            )  # fmt: skip
        if outcomes is None:
            self._was_split = True
            policy.counts.failed += 1
        return outcomes

    async def after_refusal(self, batch: list[Delivery], error: BaseException) -> dict[Delivery, Outcome]:
        """Like `outcomes`, for a batch that has left its slot. To be split, it must come again."""
        return await self.outcomes(batch, error) or dict.fromkeys(batch, retry_for(error, 0.0, False))

    async def retries(self, heads: list[Delivery], error: BaseException) -> dict[Delivery, Outcome]:
        """Return retries for messages that get no further call now, because the target seems down.

        Those in the same attempt share one, so they come again together.
        """
        shared: dict[int, Outcome] = {}
        outcomes = {}
        for one in heads:
            if (attempt := self._policy.attempt(one)) not in shared:
                shared[attempt] = await self._retry_in_place(one, error)
            outcomes[one] = shared[attempt]
        log.warning(
            "%s: too many calls in a row have failed; returning the other %d groups of the batch, %s",
            self._subscription.name, len({one.group_id for one in heads}), outcomes[heads[0]].action,
        )  # fmt: skip
        return self._accept(outcomes, error)

    async def _for_whole_batch(self, batch: list[Delivery], error: BaseException) -> dict[Delivery, Outcome] | None:
        """Return the outcomes in the two cases in which a batch is not split."""
        if self._subscription.max_attempts == 1:
            return self._accept({one: await self._choose(one, error) for one in batch}, error)
        if self._subscription.run or max(map(self._policy.attempt, batch)) > WHOLE_ATTEMPTS:
            return None
        outcomes = {}
        for one in batch:
            outcome = outcomes[one] = await self._choose(one, error)
            if not (isinstance(outcome, Retry) and outcome.count) or self._policy.gives_up(one, outcome):
                return None
        return self._accept(outcomes, error)

    async def _retry_in_place(self, delivery: Delivery, error: BaseException) -> Retry:
        outcome = await self._choose(delivery, error)
        if not outcome.is_final:
            return retry_for(error, outcome.delay, outcome.count and not self._policy.gives_up(delivery, outcome))
        return retry_for(error, self._policy.retry(delivery, error, self._delays).delay, False)

    async def _choose(self, delivery: Delivery, error: BaseException) -> Outcome:
        return await self._policy.ask_on_error(delivery, error) or self._policy.retry(delivery, error, self._delays)

    def _accept(self, outcomes: dict[Delivery, Outcome], error: BaseException) -> dict[Delivery, Outcome]:
        self._policy.counts.failed += len(outcomes)
        for one in outcomes:
            one.fail(error)
        return outcomes
