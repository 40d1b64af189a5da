"""Async transports for programs that need coroutine functions."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import wraps
from types import FunctionType, TracebackType
from typing import TYPE_CHECKING, Any, Self

from .aio import AsyncTransport


class CoroutineTransport:
    """An async transport whose methods are `async def` functions.

    Some libraries need real coroutines, but the methods of an `AsyncTransport` return futures. The methods of this
    wrapper take the same arguments. A call starts when it is awaited, or when its task first runs.

    Args:
        transport: an open async transport. Closing the wrapper closes it.

    Example:
        >>> async with rqfast.connect_async("queue.db") as queue:
        ...     port = rqfast.CoroutineTransport(queue)
        ...     await port.publish("customer-7", {"total": 3})
    """

    def __init__(self, transport: AsyncTransport[Any]) -> None:
        self._transport = transport
        for name in dir(AsyncTransport):
            if isinstance(getattr(AsyncTransport, name), FunctionType) and not name.startswith("_"):
                setattr(self, name, _coroutine_function(getattr(transport, name)))

    if TYPE_CHECKING:

        def __getattr__(self, name: str) -> Callable[..., Coroutine[Any, Any, Any]]: ...

    def __repr__(self) -> str:
        return f"<{type(self).__name__} of {self._transport!r}>"

    async def __aenter__(self) -> Self:
        await self._transport.__aenter__()
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self._transport.__aexit__(kind, error, trace)


def _coroutine_function(method: Callable[..., Any]) -> Callable[..., Coroutine[Any, Any, Any]]:
    @wraps(method)
    async def call(*args: Any, **kwargs: Any) -> Any:
        return await method(*args, **kwargs)

    return call
