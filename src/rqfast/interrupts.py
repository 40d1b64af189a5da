"""Recognizes exceptions that come from outside the running code: from a signal handler or another thread."""

from __future__ import annotations

import dis
import inspect
import signal
import traceback
from collections.abc import Iterator
from functools import partial
from types import FrameType

_SIGNALS = tuple(signal.valid_signals())
_OWN_MODULES = __name__.partition(".")[0] + "."


class LostInterrupt(RuntimeError):
    """A stand-in for an exception that a library has swallowed."""


def is_interrupt(error: Exception) -> bool:
    """Return True if a signal handler or another thread has raised this, for example to end a job that takes too long.

    Its class says nothing, because a handler for SIGALRM often raises the TimeoutError that a socket raises too.
    """
    return _is_from_handler(error) or _is_from_other_thread(error)


def raise_interrupt(error: BaseException) -> None:
    """Raise the exception of a signal handler, if this error is one or was caused by one.

    Call it first in an `except` block that ignores its error, tries again, or raises another one. It does not look for
    exceptions from other threads, because an error of C code or of a future can look the same.
    """
    if (interrupt := find_interrupt(error)) is not None:
        raise interrupt from interrupt.__cause__  # The errors that wrapped it would only mislead.


def find_interrupt(error: BaseException) -> BaseException | None:
    """Return the exception that `raise_interrupt` would raise, or None."""
    return next((one for one in _with_causes(error) if isinstance(one, LostInterrupt) or _is_from_handler(one)), None)


def suspected_interrupt(error: BaseException) -> BaseException | None:
    """Return the cause of this error that may be an interrupt. It is one if the same work succeeds the next time."""
    for one in _with_causes(error):
        # pydantic keeps only the text of an exception that was raised while it wrote JSON.
        if type(one).__name__ == "PydanticSerializationError" or _is_from_other_thread(one):
            return one
    return None


def _with_causes(error: BaseException | None) -> Iterator[BaseException]:
    seen: set[int] = set()
    while error is not None and id(error) not in seen:
        yield error
        seen.add(id(error))
        error = error.__cause__


def _is_from_handler(error: BaseException) -> bool:
    # Leave out the frames of rqfast. Most errors have no others, so they need no search. And reading the arguments of
    # the frame that has caught the error would put the two in a reference cycle.
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__) if not _is_own(frame)]
    if not frames:
        return False
    handlers = {_code_of(handler) for handler in map(signal.getsignal, _SIGNALS) if callable(handler)}
    return any(frame.f_code in handlers or _takes_frame(frame) for frame in frames)


def _is_own(frame: FrameType) -> bool:
    return str(frame.f_globals.get("__name__")).startswith(_OWN_MODULES)


def _code_of(handler: object) -> object:
    if isinstance(handler, partial):
        return _code_of(handler.func)
    code = getattr(handler, "__code__", None) or getattr(type(handler).__call__, "__code__", None)
    # All functions with the same decorator share the code of its wrapper. `_takes_frame` recognizes those handlers.
    return None if code is None or code.co_flags & inspect.CO_VARARGS else code


def _takes_frame(frame: FrameType) -> bool:
    """Recognize a handler that is wrapped or has removed itself. It gets the interrupted frame as an argument."""
    names, more, _, values = inspect.getargvalues(frame)
    rest = values.get(more or "")
    return any(type(one) is FrameType for one in (*map(values.get, names), *(rest if type(rest) is tuple else ())))


def _is_from_other_thread(error: BaseException) -> bool:
    """`PyThreadState_SetAsyncExc` takes only a class. It calls that without arguments, and no `raise` runs."""
    trace = error.__traceback__
    while trace is not None and trace.tb_next is not None:
        trace = trace.tb_next
    instruction = b"" if trace is None else trace.tb_frame.f_code.co_code[trace.tb_lasti : trace.tb_lasti + 1]
    # The parser of aiohttp is compiled, so its errors have no `raise` either.
    if dis.opmap["RAISE_VARARGS"] in instruction or type(error).__module__.startswith("aiohttp."):
        return False
    # The class may fill in a message by itself, as that of RQ does. Or it may need arguments.
    try:
        return len(error.args) == len(type(error)().args)
    except Exception as failure:
        raise_interrupt(failure)
        return False
