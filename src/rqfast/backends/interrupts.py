"""Tells an exception that was raised into a thread from one of the code that it was running."""

from __future__ import annotations

import dis
import inspect
import signal
import traceback
from types import FrameType


def is_interrupt(error: Exception) -> bool:
    """Return True if a signal handler or another thread has raised this, for example to end a job that takes too long.

    Its class says nothing, because a handler for SIGALRM often raises the TimeoutError that a socket raises too.
    """
    handlers = {getattr(signal.getsignal(number), "__code__", None) for number in signal.valid_signals()}
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    return any(frame.f_code in handlers or _takes_frame(frame) for frame in frames) or _is_from_other_thread(error)


def _takes_frame(frame: FrameType) -> bool:
    """Recognize a handler that is wrapped or has removed itself. It gets the interrupted frame as an argument."""
    names, more, _, values = inspect.getargvalues(frame)
    rest = values.get(more or "")
    return any(type(one) is FrameType for one in (*map(values.get, names), *(rest if type(rest) is tuple else ())))


def _is_from_other_thread(error: Exception) -> bool:
    """`PyThreadState_SetAsyncExc` takes only a class. Its exception has no arguments, and no `raise` statement."""
    trace = error.__traceback__
    while trace is not None and trace.tb_next is not None:
        trace = trace.tb_next
    instruction = b"" if trace is None else trace.tb_frame.f_code.co_code[trace.tb_lasti : trace.tb_lasti + 1]
    return not error.args and dis.opmap["RAISE_VARARGS"] not in instruction
