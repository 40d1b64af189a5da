"""Hooks that are called when something happens to a message. Metrics and tracing use them."""

import logging
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass, field
from functools import partial
from typing import Any

from .errors import ConfigError
from .interrupts import raise_interrupt
from .messages import Header

log: logging.Logger = logging.getLogger("rqfast.worker")


@dataclass(slots=True, unsafe_hash=True)
class Event:
    """Something that happened to a message.

    Attributes:
        subscription: The name of the subscription. "" when publishing.
        group: The group of the message.
        seq: The id of the message or row. None if a publishing call does not return it.
        attempt: The number of the delivery, starting with 1. 0 when publishing.
        seconds: For "claimed", the time since the message was published, or None if unknown. For "handled", "settled"
            and "lost", how long the handler ran. For "published" and "extended", how long the call took.
        outcome: "Ack", "Retry", "RetryAfter", "Sleep", "Drop" or "Dead" for "handled" and "settled", otherwise "".
        delay: The seconds until the next delivery, for "Retry", "RetryAfter" and "Sleep".
        headers: The headers of the message.
        age: The seconds since the message was published, by the clock of the queue. None if unknown or when publishing.
        waited: For "claimed", how long the slot of the worker was free before it got the message, in seconds.
        settling: For "settled", how long it took to save the outcome, in seconds. None if the handler was not called.
        error: For "handled" and "settled", the exception of the handler or the decoder.
        count: For "published", the number of messages in the call.
        queue: The name of the queue, or "" for the default queue. For a row of a user table, the name of the table.
    """

    # Not frozen, because creating a frozen object takes three times as long.
    subscription: str
    group: str
    seq: Any
    attempt: int
    seconds: float | None = None
    outcome: str = ""
    delay: float = 0.0
    headers: Any = field(default=None, hash=False, repr=False)
    age: float | None = None
    waited: float | None = None
    settling: float | None = None
    error: BaseException | None = None
    count: int = 1
    queue: str = ""


@dataclass(slots=True, eq=False)
class Sending:
    """A publishing call, from its start to its end.

    Attributes:
        call: The method: "publish", "publish_soon", "publish_many", "publish_to", "ack", "ack_many" or "save_step".
        group: The group of the messages. "" if there are several.
        to: The address, for "publish_to".
        queue: The name of the queue, or "" for the default queue. For "publish_to", the name of the table.
        headers: Add headers for the messages here. They replace headers of the same name. With "publish_to", headers
            without a column in the table are ignored.
        sent: The headers that the caller has passed. Empty if there are several messages.
        count: The number of messages. 0 for "publish_many" at its start. At the end, the number of messages that were
            certainly published.
        seq: The id of the message, at the end of a call with a single message.
        seconds: How long the call took, at its end.
        error: The exception that the call has raised, at its end.
    """

    call: str
    group: str
    to: str = ""
    queue: str = ""
    headers: dict[str, Header] = field(default_factory=dict)
    sent: Mapping[str, Header] = field(default_factory=dict)
    count: int = 1
    seq: int | None = None
    seconds: float = 0.0
    error: BaseException | None = None


class Hooks:
    """Base class for your own hooks. Override the methods that you need, and pass an object in `hooks=[..]`.

    A worker calls the methods on its event loop, except for `extended`, which it calls in another thread. A transport
    calls `publishing` and `published` in the thread of the caller. All methods must return quickly. If one raises an
    exception, the exception is logged, and the message is handled as usual. Outside a worker, an exception from a
    signal handler reaches the caller instead.

    Example:
        >>> class Rate(Hooks):
        ...     def settled(self, event: Event) -> None:
        ...         counter.labels(event.subscription, event.outcome).inc()
    """

    def publishing(self, sending: Sending) -> Callable[[Sending], object] | None:
        """A publishing call starts. If you return a function, it is called with the same object when the call ends."""

    def published(self, event: Event) -> None:
        """A transport or `worker.publish` has published messages."""

    def claimed(self, event: Event) -> None:
        """A message is passed to a handler."""

    def handling(self, events: Sequence[Event]) -> AbstractContextManager[object] | None:
        """Return a context manager for the call of a handler. A batch has several events.

        It is entered in the context of the handler. So the handler sees each `ContextVar` that you set, even if it runs
        in a thread. It is left when the settlement of the messages has started.
        """

    def handled(self, event: Event) -> None:
        """A handler has finished, and its message will be settled. `handling` is still active."""

    def settled(self, event: Event) -> None:
        """The outcome of a message was saved."""

    def lost(self, event: Event) -> None:
        """The outcome of a message was refused or discarded, because the lease was lost."""

    def extended(self, event: Event) -> None:
        """The lease of a message was extended."""


class HookSet:
    """Hooks, sorted by the methods that they override. So methods that nobody overrides cost nothing.

    Attributes:
        publishing, published, claimed, handling, handled, settled, lost, extended: The hooks that override this method.
    """

    claimed: tuple[Hooks, ...]
    extended: tuple[Hooks, ...]
    handled: tuple[Hooks, ...]
    handling: tuple[Hooks, ...]
    lost: tuple[Hooks, ...]
    published: tuple[Hooks, ...]
    publishing: tuple[Hooks, ...]
    settled: tuple[Hooks, ...]

    def __init__(self, hooks: Iterable[Hooks]) -> None:
        known = tuple(hooks)
        for name in HookSet.__annotations__:
            setattr(self, name, tuple(hook for hook in known if _overrides(hook, name)))


def _overrides(hook: Hooks, name: str) -> bool:
    method = getattr(hook, name, None)
    return method is not None and getattr(method, "__func__", method) is not getattr(Hooks, name)


def validate_hooks(hooks: Any) -> tuple[Hooks, ...]:
    """Check the option `hooks=`.

    Raises:
        ConfigError: It is not a list of hooks.
    """
    if isinstance(hooks, Hooks) or not isinstance(hooks, Iterable):
        raise ConfigError(f"hooks must be a list such as hooks=[Metrics()], got {type(hooks).__name__}")
    checked = tuple(hooks)
    for hook in checked:
        if isinstance(hook, type):
            raise ConfigError(f"hooks must contain objects, got the class {hook.__name__}; use {hook.__name__}()")
    return checked


def call_hooks(hooks: Iterable[Hooks], method: str, event: Event, *, has_caller: bool = False) -> None:
    """Call a method of all hooks. With `has_caller`, raise the exception of a signal handler instead of logging it."""
    for hook in hooks:
        try:
            getattr(hook, method)(event)
        except Exception as error:
            if has_caller:
                raise_interrupt(error)
            log_hook_error(hook, method)


@contextmanager
def hook_context(hooks: Iterable[Hooks], events: Sequence[Event], *, has_caller: bool = False) -> Iterator[None]:
    """Enter the context managers that `handling` of all hooks returns. Log errors as `call_hooks` does."""
    with ExitStack() as stack:
        for hook in hooks:
            try:
                manager = hook.handling(events)
                if manager is not None:
                    manager.__enter__()
                    stack.push(partial(_leave, hook, manager, has_caller))
            except Exception as error:
                if has_caller:
                    raise_interrupt(error)
                log_hook_error(hook, "handling")
        yield


def _leave(hook: Hooks, manager: AbstractContextManager[object], has_caller: bool, *raised: Any) -> None:
    """Leave the context manager of a hook, which must neither hide nor raise exceptions."""
    try:
        manager.__exit__(*raised)
    except Exception as error:
        if has_caller:
            raise_interrupt(error)
        # A context manager made from a generator raises the same exception again.
        if error is not raised[1]:
            log_hook_error(hook, "handling")


def log_hook_error(hook: object, method: str) -> None:
    """Log the current exception of a hook."""
    log.exception("hook %s.%s failed", type(hook).__name__, method)
