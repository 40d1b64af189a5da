"""Decides what the return value of a handler means."""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Generator, ValuesView
from typing import Any

from ..outcomes import ACK, OUTCOMES, Ack, Drop, Outcome

# Such a value shows that the handler's work has not run yet.
UNFINISHED = (Awaitable, Generator, AsyncGenerator, map, filter)
CONTAINERS = (list, tuple, set, deque, ValuesView)


def result_of(value: Any) -> BaseException:
    """Return the outcome that a value stands for, or an error if it shows that the message is not done."""
    if value is None or value is Ack:
        return ACK
    if isinstance(value, OUTCOMES) or (isinstance(value, Exception) and not isinstance(value, Outcome)):
        return value
    if value is Drop:
        return Drop()
    mistake = _mistake(value)
    return ACK if mistake is None else TypeError(f"the handler returned {mistake}")


def _mistake(value: Any) -> str | None:
    if value is False:
        return "False, which means a failure"
    if isinstance(value, type) and issubclass(value, BaseException):
        return f"the class {value.__name__}; use {value.__name__}(..)"
    if isinstance(value, UNFINISHED):
        return f"a {type(value).__name__} object, whose work has not run; await it or iterate over it"
    if isinstance(value, BaseException):
        return type(value).__name__
    # A trailing comma makes a tuple, and `asyncio.gather` can return exceptions.
    items = value.values() if isinstance(value, dict) else value
    for item in items if isinstance(items, CONTAINERS) else ():
        if isinstance(item, BaseException):
            return f"a {type(value).__name__} with {type(item).__name__} in it; return or raise that instead"
    return None


def lists_outcomes(value: Any) -> bool:
    """Return whether a value is a list with an outcome or a failure, and not only with other values."""
    return isinstance(value, list | tuple) and any(one is None or result_of(one) is not ACK for one in value)


def result_of_batch(value: Any, count: int, has_listed_outcomes: bool) -> BaseException | list[BaseException]:
    """Like `result_of`, for a handler that got `count` messages. A list of that length has a result for each.

    Args:
        has_listed_outcomes: whether this handler has returned lists of outcomes. An empty list is then a failure.
    """
    if not isinstance(value, list | tuple):
        return result_of(value)
    if len(value) == count:
        return [result_of(one) for one in value]
    if not (lists_outcomes(value) if value else has_listed_outcomes):
        return ACK
    # Outcomes show that it has skipped a message. A split finds that one.
    return TypeError(
        f"a batch handler must return one outcome, or one for each of its {count} messages, got {len(value)}"
    )
