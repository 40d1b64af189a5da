"""Decides the outcome of messages that fail."""

from __future__ import annotations

import asyncio
import logging
import re
from collections import OrderedDict
from collections.abc import Sequence
from typing import Any, NamedTuple

from ...encoding.json_forms import ORJSON_NO_MEMORY
from ...errors import ZstdMissing
from ...messages import NOT_TRIED_AGAIN
from ...texts.text import describe_exception, describe_for_log, handler_exc_info
from ..backoff import DEFAULT_BACKOFF
from ..context import Context
from ..delivery import Delivery
from ..outcomes import OUTCOMES, Ack, Counts, Dead, Outcome, Retry
from ..steps.steps import HandlerCall
from ..subscription import Subscription

log: logging.Logger = logging.getLogger("rqfast.worker")

# For how many messages a subscription remembers their failures.
MAX_REMEMBERED = 100_000

# orjson and zstd report a lack of memory as invalid input, with these words.
NO_MEMORY = re.compile("|".join([*ORJSON_NO_MEMORY, "the compressed .*not enough memory"]))


class Retried(NamedTuple):
    """The last attempt of a message that ended in this process, and the failures in a row until then."""

    attempt: int = 0
    failures: int = 0
    has_crashed: bool = False


def is_failure(error: BaseException) -> bool:
    """Return whether the user's function has failed. Otherwise the exception must end the task that caught it.

    Even a BaseException such as `gevent.Timeout` is a failure. But KeyboardInterrupt ends the worker. Python also
    raises GeneratorExit at the `await` of a coroutine that is closed, and then no called function is in its traceback.
    """
    if isinstance(error, GeneratorExit):
        return error.__traceback__ is not None and error.__traceback__.tb_next is not None
    return not isinstance(error, KeyboardInterrupt)


def is_task_cancelled() -> bool:
    """Return whether the current task itself was cancelled, and not something that it awaits."""
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0


class FailurePolicy:
    """Decides what happens to messages that fail, by `on_error`, `backoff` and `max_attempts` of their subscription."""

    def __init__(self, subscription: Subscription, visibility: float, counts: Counts) -> None:
        self._subscription = subscription
        self._name = subscription.name
        self._visibility = visibility
        self.counts = counts
        self._retried: OrderedDict[Any, Retried] = OrderedDict()

    def _failures_in_a_row(self, delivery: Delivery) -> int:
        """Count as if this attempt fails. So do attempts in other processes, whose outcome is unknown."""
        attempt, failures, _ = self._retried.get(delivery.message.seq, Retried())
        if delivery.counted_attempt < attempt:
            attempt = failures = 0  # It was replaced or redriven.
        return failures + max(1, delivery.counted_attempt - attempt)

    def attempt(self, delivery: Delivery) -> int:
        """Return which counted attempt this is, also for a table that does not store that."""
        inbox = self._subscription.inbox
        return delivery.counted_attempt if inbox is None or inbox.has("attempt") else self._failures_in_a_row(delivery)

    def has_only_failed(self, message: Any) -> bool:
        """Return whether the previous attempt of a message has ended in this process, and none was interrupted."""
        attempt, _, has_crashed = self._retried.get(message.seq, Retried())
        return 0 < attempt == message.attempts - 1 and not has_crashed

    def was_retried(self, delivery: Delivery) -> bool:
        """Return whether a message has had an earlier attempt, or an uncounted retry in this process."""
        return delivery.message.attempts > 1 or delivery.message.seq in self._retried

    def _remember(self, delivery: Delivery, outcome: Outcome) -> None:
        failures = 0 if delivery.error is None else self._failures_in_a_row(delivery)
        attempt = delivery.counted_attempt - (not outcome.count)
        self._retried[delivery.message.seq] = Retried(attempt, failures, delivery.crashes > 0)
        if len(self._retried) > MAX_REMEMBERED:
            self._retried.popitem(last=False)

    def forget(self, delivery: Delivery) -> None:
        """Forget a message that is done. A table may use its id again."""
        if self._retried:
            self._retried.pop(delivery.message.seq, None)

    async def failed(
        self,
        delivery: Delivery,
        error: BaseException,
        *,
        use_on_error: bool = True,
        delays: dict[int, float] | None = None,
    ) -> Outcome:
        """Return the outcome of a message whose handler raised an exception. See `retry` for `delays`."""
        self.counts.failed += 1
        delivery.fail(error)
        has_on_error = use_on_error and self._subscription.on_error is not None
        variables = delivery.handler_variables()

        def report(action: str) -> None:
            variables.run(
                log.error, "%s: handler failed for %s, %s", self._name, delivery, action,
                exc_info=handler_exc_info(error), extra=delivery.log_fields,
            )  # fmt: skip

        chosen = None
        if has_on_error:
            report("calling on_error")
            chosen = await self.ask_on_error(delivery, error)
        outcome = chosen or self.retry(delivery, error, delays)
        if has_on_error:
            variables.run(
                log.warning, "%s: on_error was called for %s, %s", self._name, delivery,
                self.describe(delivery, outcome), extra=delivery.log_fields,
            )  # fmt: skip
        else:
            report(self.describe(delivery, outcome))
        return outcome

    def retry(self, delivery: Delivery, error: BaseException, delays: dict[int, float] | None = None) -> Retry:
        """Return the usual outcome of a failure. Messages with the same `delays` and attempt get the same delay."""
        attempt = self.attempt(delivery)
        try:
            delay = self._subscription.retry_delay(attempt)
        except BaseException as failure:
            if not is_failure(failure):
                raise
            delay = DEFAULT_BACKOFF.delay(attempt)
            log.exception("%s: backoff= failed, %s", self._name, Retry(delay).action)
        if delays is not None:
            delay = delays.setdefault(attempt, delay)
        return retry_for(error, delay, not delivery.is_outage(error))

    async def ask_on_error(self, delivery: Delivery, error: BaseException) -> Outcome | None:
        """Return the outcome that `on_error` chooses. None means the usual one."""
        if self._subscription.on_error is None:
            return None
        try:
            # Like a handler, it must not be able to cancel the worker's task.
            return await delivery.handler_variables().run(asyncio.create_task, self._run_on_error(delivery, error))
        except asyncio.CancelledError:
            if is_task_cancelled():
                raise
        return None

    async def _run_on_error(self, delivery: Delivery, error: BaseException) -> Outcome | None:
        on_error = self._subscription.on_error
        assert on_error is not None
        try:
            call = HandlerCall(asyncio.get_running_loop(), (delivery,))
            call.enter()
            result = on_error(error, Context(delivery, call))
            if asyncio.iscoroutine(result):
                try:
                    async with asyncio.timeout(self._subscription.timeout):
                        result = await result
                finally:
                    await call.steps.finish()
            if result is None:
                return None
            outcome = _as_outcome(result)
        except BaseException as failure:
            if not is_failure(failure) or (isinstance(failure, asyncio.CancelledError) and is_task_cancelled()):
                raise
            log.exception("%s: on_error failed, using the default outcome", self._name)
            return None
        if isinstance(outcome, Dead):
            return _dead(outcome.reason, describe_exception(error), outcome.with_statements)
        if isinstance(outcome, Retry):
            return retry_for(error, outcome.delay, outcome.count)
        return outcome

    def undecodable(self, delivery: Delivery, error: BaseException) -> Outcome:
        """Return the outcome of a message whose payload cannot be decoded."""
        outcome, what = self._subscription.on_undecodable, "cannot decode"
        if isinstance(error, ZstdMissing):
            # Nothing is wrong with the message, so it waits for a worker that can read it.
            outcome = Retry(self._visibility, count=False)
        elif _lacks_memory(error):
            delay = self._visibility if self._subscription.backoff is None else self.retry(delivery, error).delay
            outcome, what = retry_for(error, delay, True), "not enough memory to decode"
        delivery.fail(error)
        if outcome is None:
            has_limit = self._subscription.max_attempts is not None
            outcome = Dead("undecodable") if has_limit else retry_for(error, self._visibility, True)
        log.error(
            "%s: %s %s, %s: %s", self._name, what, delivery, self.describe(delivery, outcome), describe_for_log(error),
            extra=delivery.log_fields,
        )  # fmt: skip
        if isinstance(outcome, Dead):
            return _dead(outcome.reason, describe_exception(error), outcome.with_statements)
        return self.finalize(delivery, outcome)

    def attempts_exhausted(self, delivery: Delivery) -> Outcome | None:
        """Return the outcome of a message that was delivered too often before. None if it can be handled.

        This happens if it has had too many crashes, or if another worker has a larger `max_attempts`.
        """
        limit = self._subscription.max_attempts
        if not delivery.is_exhausted:
            return None
        before = delivery.message.attempts - 1
        times = f"{before} time{'' if before == 1 else 's'}"
        outcome = Dead(f"delivered {times} before, and max_attempts is {limit}{NOT_TRIED_AGAIN}")
        cause = f" after {delivery.crashes} crashes" if delivery.crashes > 1 else ""
        log.warning(
            "%s: not handling %s%s, %s", self._name, delivery, cause, self.describe(delivery, outcome),
            extra=delivery.log_fields,
        )  # fmt: skip
        return outcome

    def finalize(self, delivery: Delivery, outcome: Outcome) -> Outcome:
        """Apply `max_attempts` to the outcome, and add to an Ack what the handler wants to commit with it."""
        if not outcome.is_final:
            self._remember(delivery, outcome)
            outcome = _unsavable(delivery) or outcome
        if self.gives_up(delivery, outcome):
            verb = "not done" if outcome.error is None else "failed"
            return _dead(f"{verb} after {_attempts(delivery)}", outcome.error)
        if isinstance(outcome, Ack) and delivery.has_effects:
            return Ack(
                publish=[*outcome.publish, *delivery.progress.publish],
                with_statements=[*outcome.with_statements, *delivery.progress.statements],
            )
        return outcome

    def gives_up(self, delivery: Delivery, outcome: Outcome) -> bool:
        """Return whether `max_attempts` turns this retry into a dead letter."""
        limit = self._subscription.max_attempts
        return not outcome.is_final and outcome.count and limit is not None and delivery.counted_attempt >= limit

    def describe(self, delivery: Delivery, outcome: Outcome) -> str:
        """Describe for the log what the worker does next."""
        if not outcome.is_final:
            outcome = _unsavable(delivery) or outcome
        if self.gives_up(delivery, outcome):
            return f"giving up after {_attempts(delivery)}; {self._dead_letter_action()}"
        if isinstance(outcome, Dead):
            return f"{self._dead_letter_action()}: {outcome.reason!r}"
        return outcome.action

    def _dead_letter_action(self) -> str:
        target = self._subscription.dead_letter
        if isinstance(target, str):
            return f"moving it to group {target!r}"
        if self._subscription.inbox is None:
            return "moving it to the dead letters"
        return (
            "deleting it because there is no dead_letter=" if target is None else f"moving it to table {target.table}"
        )


def retry_for(error: BaseException, delay: float, count: bool) -> Retry:
    """Return a retry that stores the text of an error."""
    retry = Retry(delay, count=count)
    retry.error = describe_exception(error)
    return retry


def _as_outcome(value: object) -> Outcome:
    """Return what `on_error` has chosen. Unlike for a handler, another value must not acknowledge the message."""
    if isinstance(value, OUTCOMES):
        return value
    given = f"the class {value.__name__}" if isinstance(value, type) else type(value).__name__
    raise TypeError(
        f"on_error must return None, Ack(), Retry(), RetryAfter(delay), Drop() or Dead(reason), got {given}"
    )


def _lacks_memory(error: BaseException) -> bool:
    text = error.args[0] if isinstance(error, ValueError) and error.args else None
    is_reported = type(text) is str and NO_MEMORY.match(text) is not None
    return is_reported or isinstance(error, MemoryError) or isinstance(error.__cause__, MemoryError)


def _dead(reason: str, error: str | None, with_statements: Sequence[Sequence[Any]] = ()) -> Dead:
    outcome = Dead(reason, with_statements=with_statements)
    outcome.error = error
    return outcome


def _unsavable(delivery: Delivery) -> Dead | None:
    """Return a dead letter if each further delivery would repeat a step that has succeeded."""
    for name, error in delivery.progress.unsavable.items():
        return _dead(f"step {name!r} has run, but its result cannot be saved", describe_exception(error))
    return None


def _attempts(delivery: Delivery) -> str:
    count = delivery.message.attempts
    return f"{count} attempt{'' if count == 1 else 's'}"
