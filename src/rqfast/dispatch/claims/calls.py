"""What the claims and timers of an event loop need from its dispatcher."""

from __future__ import annotations

from asyncio import Future
from collections.abc import Callable
from typing import Any, Protocol, TypeVar

from ..._core import Operation, Transaction
from ...backends.base import Query
from ...call_future import CallFuture

R = TypeVar("R")


class Calls(Protocol):
    """A way to run operations and queries. See `Dispatcher`."""

    @property
    def closed(self) -> bool: ...
    async def opened(self) -> None: ...
    async def query(self, query: Query[R]) -> R: ...
    def submit(self, operation: Operation[R], transaction: Transaction | None = None) -> CallFuture[R]: ...
    def submit_all(self, operations: list[Any]) -> Future[list[Any]]: ...
    def call_soon(self, work: Callable[[], object]) -> None: ...
