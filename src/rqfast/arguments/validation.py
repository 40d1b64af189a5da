"""Validate arguments before anything is sent. All backends share these checks."""

from __future__ import annotations

import inspect
import math
from collections.abc import Callable, Iterable, Mapping
from datetime import timedelta
from enum import Enum
from typing import Any

import orjson

from .. import _core
from ..errors import ConfigError, InvalidMessage
from ..interrupts import raise_interrupt
from .collecting import collect

INT64 = 1 << 63
MAX_HEADERS = 64 * 1024
MAX_REASON = 64 * 1024
MAX_EVENT = _core.MAX_EVENT_SIZE
# All saved steps of a message are read together.
MAX_STEP_RESULT = 256 * 1024
MAX_CLAIM = 100_000
MAX_PAGE = 10_000
# Constants, because creating a union takes longer than the check.
HEADER_TYPES = str | int | float | bool
NUMBER_TYPES = int | float


def integer(value: Any, argument: str) -> int:
    """Return an int that fits in 64 bits."""
    if isinstance(value, bool) or not isinstance(value, int):
        raise TypeError(f"{argument} must be an int, got {type(value).__name__}")
    if not -INT64 <= value < INT64:
        raise InvalidMessage(f"{argument} must fit in 64 bits, got {value}", argument)
    return value


def _between(value: Any, argument: str, low: int, high: int) -> int:
    if not low <= integer(value, argument) <= high:
        raise InvalidMessage(f"{argument} must be between {low} and {high:,}, got {value}", argument)
    return int(value)


def boolean(value: Any, argument: str) -> bool:
    """Return True or False."""
    if not isinstance(value, bool):
        raise TypeError(f"{argument} must be a bool, got {type(value).__name__}")
    return value


def seconds(value: Any, argument: str, *, positive: bool = False) -> float:
    """Return a duration in seconds. It must be finite, and 0 or more, or above 0 if `positive`."""
    if isinstance(value, timedelta):
        value = value.total_seconds()
    if isinstance(value, bool) or not isinstance(value, NUMBER_TYPES):
        raise TypeError(f"{argument} must be a number of seconds or a timedelta, got {type(value).__name__}")
    try:
        number = float(value)
    except OverflowError:
        raise InvalidMessage(f"{argument} is too large: {value}", argument) from None
    if not math.isfinite(number) or number < 0 or (positive and number == 0):
        raise InvalidMessage(
            f"{argument} must be {'above 0' if positive else '0 or more'} and finite, got {value!r}", argument
        )
    return number


def priority(value: Any, argument: str = "priority") -> int:
    """Return a priority between 0 and 4."""
    return _between(value, argument, 0, 4)


def headers(value: Any) -> str | None:
    """Return headers as JSON text, or None if there are none. Values are str, int, float, bool or None."""
    if value is None:
        return None
    if not isinstance(value, Mapping):
        raise TypeError(f"headers must be a dict, got {type(value).__name__}")
    plain = {}
    size = 0
    for name, item in value.items():
        _header(name, item)
        # orjson crashes if a signal handler raises while it reads an enum, or if it runs out of memory.
        plain[name] = item = item.value if type(item) is not str and isinstance(item, Enum) else item
        size += len(name) + (len(item) if isinstance(item, str) else 1) + len('"":,')
        if size > 2 * MAX_HEADERS:
            raise InvalidMessage(f"headers must be at most 64 KiB, got {size:,} bytes or more", "headers")
    if not value:
        return None
    try:
        text = orjson.dumps(plain, option=orjson.OPT_PASSTHROUGH_SUBCLASS)
    except TypeError as error:
        # orjson says "key must be str" also for a subclass of str.
        kind = next((type(name).__name__ for name in plain if type(name) is not str), None)
        cause = f"each name must be a plain str, got {kind}" if kind else error
        raise InvalidMessage(f"headers cannot be stored: {cause}", "headers") from None
    if len(text) > MAX_HEADERS:
        raise InvalidMessage(f"headers must be at most 64 KiB, got {len(text):,} bytes", "headers")
    return text.decode()


def _header(name: Any, item: Any) -> None:
    if not isinstance(name, str):
        raise TypeError(f"the name of a header must be a str, got {type(name).__name__}")
    if item is not None and not isinstance(item, HEADER_TYPES):
        raise TypeError(f"header {name[:200]!r} must be a str, int, float, bool or None, got {type(item).__name__}")
    if isinstance(item, float) and not math.isfinite(item):
        raise InvalidMessage(f"header {name[:200]!r} must be a finite number, got {item}", "headers")
    if isinstance(item, int) and not -INT64 <= item < INT64:
        raise InvalidMessage(f"header {name[:200]!r} must fit in 64 bits", "headers")


def limit(value: Any) -> int:
    """Return the `limit` of a claim."""
    return _between(value, "limit", 1, MAX_CLAIM)


def validate_page_size(value: Any) -> int:
    """Return the number of rows on a page."""
    return _between(value, "limit", 1, MAX_PAGE)


def at_least_one(value: Any, argument: str) -> int:
    """Return a number of 1 or more."""
    if integer(value, argument) < 1:
        raise InvalidMessage(f"{argument} must be 1 or more, got {value}", argument)
    return int(value)


def validate_choice(value: Any, known: tuple[str, ...], argument: str) -> None:
    """Raise an error unless `value` is one of the known words."""
    if not isinstance(value, str):
        raise TypeError(f"{argument} must be a str, got {type(value).__name__}")
    if value not in known:
        raise InvalidMessage(f"{argument} must be one of {', '.join(known)}, got {value!r}", argument)


def seqs(value: Any) -> list[int]:
    """Return message ids in ascending order, without duplicates."""
    if isinstance(value, str | bytes | dict) or not isinstance(value, Iterable):
        raise TypeError(f"seqs must be a list of int, got {type(value).__name__}")
    return sorted({integer(seq, "an item of seqs") for seq in collect(value, "seqs")})


def wait(value: Any) -> float:
    """Return how long a claim waits, in seconds. None means forever."""
    return math.inf if value is None else seconds(value, "wait")


def lease(value: Any, argument: str = "lease") -> _core.Lease[Any]:
    if not isinstance(value, _core.Lease):
        raise TypeError(f"{argument} must be a Lease, got {type(value).__name__}")
    return value


def step_result(name: str, result: Any, encode: Callable[[Any], str | bytes] | None = None) -> str:
    """Return the result of a step as JSON, like an event. Up to 256 KiB can be saved."""
    try:
        try:
            text = _core.make_publish(name, result).text.encode()
        except TypeError as error:
            raise_interrupt(error)
            # The queue's encoder comes second, because it may know only the queue's events.
            if encode is None:
                raise
            text = _core.make_publish(name, result, encode=encode).text.encode()
    except InvalidMessage as error:
        raise InvalidMessage(f"the result of step {name!r} cannot be saved: {error}", "result") from error
    except Exception as error:
        raise_interrupt(error)
        raise TypeError(f"the result of step {name!r} must be JSON, so that it can be saved: {error}") from error
    if len(text) > MAX_STEP_RESULT:
        raise InvalidMessage(
            f"the result of step {name!r} must have at most {MAX_STEP_RESULT:,} bytes, got {len(text):,}; store it "
            "elsewhere, and return where it is",
            "result",
        )
    return text.decode()


def reason(value: Any) -> str:
    """Return the reason of a dead letter, cut to 65,536 characters. The database must be able to store it."""
    if not isinstance(value, str):
        raise TypeError(f"reason must be a str, got {type(value).__name__}")
    start = value[:MAX_REASON]
    try:
        start.encode()
    except UnicodeEncodeError:
        raise InvalidMessage("reason contains a lone surrogate, which cannot be stored", "reason") from None
    return start


def short_reason(value: Any) -> str:
    """Check the reason of a `dead_letter` call, and cut it to 64 KiB."""
    return shortened_reason(reason(value))


def shortened_reason(value: str) -> str:
    """Cut the reason of a handler's `Dead` to 64 KiB.  A long reason must not prevent the dead letter."""
    return value[:MAX_REASON].encode()[:MAX_REASON].decode(errors="ignore")


def validate_exclusive(statements: Any) -> None:
    """Raise an error if a call has `connection=` and `with_statements=`."""
    if statements:
        raise InvalidMessage(
            "with_statements= cannot be used with connection=; run the statements on the connection", "with_statements"
        )


def validate_publish_many(atomic: Any, statements: Any, resume: Any, progress: Any, trust_position: Any) -> None:
    """Raise an error if the options of a `publish_many` do not go together."""
    if statements and not atomic:
        raise InvalidMessage("with_statements= needs atomic=True", "with_statements")
    if atomic and resume is not None:
        raise InvalidMessage("pass either atomic=True or resume=, not both", "resume")
    if not isinstance(trust_position, bool):
        raise TypeError(f"trust_position must be True or False, got {type(trust_position).__name__}")
    if trust_position and resume is None:
        raise InvalidMessage("trust_position=True needs resume=", "trust_position")
    if inspect.iscoroutinefunction(progress):
        raise TypeError("progress must be a plain function, got an async one")
    if progress is not None and not callable(progress):
        raise TypeError(f"progress must be a function that takes a number, got {type(progress).__name__}")


def option_seconds(value: Any, option: str, *, positive: bool = True) -> float:
    """Return a duration that was passed as an option."""
    try:
        return seconds(value, option, positive=positive)
    except (TypeError, InvalidMessage) as error:
        raise ConfigError(str(error)) from None


def option_count(value: Any, option: str) -> int:
    """Return a number of 1 or more that was passed as an option."""
    if isinstance(value, bool) or not isinstance(value, int) or value < 1:
        raise ConfigError(f"{option} must be an int of 1 or more, got {value!r}")
    return value


def option_name(value: Any, option: str) -> str:
    """Return a name that was passed as an option."""
    try:
        return _core.check_id(value, option)
    except (TypeError, InvalidMessage) as error:
        raise ConfigError(str(error)) from None


def option_callable(value: Any, option: str) -> None:
    """Raise an error unless an option is a function or None."""
    if value is not None and not callable(value):
        raise ConfigError(f"{option} must be a function or None, got {type(value).__name__}")
