"""Texts for people: exceptions, numbers, times and names."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, datetime
from traceback import format_exception
from types import TracebackType

MAX_LENGTH = 2000
MAX_CAUSE = 300
MAX_TRACEBACK = 8000
MINUTE, HOUR, DAY = 60, 3600, 86400
# A pattern for a character of the blocks that Unicode reserves for right-to-left scripts, with their digits.
RIGHT_TO_LEFT = r"[\u0590-\u08ff\ufb1d-\ufdff\ufe70-\ufefc\U00010800-\U00010fff\U0001e800-\U0001efff]"

# The package whose frames are removed from a handler's traceback.
WORKER_PACKAGE = __name__.partition(".")[0] + "."


def describe_exception(error: BaseException) -> str:
    """Return the type and the message of an exception, shortened. This never fails.

    >>> describe_exception(ValueError("no such order"))
    'ValueError: no such order'
    """
    kind = type(error).__qualname__
    try:
        message = _describe_group(error) if isinstance(error, BaseExceptionGroup) else str(error)
    except KeyboardInterrupt:
        raise
    except BaseException as failure:
        message = f"(str() failed with {type(failure).__qualname__})"
    text = f"{kind}: {message}" if message else kind
    if len(text) > MAX_LENGTH:
        text = text[: MAX_LENGTH - 2] + ".."
    return storable(text)


def _describe_group(group: BaseExceptionGroup[BaseException]) -> str:
    """Name the causes in the first line, by which dead letters are grouped. The order of the failures is left out."""
    causes, pending = set(), list(group.exceptions)
    while pending:
        error = pending.pop()
        if isinstance(error, BaseExceptionGroup):
            pending += error.exceptions
        else:
            kind, colon, message = describe_exception(error).partition(": ")
            causes.add(kind + colon + "".join(message.strip().splitlines()[:1])[:MAX_CAUSE])
    return "; ".join(sorted(causes)) + (f" ({group.message})" if group.message else "")


def describe_traceback(error: BaseException) -> str | None:
    """Return the traceback of a handler's exception and its causes, shortened and without local variables."""
    if error.__traceback__ is None:
        return None
    try:
        parts = format_exception(*handler_exc_info(error))
    except KeyboardInterrupt:
        raise
    except BaseException:  # The attributes of an exception can run the user's code. The message must still be settled.
        return None
    # One long message must not push out the frames.
    text = "".join(_without_middle(part, MAX_LENGTH) for part in parts)
    return _without_middle(storable(text).rstrip(), MAX_TRACEBACK)


def _without_middle(text: str, length: int) -> str:
    gap = "\n  [..]\n"
    half = (length - len(gap)) // 2
    return text if len(text) <= length else text[:half] + gap + text[-half:]


def storable(text: str) -> str:
    """Escape lone surrogates and NUL, which no database can store as text."""
    return text.encode("utf-8", "backslashreplace").decode().replace("\0", "\\x00")


def describe_for_log(error: BaseException) -> str:
    r"""Return the type and the message of an exception on one line, without control characters.

    >>> describe_for_log(ValueError("\x1b[31mred"))
    'ValueError: \\x1b[31mred'
    """
    return escape_control_characters(describe_exception(error))


def escape_control_characters(text: str) -> str:
    """Replace line breaks and other control characters by escapes."""
    return "".join(c if c.isprintable() else c.encode("unicode_escape").decode() for c in text)


def handler_exc_info(error: BaseException) -> tuple[type[BaseException], BaseException, TracebackType | None]:
    """Return a value for `exc_info=` whose traceback starts in the handler, not in the worker."""
    trace = error.__traceback__
    while trace is not None and str(trace.tb_frame.f_globals.get("__name__", "")).startswith(WORKER_PACKAGE):
        trace = trace.tb_next
    return type(error), error, trace or error.__traceback__


def describe_queue(queue: str | None) -> str:
    """Name a queue in a sentence. None and "" are the default queue."""
    return f"queue {queue}" if queue else "the default queue"


def count(number: int, one: str, many: str | None = None) -> str:
    """Return a number with its noun, such as "1 message" or "2,000 messages"."""
    return f"{number:,} {one if number == 1 else many or one + 's'}"


def age(seconds: float) -> str:
    """Return a duration in the unit that suits it."""
    if seconds < MINUTE:
        return f"{seconds:,.1f} s"
    if seconds < HOUR:
        return f"{seconds / MINUTE:,.0f} min"
    if seconds < DAY:
        return f"{seconds / HOUR:,.1f} h"
    return f"{seconds / DAY:,.1f} days"


def timestamp(seconds: float | None) -> str:
    """Return a time in UTC, or "never" if it is beyond the calendar."""
    if seconds is None:
        return ""
    try:
        return datetime.fromtimestamp(seconds, UTC).strftime("%Y-%m-%d %H:%M:%S")
    except ValueError, OverflowError, OSError:
        return "never"


def brief(seconds: float | None) -> str:
    """Return a time in UTC, without the date if it is today."""
    text = timestamp(seconds)
    day, _, clock = text.partition(" ")
    return clock if clock and day == datetime.now(UTC).strftime("%Y-%m-%d") else text


def amount(value: float) -> str:
    """Round a number, but never to 0.

    >>> amount(1234.5), amount(2.54), amount(0.0312), amount(0)
    ('1,234', '2.5', '0.031', '0')
    """
    return f"{value:,.0f}" if value >= 10 else f"{value:.2g}"


def rate(number: float, seconds: float) -> str:
    """Return how many there were per second."""
    value = number / max(seconds, 1e-9)
    return f"{value:,.0f}/s" if value >= 10 else f"{value:,.1f}/s"


def listed(names: Iterable[str]) -> str:
    """Return names for an error message, shortened."""
    text = ", ".join(names)
    return text if len(text) <= 300 else text[:300] + ".."
