"""The future that each method of an async transport returns."""

import asyncio
import inspect
from abc import ABCMeta
from collections.abc import Coroutine, Generator
from types import FunctionType
from typing import Any, Self, TypeVar

from ._core import ClaimFuture, loop_of_future

T = TypeVar("T")
K = TypeVar("K", bound=type[Any])


def marked_as_coroutine_functions(kind: K) -> K:
    """Mark the public methods of a class as coroutine functions, because callers await what they return."""
    for name, method in vars(kind).items():
        if isinstance(method, FunctionType) and not name.startswith("_"):
            inspect.markcoroutinefunction(method)
    return kind


ABCMeta.register(Coroutine, ClaimFuture)


class CallFuture(asyncio.Future[T], Coroutine[Any, Any, T]):
    """The future of a call that has already started.

    It is a coroutine too, so `asyncio.create_task` and `TaskGroup.create_task` accept it. `asyncio.wait` accepts no
    coroutines: give it tasks, `asyncio.wait([asyncio.create_task(call), ...])`.

    Example:
        >>> async with asyncio.TaskGroup() as group:
        ...     group.create_task(queue.publish("customer-7", {"total": 3}))
        ...     group.create_task(queue.publish("customer-8", {"total": 4}))
    """

    __slots__ = ()

    def send(self, value: None, /) -> Self:
        """Run the next step of the task that wraps this call: wait for the outcome, or return it."""
        if self.done():
            raise StopIteration(self.result())
        self._asyncio_future_blocking = True
        return self

    def throw(self, kind: Any, value: Any = None, trace: Any = None, /) -> Any:
        """Raise an error in the task that wraps this call, and cancel the call."""
        self.close()
        if value is None:
            value = kind() if isinstance(kind, type) else kind
        raise value if trace is None else value.with_traceback(trace)

    def close(self) -> None:
        """Cancel the call unless it is done."""
        self.cancel()


class BatchedFuture(CallFuture[T]):
    """A future of a `FutureFactory`, which schedules its callbacks together with those of the whole batch."""

    __slots__ = ("_loop",)

    get_loop = loop_of_future


class TaskFuture(CallFuture[T]):
    """The future of a call that runs as a task.

    The task itself cannot be a coroutine, or `asyncio.wait(asyncio.all_tasks())` would fail.

    Args:
        task: the task, or a future that stands for it.
    """

    __slots__ = ("_task",)

    def __init__(self, task: asyncio.Future[T]) -> None:
        super().__init__(loop=task.get_loop())
        self._task = task
        task.add_done_callback(self._finish)

    def cancel(self, msg: Any | None = None) -> bool:
        """Cancel the task; this future ends when the task has ended."""
        return self._task.cancel(msg)

    def _finish(self, task: asyncio.Future[T]) -> None:
        if task.cancelled():
            super().cancel()
        elif (error := task.exception()) is not None:
            self.set_exception(error)
        else:
            self.set_result(task.result())


class NotedFuture(TaskFuture[T]):
    """The future of a task that adds a note to its `CancelledError`. The caller gets that error, not a new one."""

    __slots__ = ("_cancellation",)

    def cancel(self, msg: Any | None = None) -> bool:
        """Cancel the task once it has started, so that it can add the note."""
        if self._task.done():
            return False
        self.get_loop().call_soon(self._task.cancel, msg)
        return True

    def _finish(self, task: asyncio.Future[T]) -> None:
        try:
            task.exception()
        except asyncio.CancelledError as error:
            self._cancellation = error
        super()._finish(task)

    def result(self) -> T:
        if self.cancelled():
            raise self._cancellation
        return super().result()

    def __await__(self) -> Generator[Any, None, T]:
        if not self.done():
            yield from super().__await__()
        return self.result()

    __iter__ = __await__


def start_background_task(work: Coroutine[Any, Any, T], name: str) -> asyncio.Task[T]:
    """Start a task whose loss harms nobody, so that Python does not warn if its loop ends first.

    It is too late to say so at the exit, because closing a loop can free its tasks.
    """
    task = asyncio.create_task(work, name=name)
    task._log_destroy_pending = False  # type: ignore[attr-defined]
    return task


async def cancel_tasks(*tasks: asyncio.Future[Any] | None) -> None:
    """Cancel tasks and wait until they have ended. None is a task that never started."""
    started = [task for task in tasks if task is not None]
    for task in started:
        task.cancel()
    await asyncio.gather(*started, return_exceptions=True)


def cancel_on_any_loop(*tasks: asyncio.Future[Any]) -> list[asyncio.Future[Any]]:
    """Cancel tasks, which may belong to an earlier loop. Return those that the running loop can wait for."""
    for task in tasks:
        if not task.get_loop().is_closed():
            task.cancel()
    return [task for task in tasks if task.get_loop() is asyncio.get_running_loop()]


async def wait_until_done(call: asyncio.Future[Any]) -> None:
    """Wait for a call without cancelling it and without raising its error."""
    done = call.get_loop().create_future()

    def finish(_: object) -> None:
        if not done.done():
            done.set_result(None)

    call.add_done_callback(finish)
    await done
