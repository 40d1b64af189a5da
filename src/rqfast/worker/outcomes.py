"""The outcomes that a handler can return or raise, and the counts that a worker keeps of them."""

from __future__ import annotations

from asyncio import Future
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass, fields
from typing import TYPE_CHECKING, Any, ClassVar

from ..arguments import validation
from ..arguments.collecting import collect
from ..errors import _unpickle
from ..messages import Duration, PublishItem
from ..texts.text import storable

if TYPE_CHECKING:
    from .delivery import Delivery
    from .sources.sources import MessageSource


class Outcome(Exception):
    """The base of `Ack`, `Retry`, `RetryAfter`, `Drop` and `Dead`. A handler can return or raise them.

    A handler that returns None or another value acknowledges its message. False and any other exception are failures.
    `Subscription(backoff=, on_error=)` decides what happens then.

    Attributes:
        is_final: whether the message is finished and never delivered again.
        counted_as: the field of `Counts` that counts this outcome.
        action: what the worker does with the message, for the log.
        delay: seconds until the message can be delivered again.
        count: whether a retry counts as an attempt.
        error: the text of the handler's exception, if that led to this outcome.
        publish, with_statements: what is committed with the message.
    """

    is_final: ClassVar[bool] = True
    counted_as: ClassVar[str]
    action: str = ""
    delay: float = 0.0
    count: bool = True
    error: str | None = None
    publish: tuple[PublishItem, ...] = ()
    with_statements: tuple[Sequence[Any], ...] = ()

    @property
    def is_empty(self) -> bool:
        """Whether nothing else is committed with the message."""
        return not self.publish and not self.with_statements

    @property
    def name(self) -> str:
        """The outcome's name in events and metrics (str)."""
        return next(kind.__name__ for kind in OUTCOMES if isinstance(self, kind))

    def settle(self, source: MessageSource, message: Any) -> Future[Any]:
        """Apply the outcome to a claimed message. Workers call this."""
        raise NotImplementedError

    def _key(self) -> tuple[Any, ...]:
        return ()

    def __reduce__(self) -> tuple[Any, ...]:
        # An exception is otherwise loaded by calling its class with `args`, which are empty here.
        return _unpickle, (type(self), self.args, self.__dict__)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Outcome) or type(other) is not type(self):
            return False
        return (other.count, other._key()) == (self.count, self._key())

    def __hash__(self) -> int:
        return hash((type(self), repr(self._key())))

    def __repr__(self) -> str:
        count = () if self.count else ("count=False",)
        return f"{type(self).__name__}({', '.join((*map(repr, self._key()), *count))})"

    def __str__(self) -> str:
        return repr(self)


class Ack(Outcome):
    """The message is done.

    Args:
        publish: messages to publish in the same transaction, as in `Transport.ack`. `Message(queue=)` names another
            queue of the same database.
        with_statements: your own statements for the same transaction, each as `[sql, *parameters]`. If the lease was
            lost, nothing is committed.

    Example:
        >>> async def bill(order):
        ...     return Ack(publish=[("invoices", order)])
    """

    counted_as = "acked"
    action = "acknowledging it"

    def __init__(self, *, publish: Iterable[PublishItem] = (), with_statements: Iterable[Sequence[Any]] = ()) -> None:
        super().__init__()
        self.publish = tuple(collect(publish, "publish"))
        self.with_statements = tuple(collect(with_statements, "with_statements"))

    def settle(self, source: MessageSource, message: Any) -> Future[Any]:
        """See `Outcome.settle`."""
        return source.ack(message, self.publish, self.with_statements)

    def _key(self) -> tuple[Any, ...]:
        return (self.publish, self.with_statements) if self.publish or self.with_statements else ()

    def __repr__(self) -> str:
        # Outcomes are logged, so the contents of messages must not appear here.
        publish = f"publish=<{len(self.publish)} messages>" if self.publish else ""
        return f"Ack({', '.join(filter(None, (publish, _describe_statements(self))))})"


class BatchAck(Ack):
    """An `Ack` that commits once, with all messages of a batch. They share this object.

    Attributes:
        deliveries: the messages.
        is_watched: whether their slot waits to take them back if the database refuses the transaction.
        refusal: why the database did.
        after_refusal: chooses the outcomes of the messages if their slot does not wait.
    """

    def __init__(
        self,
        ack: Ack,
        deliveries: list[Delivery],
        after_refusal: Callable[[list[Delivery], BaseException], Awaitable[dict[Delivery, Outcome]]],
    ) -> None:
        super().__init__(publish=ack.publish, with_statements=ack.with_statements)
        self.deliveries = deliveries
        self.after_refusal = after_refusal
        self.is_watched: bool = False
        self.refusal: BaseException | None = None


class Retry(Outcome):
    """Deliver the message again. It keeps its place at the head of its group.

    Args:
        delay: seconds (float or timedelta) until the next delivery. The group waits for that long, so the order is
            kept. By default the message is delivered again at once.
        count: whether this counts as an attempt. Pass False if the message has not failed but must wait, for example
            for another system. `max_attempts` does not end such retries.
    """

    is_final = False
    counted_as = "retried"

    def __init__(self, delay: Duration | None = None, *, count: bool = True) -> None:
        super().__init__()
        self.delay = 0.0 if delay is None else validation.seconds(delay, "delay")
        self.count = validation.boolean(count, "count")
        self.action = _retry_action(self.delay)

    def settle(self, source: MessageSource, message: Any) -> Future[Any]:
        """See `Outcome.settle`."""
        return source.nack(message, self.delay, self.error, self.count)

    def _key(self) -> tuple[Any, ...]:
        return (self.delay,) if self.delay else ()


class RetryAfter(Outcome):
    """Deliver the message again after `delay` seconds. The group does not wait: messages that are due go first.

    This changes the order only among messages of the same rank, or of the same priority in a table. In a table without
    a `RetryAt` column, the row is delivered again at once. `count` is the same as in `Retry`.
    """

    is_final = False
    counted_as = "retried"

    def __init__(self, delay: Duration, *, count: bool = True) -> None:
        super().__init__()
        self.delay = validation.seconds(delay, "delay")
        self.count = validation.boolean(count, "count")
        self.action = _retry_action(self.delay)

    def settle(self, source: MessageSource, message: Any) -> Future[Any]:
        """See `Outcome.settle`."""
        return source.defer(message, self.delay, self.count)

    def _key(self) -> tuple[Any, ...]:
        return (self.delay,)


class Sleep(Outcome):
    """The handler continues later, because it called `Context.sleep`. The message keeps its place.

    Args:
        step: the name of the sleep.
        delay: seconds until the next delivery.
    """

    is_final = False
    count = False
    counted_as = "slept"

    def __init__(self, step: str, delay: float) -> None:
        super().__init__()
        self.step = step
        self.delay = delay

    def settle(self, source: MessageSource, message: Any) -> Future[Any]:
        """See `Outcome.settle`."""
        return source.sleep(message, self.step, self.delay)

    def _key(self) -> tuple[Any, ...]:
        return (self.step, self.delay)


class Unclaim(Outcome):
    """The worker returns the message without counting the attempt. Handlers and hooks never see this."""

    is_final = False
    count = False

    def __init__(self, delay: float, *, was_seen: bool, is_suspect: bool = False, has_expired: bool = False) -> None:
        super().__init__()
        self.delay = delay
        self.was_seen = was_seen
        self._is_suspect = is_suspect
        self._has_expired = has_expired

    def settle(self, source: MessageSource, message: Any) -> Future[Any]:
        """See `Outcome.settle`."""
        if self._has_expired:
            return source.expire(message)
        if not self.was_seen:
            return source.unclaim_unused(message, self.delay)
        return source.unclaim_suspect(message) if self._is_suspect else source.unclaim(message)


class HandlerAsleep(BaseException):
    """Ends a handler that called `Context.sleep`. It is no Exception, so `except Exception` does not catch it."""

    def __init__(self, outcome: Sleep) -> None:
        super().__init__(f"the handler sleeps for {outcome.delay:g} s; it must await ctx.sleep() and not catch this")
        self.outcome = outcome


class Drop(Outcome):
    """Remove the message without doing its work. This is an `Ack` with a counter of its own."""

    counted_as = "dropped"
    action = "dropping it"

    def settle(self, source: MessageSource, message: Any) -> Future[Any]:
        """See `Outcome.settle`."""
        return source.ack(message)


class Dead(Outcome):
    """Give up on the message and move it to the dead letters, with the reason.

    The subscription's `dead_letter=` says where that is. By default it is the dead-letter table of the queue. A row
    of an `Inbox` without `dead_letter=` is deleted and logged.

    Args:
        with_statements: your own statements for the same transaction, as in `Ack`.
    """

    counted_as = "dead"

    def __init__(self, reason: str, *, with_statements: Iterable[Sequence[Any]] = ()) -> None:
        super().__init__()
        self.with_statements = tuple(collect(with_statements, "with_statements"))
        # A reason often quotes the message. Characters that cannot be stored must not prevent the dead letter.
        given: Any = reason
        self.reason: str = validation.reason(
            storable(given[: validation.MAX_REASON]) if isinstance(given, str) else given
        )

    def settle(self, source: MessageSource, message: Any) -> Future[Any]:
        """See `Outcome.settle`."""
        return source.dead_letter(message, self.reason, self.error, self.with_statements)

    def _key(self) -> tuple[Any, ...]:
        return (self.reason, self.with_statements) if self.with_statements else (self.reason,)

    def __repr__(self) -> str:
        return f"Dead({', '.join(filter(None, (repr(self.reason), _describe_statements(self))))})"


def _describe_statements(outcome: Outcome) -> str:
    count = len(outcome.with_statements)
    return f"with_statements=<{count} statements>" if count else ""


def _retry_action(delay: float) -> str:
    return f"retrying in {delay:.1f} s" if delay else "retrying now"


OUTCOMES: tuple[type[Outcome], ...] = (Ack, RetryAfter, Retry, Sleep, Drop, Dead)

FINAL_OUTCOMES: frozenset[str] = frozenset(one.__name__ for one in OUTCOMES if one.is_final)
"""The names of the final outcomes, as in `Event.outcome`."""

ACK = Ack()


def is_plain_ack(outcome: Outcome | None) -> bool:
    """Return whether an outcome only removes its message."""
    return outcome is ACK or (isinstance(outcome, Ack | Drop) and outcome.is_empty)


@dataclass(slots=True)
class Counts:
    """How many messages ended in which way. `worker.run()` returns it, and `worker.counts` has it during the run.

    Attributes:
        claimed: messages passed to a handler.
        acked: messages settled with `Ack`, None or another value.
        retried: messages settled with `Retry` or `RetryAfter`, including those whose handler failed.
        dropped: messages settled with `Drop`.
        dead: messages moved to the dead letters: by `Dead`, after `max_attempts`, or because they cannot be decoded.
        failed: exceptions raised by handlers.
        lost: outcomes that were refused because the lease was lost.
        discarded: outcomes that came too late, after the message was returned to its group.
        given_back: messages returned to their groups because the worker stopped. This does not count as an attempt.
        extended: lease extensions.
        slept: how often a handler called `Context.sleep`, to continue later.
    """

    claimed: int = 0
    acked: int = 0
    retried: int = 0
    dropped: int = 0
    dead: int = 0
    failed: int = 0
    lost: int = 0
    discarded: int = 0
    given_back: int = 0
    extended: int = 0
    slept: int = 0

    @property
    def handled(self) -> int:
        """Messages with a final outcome."""
        return self.acked + self.dropped + self.dead

    def add(self, outcome: Outcome, *, times: int = 1) -> None:
        """Count an outcome that took effect."""
        setattr(self, outcome.counted_as, getattr(self, outcome.counted_as) + times)

    def __iadd__(self, other: Counts) -> Counts:
        for one in fields(self):
            setattr(self, one.name, getattr(self, one.name) + getattr(other, one.name))
        return self
