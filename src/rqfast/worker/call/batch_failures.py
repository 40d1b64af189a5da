"""Decides whether a call that has failed with several messages is retried as a whole, or split to find the cause."""

from __future__ import annotations

import logging
from collections import Counter

from ...text import handler_exc_info
from ..delivery import Delivery
from ..outcomes import Outcome, RetryAfter
from ..settle.failures import FailurePolicy, retry_for
from ..subscription import Subscription
from .batch_parts import heads_of, run_of

log: logging.Logger = logging.getLogger("rqfast.worker")

# Without `run=`, a batch is split from this attempt on.
SPLIT_FROM = 3
# The same if `on_error` keeps choosing counted retries. Otherwise, one message could block its batch forever.
SPLIT_CHOSEN_FROM = 10


class BatchFailures:
    """The failures of one batch."""

    def __init__(self, subscription: Subscription, policy: FailurePolicy) -> None:
        self._subscription = subscription
        self._policy = policy
        # The back-off of each attempt. With a random one for each message, they would not come again together.
        self._delays: dict[int, float] = {}
        self._was_split = False

    async def outcomes(self, part: list[Delivery], error: BaseException) -> dict[Delivery, Outcome] | None:
        """Return the outcome for the first message of each run of a failed call, or None if it must be split."""
        policy = self._policy
        if len(part) == 1 or self._subscription.max_attempts == 1:
            return {one: await policy.failed(one, error, delays=self._delays) for one in part}
        outcomes = {}
        for one in heads_of(part):
            chosen = await policy.ask_on_error(one, error)
            outcome = outcomes[one] = chosen or policy.retry(one, error, self._delays)
            first = SPLIT_CHOSEN_FROM if chosen else 1 if self._subscription.run else SPLIT_FROM
            if policy.is_final(one, outcome) or (outcome.count and policy.attempt(one) >= first):
                policy.counts.failed += 1
                if not self._was_split:
                    self._was_split = True
                    self._log(part, error, "calling it with smaller ones to find the cause")
                return None
        return self._accept(part, outcomes, error)

    async def retries(self, part: list[Delivery], error: BaseException) -> dict[Delivery, Outcome]:
        """Return retries for messages that have failed together, and that get no further call now."""
        policy, outcomes = self._policy, {}
        for one in heads_of(part):
            outcome = await policy.ask_on_error(one, error) or policy.retry(one, error, self._delays)
            outcomes[one] = policy.spare(one, outcome, error)
        return self._accept(part, outcomes, error) if part else {}

    def _accept(
        self, part: list[Delivery], outcomes: dict[Delivery, Outcome], error: BaseException
    ) -> dict[Delivery, Outcome]:
        sizes = Counter(map(run_of, part))
        self._policy.counts.failed += len(outcomes)
        for one, outcome in outcomes.items():
            one.fail(error)
            if isinstance(outcome, RetryAfter) and sizes[run_of(one)] > 1:
                # The rest of its run would come again at once.
                outcomes[one] = retry_for(error, outcome.delay, outcome.count)
        self._log(part, error, outcomes[part[0]].action)
        return outcomes

    def _log(self, part: list[Delivery], error: BaseException, action: str) -> None:
        part[0].handler_variables().run(
            log.error, "%s: handler failed for a batch of %d messages, %s", self._subscription.name, len(part), action,
            exc_info=handler_exc_info(error), extra=part[0].log_fields,
        )  # fmt: skip
