"""The handler's access to its message."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Mapping, MutableMapping
from datetime import datetime, timedelta
from functools import partial
from typing import TYPE_CHECKING, Any

from ..arguments import validation
from ..encoding.process_bound import ProcessBound
from ..errors import InvalidMessage, RqfastError
from ..messages import Duration, Header, PublishItem
from ..sql.user_statements import check_statements
from .call.threads import run_on_loop
from .steps.steps import HandlerCall

if TYPE_CHECKING:
    from .delivery import Delivery

log: logging.Logger = logging.getLogger("rqfast.worker")


class MessageLogger(logging.LoggerAdapter[logging.Logger]):
    """A logger that starts each line with the message. Formatters find group, seq and attempt in `extra`."""

    def process(self, msg: Any, kwargs: MutableMapping[str, Any]) -> tuple[Any, MutableMapping[str, Any]]:
        extra = dict(self.extra or {})
        kwargs["extra"] = {**extra, **(kwargs.get("extra") or {})}
        return f"[group {extra['group']!r} seq {extra['seq']} attempt {extra['attempt']}] {msg}", kwargs


class Context(ProcessBound):
    """The message that a handler works on."""

    __slots__ = ("_call", "_delivery", "_log")

    _in_child = "Pass the values that the child process needs, such as ctx.group"

    def __init__(self, delivery: Delivery, call: HandlerCall) -> None:
        self._call = call
        self._delivery = delivery
        self._log: MessageLogger | None = None

    @property
    def lease_lost(self) -> bool:
        """Whether the lease no longer holds the message, so that another worker may have it.

        An async handler is cancelled when this happens. A plain handler should check this and stop.
        """
        return self._delivery.lease_lost

    @property
    def attempt(self) -> int:
        """Which delivery of the message this is (int), starting at 1. Deliveries to a worker that crashed count."""
        return self._delivery.message.attempts

    @property
    def id(self) -> Any:
        """The message's id: its `seq` (int), or the id of the row of an `Inbox`."""
        return self._delivery.message.seq

    @property
    def group(self) -> str:
        """The message's group (str)."""
        return self._delivery.message.group_id

    @property
    def key(self) -> str | None:
        """The `key` that the message was published with. None if it has none, and for a row of an `Inbox`."""
        return getattr(self._delivery.message, "key", None)

    @property
    def headers(self) -> Mapping[str, Header]:
        """The message's headers (str to str, int, float, bool or None)."""
        return self._delivery.message.headers

    @property
    def row(self) -> Any:
        """The row of an `Inbox` as an instance of the declared class. None for a message of the queue."""
        return getattr(self._delivery.message, "row", None)

    @property
    def raw(self) -> str | bytes:
        """The payload as it was encoded. A compressed one is unpacked."""
        raw: str | bytes = self._delivery.message.raw
        return raw

    @property
    def fence(self) -> int:
        """A number that grows with every claim. Other systems can use it to refuse writes of a former holder."""
        return self._delivery.message.fence

    def remaining(self) -> float:
        """Return the seconds left of the lease. The worker extends it when half of it is over."""
        return self._delivery.message.remaining()

    def extend(self, visibility: Duration) -> Any:
        """Extend the lease to `visibility` seconds from now. An async handler must await this.

        Returns:
            When the lease ends (float), in seconds since 1970 on the queue's clock.

        Raises:
            LeaseLost: the lease no longer holds the message.
        """
        seconds = validation.seconds(visibility, "visibility", positive=True)
        return run_on_loop(self._call.loop, self._delivery.extend(seconds))

    def step(self, name: str, function: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Call a function and save its result, or return the result that an earlier attempt has saved.

        An async handler must await this. If the function fails, nothing is saved, and the next attempt calls it again.
        If the process dies after the call and before the result is saved, the next attempt calls it again, too.

        What the function passes to `publish` and `execute` commits with the result, exactly once.

        Args:
            name: identifies the step in all attempts (str). Each step of a handler needs its own.
            function: an async or a plain function. Plain functions of an async handler run in a thread.
            *args: its arguments.
            **kwargs: its keyword arguments.

        Returns:
            The result as it was saved: up to 256 KiB of JSON. For example, a model becomes a dict.

        Raises:
            TypeError, InvalidMessage: the result cannot be saved. The message is not retried after that.
            LeaseLost: the lease no longer holds the message, and the result was not saved.
            StatementError, SchemaError: the database refused a statement of the step, and nothing was saved.

        Example:
            >>> charge = await ctx.step("charge", charge_card, order, idempotency_key=f"order-{ctx.id}")
        """
        if not callable(function):
            raise TypeError(
                f"ctx.step({name!r}, ..) takes a function and its arguments, such as charge_card and order, "
                f"got a {type(function).__name__}"
            )
        steps = self._call.steps
        step = steps.call(self._delivery, name, partial(function, *args, **kwargs))
        return steps.must_await(steps.run(step)) if _has_loop() else steps.run_plain(step)

    def sleep(self, duration: Duration | datetime, *, name: str = "sleep") -> Any:
        """Continue later. The worker handles other messages in the meantime, and the group waits.

        An async handler must await this. The handler ends here. When the time is over, it is called again from its
        start, and this call returns at once. So work that must not be repeated belongs in a `step`. A sleep does not
        count as an attempt.

        Args:
            duration: seconds (float), a timedelta, or the end as a datetime with a time zone. If that is not in the
                future, the call returns at once.
            name: identifies the sleep in all attempts (str). A handler with several sleeps must name them.

        Example:
            >>> await ctx.step("welcome", send_mail, user, "welcome")
            >>> await ctx.sleep(timedelta(days=1))
            >>> await ctx.step("tips", send_mail, user, "tips")
        """
        seconds = self._seconds_of(duration)
        if self._delivery.subscription.batch is not None:
            raise RqfastError("ctx.sleep() cannot be used with batch=; return Retry(delay) for a message instead")
        steps = self._call.steps
        step = steps.call(self._delivery, name)
        if _has_loop():
            return steps.must_await(steps.sleep(step, seconds))
        steps.sleep_plain(step, seconds)
        return None

    def _seconds_of(self, duration: object) -> float:
        if isinstance(duration, datetime):
            if duration.utcoffset() is None:
                raise InvalidMessage(f"the end of a sleep must have a time zone, got {duration}", "duration")
            duration = duration.timestamp() - self._delivery.source.time_of_day()
        elif isinstance(duration, timedelta):
            duration = duration.total_seconds()
        is_over = isinstance(duration, validation.NUMBER_TYPES) and float(duration) < 0
        return 0.0 if is_over else validation.seconds(duration, "duration")

    def publish(self, *messages: PublishItem) -> None:
        """Publish messages with this message's Ack, or with the calling step. This needs `transactional=True`."""
        self._require_transactional("publish")
        if not self._call.steps.collect(messages, ()):
            self._delivery.progress.publish += messages

    def execute(self, sql: str, *parameters: Any) -> None:
        """Run a statement with this message's Ack, or with the calling step. This needs `transactional=True`.

        Raises:
            TypeError, InvalidMessage: the statement cannot be part of a transaction of the queue.
        """
        self._require_transactional("execute")
        statements = check_statements([[sql, *parameters]], "execute")
        if not self._call.steps.collect((), statements):
            self._delivery.progress.statements += statements

    def _require_transactional(self, method: str) -> None:
        if not self._delivery.subscription.transactional:
            raise RqfastError(
                f"ctx.{method}() needs a subscription with transactional=True; alternatively, return "
                "Ack(publish=[..], with_statements=[..])"
            )

    @property
    def log(self) -> MessageLogger:
        """A logger below "rqfast.worker" that adds group, seq and attempt to each line."""
        if self._log is None:
            self._log = MessageLogger(log, self._delivery.log_fields)
        return self._log

    def __repr__(self) -> str:
        return f"<Context group={self.group!r} id={self.id!r} attempt={self.attempt}>"


def _has_loop() -> bool:
    """Return whether this thread runs an event loop."""
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True
