"""Describes which messages go to which handler, and what happens to those that fail."""

import functools
import inspect
import re
import types
import typing
from collections.abc import Awaitable, Callable, Iterable, Mapping
from contextlib import suppress
from copy import copy
from types import EllipsisType
from typing import Any, NamedTuple, Self, TypedDict

from ..arguments import validation
from ..arguments.group_filter import GroupFilter
from ..errors import ConfigError
from ..inbox.table import Address, Inbox, as_address, check_dead_letter
from ..messages import Duration
from .backoff import Backoff, as_backoff
from .context import Context
from .outcomes import Outcome
from .payloads.payloads import Decoder, decoder_of
from .payloads.pydantic_payloads import ModelIncomplete
from .payloads.type_hints import Unresolved, missing_name, parameter_hint, signature

MAX_PREFETCH = 10_000

POSITIONAL = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)
# These match the text of an annotation that cannot be resolved.
_CONTEXT = re.compile(r"\bContext\b")
_LIST = re.compile(r"""['"]?(\w+\.)?[Ll]ist\b""")


class JobOptions(TypedDict, total=False):
    """The options of `Subscription` that `Worker.every` passes on."""

    min_priority: int
    concurrency: int | None
    visibility: Duration | None
    batch: int | None
    run: int | None
    prefetch: int | None
    max_attempts: int | None
    dead_letter: bool | str | Inbox | None
    backoff: Backoff | None
    timeout: Duration | None
    on_error: Callable[[BaseException, Context], Outcome | Awaitable[Outcome | None] | None] | None
    on_undecodable: Outcome | None
    transactional: bool


class SubscriptionOptions(JobOptions, total=False):
    """The options of `Subscription`."""

    group: str | None
    groups: Iterable[str] | None
    prefix: str | None
    decode: Callable[[str], Any] | None
    name: str | None


class RetryDefaults(NamedTuple):
    """The options of a `Worker` that its subscriptions take unless they have their own."""

    max_attempts: int | None = None
    dead_letter: bool | str | Inbox | None = None
    backoff: Backoff | None = None

    def checked(self) -> Self:
        """Return the defaults, or raise `ConfigError` if no subscription could use them."""
        _optional_count(self.max_attempts, "max_attempts")
        as_backoff(self.backoff)
        if not (self.dead_letter is None or self.dead_letter is True or isinstance(self.dead_letter, str | Inbox)):
            raise ConfigError(
                "dead_letter must be True (the dead letters of the queue), the name of a group or an Inbox, "
                f"got {type(self.dead_letter).__name__}"
            )
        if isinstance(self.dead_letter, str):
            validation.option_name(self.dead_letter, "dead_letter")
        return self


class Subscription:
    """A source of messages and their handler. `@worker.subscriber` creates one.

    Creating a subscription does not connect to anything. Options that cannot work are refused at once.

    Args:
        source: an `Inbox` or some of its groups, as in `Inbox(..).group("crm")`. By default, the worker's queue.
        handler: an async or a plain function, or an object that can be called. Plain functions run in a thread. The
            first parameter gets the payload, decoded to the type of its annotation. A second one gets the `Context`.
        group: one group of the queue. Without `group`, `groups` and `prefix`, the subscription serves every group.
        groups: a list of groups of the queue.
        prefix: all groups of the queue whose name starts with this text.
        min_priority: only groups of the queue with this priority or a higher one.
        concurrency: how many messages are handled at once. By default, as many as the worker says.
        visibility: the length of a lease in seconds. The worker extends it while the handler runs. By default, as
            long as the worker says.
        batch: how many messages the handler gets at most, as a list. Without `run`, they belong to different groups.
            By default, it gets one message, not a list. If a call fails, the handler is called again with parts of
            the list, also for messages that it has handled. To avoid that, return an outcome for each message.
        run: how many consecutive messages of one group are claimed at most. The handler gets them one after the other,
            or with `batch` in one list, and they are acknowledged together. This is for busy groups. By default, each
            message is claimed alone.
        prefetch: how many more messages, of other groups, are claimed while the handlers run. With 0, a message is only
            claimed for a free handler. By default, the worker holds what its handlers finish in a round trip
            and 50 ms.
        max_attempts: after how many failed attempts a message goes to `dead_letter`. So does one that is interrupted
            by more crashes than this. By default, as many as the worker says. With None, a message that keeps failing
            blocks its group, whatever the worker says.
        dead_letter: where such messages go. True means the dead letters of the queue, a str another group, and an
            `Inbox` a table with the same columns. By default, where the worker says, or else to the dead letters.
        backoff: how long the group waits after a failure: seconds, an `Exponential`, or a function of the attempt.
            By default, as long as the worker says, or else `Exponential()`. With 0, the message is retried at once.
        timeout: how long one call of the handler can take, in seconds. An async handler is then cancelled and fails
            with TimeoutError. A plain function cannot be cancelled, so it is reported, and its group waits.
        on_error: `on_error(error, context)` returns the outcome of a failure, or None for the default one.
        on_undecodable: the outcome if a payload cannot be decoded. By default the message becomes a dead letter.
            Without `max_attempts` it is retried after `visibility`.
        decode: converts the stored text to the payload, instead of the handler's annotation.
        transactional: allows `ctx.publish` and `ctx.execute`, which commit together with the message's Ack.
        name: the name for logs, hooks and `pause`. By default, the handler's name.

    Raises:
        ConfigError: the options cannot work.
    """

    # Adapters set this, so that groups with a higher priority go first.
    highest_first: bool = False
    # These include the defaults of the worker.
    max_attempts: int | None
    dead_letter: Any
    backoff: Backoff | None

    def __init__(
        self,
        source: Any,
        handler: Callable[..., object],
        *,
        group: str | None = None,
        groups: Any = None,
        prefix: str | None = None,
        min_priority: int = 0,
        concurrency: int | None = None,
        visibility: Duration | None = None,
        batch: int | None = None,
        run: int | None = None,
        prefetch: int | None = None,
        max_attempts: int | EllipsisType | None = ...,
        dead_letter: Any = None,
        backoff: Backoff | None = None,
        timeout: Duration | None = None,
        on_error: Callable[[BaseException, Any], Any] | None = None,
        on_undecodable: Outcome | None = None,
        decode: Callable[[str], Any] | None = None,
        transactional: bool = False,
        name: str | None = None,
    ) -> None:
        self.handler: Callable[..., Any] = handler
        self.name: str = validation.option_name(name_of(handler) if name is None else name, "name")
        self.signature: Signature = signature_of(handler, self.name)
        self.source: Any = source
        self.address: Address | None = self._address(source)
        self.selection: GroupFilter = self._group_filter(group, groups, prefix)
        self.min_priority: int = self._checked_priority(min_priority)
        self.concurrency: int | None = _optional_count(concurrency, "concurrency")
        self.visibility: float | None = (
            None if visibility is None else validation.option_seconds(visibility, "visibility")
        )
        self.batch: int | None = _optional_count(batch, "batch")
        self.run: int | None = _optional_count(run, "run")
        self.prefetch: int = _checked_prefetch(prefetch)
        self._adapts = prefetch is None
        self._own_retries = max_attempts, dead_letter, backoff
        self.timeout: float | None = None if timeout is None else validation.option_seconds(timeout, "timeout")
        self.on_error = on_error
        self.on_undecodable = on_undecodable
        self.transactional = transactional
        self._check_options()
        self._set_retries(RetryDefaults())
        validation.option_callable(decode, "decode")
        self._decode = decode
        self._has_own_decoder = decode is not None
        self._is_complete = False
        self.decoder: Decoder | None = None
        with suppress(ModelIncomplete):  # `_complete` tries again when the worker starts.
            self._set_decoder()

    def _address(self, source: Any) -> Address | None:
        if source is None:
            return None
        try:
            return as_address(source)
        except TypeError:
            raise ConfigError(
                f"{self.name}: source must be an Inbox or some of its groups, got {type(source).__name__}; for "
                "the queue, use group=, groups= or prefix="
            ) from None

    def _group_filter(self, group: Any, groups: Any, prefix: Any) -> GroupFilter:
        selection = GroupFilter.of(group, groups, prefix)
        if self.address is not None and selection != GroupFilter():
            raise ConfigError(
                f"{self.name}: group=, groups= and prefix= are only for the queue; use Inbox(..).group(..) for a table"
            )
        return selection

    def _checked_priority(self, value: Any) -> int:
        try:
            number = validation.priority(value, "min_priority")
        except (TypeError, ValueError) as error:
            raise ConfigError(str(error)) from None
        if number and self.address is not None:
            raise ConfigError(f"{self.name}: min_priority= is only for the queue, not for tables")
        return number

    def _check_options(self) -> None:
        validation.option_callable(self.on_error, "on_error")
        if self.on_undecodable is not None and not isinstance(self.on_undecodable, Outcome):
            raise ConfigError(f"on_undecodable must be an Outcome, got {type(self.on_undecodable).__name__}")
        if self.signature.takes_list and self.batch is None:
            raise ConfigError(
                f"{self.name}: a handler whose first parameter is a list needs batch=. If each message is a JSON list, "
                "annotate it as tuple[Item, ...]"
            )
        if self.batch is not None and not self.signature.takes_list:
            raise ConfigError(f"{self.name}: with batch=, the handler's first parameter must be a list[...]")
        if self.batch is not None and self.transactional:
            raise ConfigError(
                f"{self.name}: batch= and transactional=True cannot be combined; return one Ack(publish=[..], "
                "with_statements=[..]) for the whole batch, or a list with one for each message"
            )
        if self.run is not None and self.address is not None:
            raise ConfigError(f"{self.name}: run= is only for the queue, not for tables")

    def _set_retries(self, defaults: RetryDefaults) -> None:
        """Set `max_attempts`, `dead_letter` and `backoff`. `_for_worker` checks that none of them is missing."""
        limit, target, backoff = self._own_retries
        limit = defaults.max_attempts if isinstance(limit, EllipsisType) else limit
        if target is None and limit is not None:
            # A table cannot use the dead letters of the queue.
            target = defaults.dead_letter or (True if self.address is None else None)
        self.max_attempts = _optional_count(limit, "max_attempts")
        self.dead_letter = None if target is False else target
        self.backoff = defaults.backoff if backoff is None else backoff
        self.retry_delay: Callable[[int], float] = as_backoff(self.backoff)
        self._check_single_attempt()
        self._check_dead_letter()

    def _for_worker(self, defaults: RetryDefaults) -> Self:
        """Return the subscription with the defaults of a worker. If it has some, this is a copy for that worker."""
        result = self
        if defaults != RetryDefaults():
            result = copy(self)
            result._set_retries(defaults)
        if result.max_attempts is not None and result.dead_letter is None:
            place = "dead_letter=True means the dead letters of the queue"
            if self.address is not None:
                place = "pass another group of the table, an Inbox with the same columns, or else max_attempts=None"
            raise ConfigError(
                f"{self.name}: max_attempts= needs dead_letter=, which says where failing messages go; {place}"
            )
        if result.dead_letter is not None and result.max_attempts is None:
            raise ConfigError(f"{self.name}: dead_letter= needs max_attempts=, which says when a message goes there")
        return result

    def _check_single_attempt(self) -> None:
        if self.prefetch and self.max_attempts == 1:
            raise ConfigError(
                f"{self.name}: prefetch= needs max_attempts= of 2 or more, because a crash counts as an attempt of "
                "each claimed message"
            )
        if self.run is not None and self.max_attempts == 1:
            raise ConfigError(
                f"{self.name}: run= needs max_attempts= of 2 or more, because a crash counts as an attempt of each "
                "message of the run"
            )

    def _check_dead_letter(self) -> None:
        if self.address is not None:
            if self.max_attempts is not None and not self.address.inbox.has("attempt"):
                table = self.address.inbox.table
                raise ConfigError(f"{self.name}: max_attempts= needs a column with the role attempt in table {table}")
            check_dead_letter(self.address, self.dead_letter)
        elif isinstance(self.dead_letter, str):
            validation.option_name(self.dead_letter, "dead_letter")
            if self.selection.includes(self.dead_letter):
                raise ConfigError(
                    f"dead_letter must be a group that the subscription does not serve, got {self.dead_letter!r}; use "
                    "dead_letter=True for the dead letters of the queue"
                )
        elif self.dead_letter is not None and self.dead_letter is not True:
            raise ConfigError(
                "dead_letter must be True (the dead letters of the queue) or the name of a group, "
                f"got {type(self.dead_letter).__name__}"
            )

    @property
    def inbox(self) -> Inbox | None:
        """The `Inbox` of the source. None for the queue."""
        return None if self.address is None else self.address.inbox

    @property
    def fifo(self) -> bool:
        """Whether the messages of a group are handled in order. This is always so on the queue."""
        return self.inbox is None or self.inbox.fifo

    @property
    def roles(self) -> Mapping[str, str]:
        """The column of each role of an `Inbox`. Empty for the queue."""
        return {} if self.inbox is None else dict(self.inbox.roles)

    def _set_decoder(self) -> None:
        """Set the function from a claimed message to its payload. None means the transport's decoder."""
        decoder = self._decoder_of_annotation() if self._decode is None else self._decode
        if decoder is not None:
            self.decoder = lambda message: decoder(message.raw)
        self._is_complete = True

    def _decoder_of_annotation(self) -> Decoder | None:
        payload = self.signature.payload
        if _is_context(payload):
            raise ConfigError(
                f"{self.name}: the Context must be the second parameter, because the first gets the payload; "
                "write (_, ctx: Context) if you do not need the payload"
            )
        if isinstance(payload, Unresolved):
            raise self._missing_name(payload.cause)
        try:
            return decoder_of(payload)
        except ModelIncomplete:
            raise
        except NameError as error:  # msgspec and `type` statements resolve their own names.
            raise self._missing_name(error) from None
        except ConfigError as error:
            raise ConfigError(f"{self.name}: {error}") from None

    def _complete(self) -> None:
        """Make the decoder of a pydantic model whose names were not all defined before the handler."""
        try:
            if not self._is_complete:
                self._set_decoder()
        except ModelIncomplete as error:
            raise self._missing_name(error) from None

    def _missing_name(self, cause: Exception) -> ConfigError:
        return ConfigError(f"{self.name}: {missing_name('the payload', cause)}")

    @property
    def description(self) -> str:
        """The source as text for logs."""
        return str(self.selection if self.address is None else self.address)

    def __getstate__(self) -> dict[str, Any]:
        # These two are local functions, which cannot be pickled.
        return vars(self) | {"retry_delay": None, "decoder": None, "_is_complete": False}

    def __setstate__(self, state: dict[str, Any]) -> None:
        vars(self).update(state, retry_delay=as_backoff(state["backoff"]))
        with suppress(ModelIncomplete):
            self._set_decoder()

    def __copy__(self) -> Self:
        twin = object.__new__(type(self))
        vars(twin).update(vars(self))
        return twin

    def __repr__(self) -> str:
        return f"<Subscription {self.name!r} on {self.description}>"


def _optional_count(value: Any, name: str) -> int | None:
    return None if value is None else validation.option_count(value, name)


def _checked_prefetch(value: Any) -> int:
    if value is not None and (type(value) is not int or not 0 <= value <= MAX_PREFETCH):
        raise ConfigError(f"prefetch must be a whole number between 0 and {MAX_PREFETCH}, got {value!r}")
    return value or 0


def name_of(handler: Any) -> str:
    """Return the name of a handler."""
    handler = unwrap_partial(handler)
    name = getattr(handler, "__qualname__", None) or type(handler).__qualname__
    return str(name).rpartition("<locals>.")[2]


# -- the handler's signature ----------------------------------------------------------------------------------


class Signature(NamedTuple):
    """How a handler is called.

    Attributes:
        payload: the annotation of the first parameter, or None. For a `list[...]`, the annotation of an item.
        takes_list: whether the first parameter is a `list[...]`.
        takes_context: whether there is a second parameter for the context.
        is_async: whether the handler is awaited. Others run in a thread.
    """

    payload: Any
    takes_list: bool
    takes_context: bool
    is_async: bool


def signature_of(handler: Callable[..., Any], name: str) -> Signature:
    """Read a handler's signature.

    Raises:
        ConfigError: the handler cannot be called with a payload, or with a payload and a context.
    """
    if not callable(handler):
        raise ConfigError(f"a handler must be a function or a callable object, got {type(handler).__name__}")
    try:
        parameters = list(signature(handler).parameters.values())
    except (TypeError, ValueError) as error:
        raise ConfigError(f"{name}: cannot read the handler's signature: {error}") from None
    positional = [one for one in parameters if one.kind in POSITIONAL]
    required = [one for one in positional if one.default is inspect.Parameter.empty]
    keywords = [one.name for one in parameters if one.kind is one.KEYWORD_ONLY and one.default is one.empty]
    takes_any = any(one.kind is one.VAR_POSITIONAL for one in parameters)
    if keywords or len(required) > 2 or (not positional and not takes_any):
        raise ConfigError(f"{name}{signature(handler)}: a handler must take the payload, and optionally a Context")
    payload = _hint(handler, positional[0]) if positional else None
    # A second parameter with a default value is the handler's own, unless it is annotated as a context.
    second = positional[1] if len(positional) > 1 else None
    takes_context = second is not None and (len(required) == 2 or _is_context(_hint(handler, second)))
    takes_list = payload is list or typing.get_origin(payload) is list
    if takes_list:
        arguments = typing.get_args(payload)
        payload = arguments[0] if arguments else None
    elif isinstance(payload, Unresolved):
        takes_list = bool(_LIST.match(payload.text))
    return Signature(payload, takes_list, takes_context, _is_async(handler))


def _hint(handler: Callable[..., Any], parameter: inspect.Parameter) -> Any:
    target = unwrap_partial(handler)
    target = inspect.unwrap(target if inspect.isroutine(target) else type(target).__call__)
    return parameter_hint(target, parameter.name)


def _is_context(hint: Any) -> bool:
    if isinstance(hint, Unresolved):
        return bool(_CONTEXT.search(hint.text))
    return hint is Context or (
        typing.get_origin(hint) in (list, types.UnionType, typing.Union)
        and any(_is_context(one) for one in typing.get_args(hint))
    )


def unwrap_partial(handler: Any) -> Any:
    while isinstance(handler, functools.partial):
        handler = handler.func
    return handler


def _is_async(handler: Callable[..., Any]) -> bool:
    handler = unwrap_partial(handler)
    return inspect.iscoroutinefunction(handler) or inspect.iscoroutinefunction(getattr(handler, "__call__", None))  # noqa: B004
