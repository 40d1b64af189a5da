"""Recognizes exceptions of signal handlers. In doubt, an exception is an ordinary error."""

from __future__ import annotations

import inspect
import signal
import sys
import traceback
from collections.abc import Collection, Iterator
from functools import partial
from types import FrameType

_SIGNALS = tuple(signal.valid_signals())
_OWN_MODULES = __name__.partition(".")[0] + "."


class LostInterrupt(RuntimeError):
    """A stand-in for an exception that a library has swallowed."""


def is_foreign(error: Exception, libraries: Collection[str]) -> bool:
    """Return True if code that calls only rqfast, the standard library and these libraries cannot have raised this.

    So a signal handler or another thread has raised it, for example to end a job that takes too long.
    """
    package = type(error).__module__.partition(".")[0]
    is_known = package in sys.stdlib_module_names or package in libraries or f"{package}." == _OWN_MODULES
    return not is_known or bool(_frames_of_handlers(error))


def raise_interrupt(error: BaseException) -> None:
    """Raise the exception of a signal handler, if this error is one or was caused by one.

    Call it first in an `except` block that ignores its error, tries again, or raises another one. The class of an error
    says nothing, because a handler for SIGALRM often raises the TimeoutError that a socket raises too.
    """
    if (interrupt := find_interrupt(error)) is not None:
        raise interrupt from interrupt.__cause__  # The errors that wrapped it would only mislead.


def find_interrupt(error: BaseException) -> BaseException | None:
    """Return the exception that `raise_interrupt` would raise, or None."""
    return next((one for one in _with_causes(error) if isinstance(one, LostInterrupt) or _is_from_handler(one)), None)


def suspected_interrupt(error: BaseException) -> BaseException | None:
    """Return the cause of this error that may be an interrupt. It is one if the same work succeeds the next time."""
    # pydantic keeps only the text of an exception that was raised while it wrote JSON.
    return next((one for one in _with_causes(error) if type(one).__name__ == "PydanticSerializationError"), None)


def _with_causes(error: BaseException | None) -> Iterator[BaseException]:
    seen: set[int] = set()
    while error is not None and id(error) not in seen:
        yield error
        seen.add(id(error))
        error = error.__cause__


def _is_from_handler(error: BaseException) -> bool:
    return any(map(_was_called_for_signal, _frames_of_handlers(error)))


def _frames_of_handlers(error: BaseException) -> list[FrameType]:
    """Return the frames of its traceback whose function is set as a signal handler."""
    # Leave out the frames of rqfast. Most errors have no others, so they need no search. And reading the arguments of
    # the frame that has caught the error would put the two in a reference cycle.
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__) if not _is_own(frame)]
    if not frames:
        return []
    handlers = {_code_of(handler) for handler in map(signal.getsignal, _SIGNALS) if callable(handler)}
    return [frame for frame in frames if frame.f_code in handlers]


def _is_own(frame: FrameType) -> bool:
    return str(frame.f_globals.get("__name__")).startswith(_OWN_MODULES)


def _code_of(handler: object) -> object:
    if isinstance(handler, partial):
        return _code_of(handler.func)
    return getattr(handler, "__code__", None) or getattr(type(handler).__call__, "__code__", None)


def _was_called_for_signal(handler: FrameType) -> bool:
    """Tell a signal from an ordinary call of its handler. Python passes the frame that the handler has interrupted."""
    names, more, _, values = inspect.getargvalues(handler)
    rest = values.get(more or "")
    arguments = (*map(values.get, names), *(rest if type(rest) is tuple else ()))
    return handler.f_back is not None and any(one is handler.f_back for one in arguments)
