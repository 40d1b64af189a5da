"""Call the hooks for publishing calls of a transport, and add the headers that they set."""

from __future__ import annotations

import time
from array import array
from asyncio import CancelledError, Future
from collections.abc import AsyncIterable, AsyncIterator, Callable, Mapping
from concurrent import futures
from dataclasses import replace
from types import TracebackType
from typing import Any, Self, TypeAlias, TypeVar

from ..errors import LeaseLost, PublishIncomplete
from ..hooks import Event, Hooks, HookSet, Sending, call_hooks, log_hook_error
from ..inbox.table import as_address
from ..interrupts import raise_interrupt
from ..messages import Header, Message

F = TypeVar("F", bound=Future[Any] | futures.Future[Any])
R = TypeVar("R")
Ended: TypeAlias = Callable[[Sending], object]


class PublishHooks:
    """The publishing hooks of one transport. The arguments of the calls are not checked yet."""

    def __init__(self, hook_set: HookSet, queue: str | None) -> None:
        self._hook_set = hook_set
        self._queue = queue or ""

    def one(self, call: str, group: Any, headers: Any) -> PublishCall:
        """Start a call with one message."""
        return self._begin(Sending(call, _text(group), queue=self._queue, sent=_mapping(headers)))

    def row(self, address: Any, headers: Any) -> PublishCall:
        """Start a `publish_to` call. Headers without a column in the table are dropped."""
        inbox = as_address(address).inbox
        send = self._begin(Sending("publish_to", "", to=str(address), queue=inbox.table, sent=_mapping(headers)))
        if not inbox.has("headers"):
            send.added = {name: value for name, value in send.added.items() if name in inbox.header_columns}
        return send

    def many(self) -> PublishCall:
        """Start a `publish_many` call."""
        return self._begin(Sending("publish_many", "", queue=self._queue, count=0))

    def ack(self, call: str, messages: list[Any]) -> PublishCall:
        """Start an acknowledgement that publishes messages."""
        sending = Sending(call, "", queue=self._queue, count=len(messages))
        if len(messages) == 1:
            sending.group, sending.sent = _group_and_headers_of(messages[0])
        return self._begin(sending)

    def _begin(self, sending: Sending) -> PublishCall:
        ends: list[tuple[Hooks, Ended]] = []
        for hook in self._hook_set.publishing:
            try:
                end = hook.publishing(sending)
            except Exception as error:
                # After an interrupt, this ends the call for the earlier hooks.
                with PublishCall(self._hook_set, sending, ends):
                    raise_interrupt(error)
                log_hook_error(hook, "publishing")
            else:
                if end is not None:
                    ends.append((hook, end))
        return PublishCall(self._hook_set, sending, ends)


class PublishCall:
    """One publishing call. Use it as a context manager around the code that can refuse the call."""

    def __init__(self, hook_set: HookSet, sending: Sending, ends: list[tuple[Hooks, Ended]]) -> None:
        self._hook_set = hook_set
        # After an interrupt in `_end`, it runs again and must continue with the next hook.
        self._end_hooks = iter(ends)
        self._sending = sending
        self._began = time.monotonic()
        # The headers that the hooks have added.
        self.added: Mapping[str, Header] = sending.headers

    def headers(self, headers: Any) -> Any:
        """Return the headers together with the added ones. Return an invalid value unchanged. It is refused later."""
        if not self.added:
            return headers
        if headers is None:
            return self.added
        return {**headers, **self.added} if isinstance(headers, Mapping) else headers

    def messages(self, items: Any) -> Any:
        """Return messages with the added headers."""
        if not self.added:
            return items
        is_async = isinstance(items, AsyncIterable) and not hasattr(items, "__iter__")
        return self._messages_async(items) if is_async else map(self._message, items)

    @property
    def add_headers(self) -> Callable[[Any], Any] | None:
        """A function that returns one message with the added headers, or None if there are none."""
        return self._message if self.added else None

    async def _messages_async(self, items: AsyncIterable[Any]) -> AsyncIterator[Any]:
        async for item in items:
            yield self._message(item)

    def _message(self, item: Any) -> Any:
        if isinstance(item, Message):
            return replace(item, headers=self.headers(item.headers))
        if isinstance(item, tuple | list) and len(item) in (2, 3):
            return replace(Message(*item), headers=self.added)
        return item

    # -- the end ------------------------------------------------------------------------------------------

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if error is not None:
            self.failed(error)

    def done(self, result: R) -> R:
        """End the call with its result: an id, several ids, lost leases, errors of acks, or nothing."""
        sending = self._sending
        if isinstance(result, int):
            sending.seq = result
        elif isinstance(result, array):
            sending.count = len(result)
        elif isinstance(result, list) and (first := next(filter(None, result), None)):
            self.failed(first if isinstance(first, BaseException) else LeaseLost(first.seq, first.group_id))
            return result
        self._end()
        return result

    def failed(self, error: BaseException) -> None:
        """End the call with an error. Some of its messages may have been published."""
        self._sending.error = error
        self._sending.count = error._count if isinstance(error, PublishIncomplete) else 0
        self._end()

    def follow(self, future: F) -> F:
        """End the call when the future is done. If its result is another future, wait for that one too."""
        future.add_done_callback(self._on_done)
        return future

    def _on_done(self, future: Any) -> None:
        if future.cancelled():
            self.failed(CancelledError())
        # The program has not seen an error that only a hook has.
        elif (error := getattr(future, "peek_exception", future.exception)()) is not None:
            self.failed(error)
        elif isinstance(future.result(), Future):
            self.follow(future.result())
        else:
            self.done(future.result())

    def _end(self) -> None:
        sending = self._sending
        sending.seconds = time.monotonic() - self._began
        for hook, end in self._end_hooks:
            try:
                end(sending)
            except Exception as error:
                raise_interrupt(error)
                log_hook_error(hook, "publishing (end of the call)")
        if self._hook_set.published and sending.count:
            event = Event(
                "",
                sending.to or sending.group,
                sending.seq,
                0,
                sending.seconds,
                headers={**sending.sent, **self.added} or None,
                count=sending.count,
                queue=sending.queue,
            )
            call_hooks(self._hook_set.published, "published", event, has_caller=True)


class Unobserved(PublishCall):
    """A call of a transport without hooks."""

    def done(self, result: R) -> R:
        return result

    def failed(self, error: BaseException) -> None:
        """Do nothing."""

    def follow(self, future: F) -> F:
        return future


# All calls without hooks share this object.
UNOBSERVED = Unobserved(HookSet(()), Sending("", ""), [])


def _text(value: Any) -> str:
    return value if isinstance(value, str) else ""


def _mapping(value: Any) -> Mapping[str, Header]:
    return value if isinstance(value, Mapping) else {}


def _group_and_headers_of(item: Any) -> tuple[str, Mapping[str, Header]]:
    if isinstance(item, tuple | list):
        return (_text(item[0]) if item else ""), {}
    return _text(getattr(item, "group_id", "")), _mapping(getattr(item, "headers", None))
