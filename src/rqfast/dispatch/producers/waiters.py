"""Finds out whether a task is waiting for a future.

A callback does not show that. `shield`, `gather`, `as_completed` and `wrap_future` leave theirs behind when the wait
ends. So this follows each callback to the futures that it completes, until it reaches a task that is suspended on one.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Any

# The callbacks of these modules pass a result on to another future. Those of a program never count as waiting.
_RELAYING = vars(asyncio.tasks), vars(asyncio.futures)


class Links(dict[Any, float]):
    """The callbacks of one future that can lead to a task, with the monotonic time at which each was added."""

    def add(self, callback: Any) -> None:
        if _task_of(callback) is not None or _is_relay(callback) or _stops_loop(callback):
            self[callback] = time.monotonic()

    def discard(self, callback: Any) -> None:
        with suppress(TypeError):  # The callback of a program need not be hashable.
            self.pop(callback, None)

    def waited_since(self, future: Any) -> float:
        """Return the time of the oldest link through which a task waits now, or infinity."""
        times = (since for link, since in self.copy().items() if _wakes_task(link, future, {future}))
        return min(times, default=math.inf)

    def may_cancel(self, future: Any) -> bool:
        """Return whether a call of `cancel` may come from a wait. `wait_for` makes it while its task is running."""
        return any(_wakes_task(link, future, {future}) or set(_targets(link)) - {future} for link in self)

    def is_read_in_vain(self, future: Any) -> bool:
        """Return whether the reader of the future may be the callback of an ended wait, which tells nobody."""
        is_callback = asyncio._get_running_loop() is not None and asyncio.current_task() is None
        return is_callback and any(map(_is_relay, self.copy())) and self.waited_since(future) == math.inf


def _wakes_task(callback: Any, future: Any, seen: set[Any]) -> bool:
    if (task := _task_of(callback)) is not None:
        return task._fut_waiter is future
    for target in _targets(callback):
        if target not in seen:
            seen.add(target)
            if any(_wakes_task(later, target, seen) for later, _ in getattr(target, "_callbacks", None) or ()):
                return True
    return _stops_loop(callback)


def _is_task(value: Any) -> bool:
    # asyncio's task in pure Python is no subclass of `asyncio.Task`.
    return hasattr(type(value), "get_coro") and asyncio.isfuture(value)


def _task_of(callback: Any) -> Any:
    owner = getattr(callback, "__self__", None)
    return owner if _is_task(owner) else None


def _stops_loop(callback: Any) -> bool:
    return "run_until_complete" in getattr(callback, "__qualname__", "")


def _is_relay(callback: Any) -> bool:
    names = getattr(callback.func if isinstance(callback, partial) else callback, "__globals__", None)
    return names is _RELAYING[0] or names is _RELAYING[1]


def _targets(callback: Any) -> Iterator[Any]:
    """Yield the pending futures that a callback of asyncio can complete."""
    for value in _held_by(callback) if _is_relay(callback) else ():
        # `as_completed` passes results through a queue.
        for one in list(value._getters) if isinstance(value, asyncio.Queue) else [value]:  # type: ignore[attr-defined]
            if asyncio.isfuture(one) and not _is_task(one) and not one.done():
                yield one


def _held_by(callback: Any) -> Iterator[Any]:
    if isinstance(callback, partial):
        yield from callback.args
    elif hasattr(callback, "__self__"):
        yield from list(vars(callback.__self__).values())
    else:
        for cell in callback.__closure__ or ():
            with suppress(ValueError):  # The variable has no value yet.
                yield cell.cell_contents
