"""Recognizes exceptions that come from outside the running code: from a signal handler or another thread."""

from __future__ import annotations

import dis
import inspect
import signal
import traceback
from contextlib import suppress
from functools import partial
from types import FrameType


def is_interrupt(error: Exception) -> bool:
    """Return True if a signal handler or another thread has raised this, for example to end a job that takes too long.

    Its class says nothing, because a handler for SIGALRM often raises the TimeoutError that a socket raises too.
    """
    handlers = {_code_of(signal.getsignal(number)) for number in signal.valid_signals()}
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    return any(frame.f_code in handlers or _takes_frame(frame) for frame in frames) or _is_from_other_thread(error)


def _code_of(handler: object) -> object:
    if isinstance(handler, partial):
        return _code_of(handler.func)
    return getattr(handler, "__code__", None) or getattr(type(handler).__call__, "__code__", None)


def _takes_frame(frame: FrameType) -> bool:
    """Recognize a handler that is wrapped or has removed itself. It gets the interrupted frame as an argument."""
    names, more, _, values = inspect.getargvalues(frame)
    rest = values.get(more or "")
    return any(type(one) is FrameType for one in (*map(values.get, names), *(rest if type(rest) is tuple else ())))


def _is_from_other_thread(error: Exception) -> bool:
    """`PyThreadState_SetAsyncExc` takes only a class. It calls that without arguments, and no `raise` runs."""
    trace = error.__traceback__
    while trace is not None and trace.tb_next is not None:
        trace = trace.tb_next
    instruction = b"" if trace is None else trace.tb_frame.f_code.co_code[trace.tb_lasti : trace.tb_lasti + 1]
    # The parser of aiohttp is compiled, so its errors have no `raise` either.
    if dis.opmap["RAISE_VARARGS"] in instruction or type(error).__module__.startswith("aiohttp."):
        return False
    # The class may fill in a message by itself, as that of RQ does. Or it may need arguments.
    with suppress(Exception):
        return len(error.args) == len(type(error)().args)
    return False
