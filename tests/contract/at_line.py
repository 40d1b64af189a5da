"""Runs code before a given line of an rqfast call, as a signal handler could."""

from __future__ import annotations

import itertools
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from types import FrameType
from typing import Any

import rqfast

PACKAGE = str(Path(rqfast.__file__).parent)
# On its last lines, a claim only hands its lease to the caller. After Ctrl-C there, the lease has to expire.
LAST_LINES = 20


def interrupt() -> None:
    """Do what Ctrl-C does."""
    raise KeyboardInterrupt


def run_at_line(number: int, call: Callable[[], object], inside: Callable[[], object]) -> bool:
    """Run `call`, and `inside` before the line with this number. Return False if the call executes fewer lines."""
    lines = itertools.count()
    has_run = False

    def trace(frame: FrameType, event: str, argument: object) -> Any:
        nonlocal has_run
        if not frame.f_code.co_filename.startswith(PACKAGE):
            return None
        if event == "line" and next(lines) == number:
            has_run = True
            inside()
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        call()
    finally:
        sys.settrace(before)
    return has_run


def run_at_each_line(call: Callable[[], object], inside: Callable[[], object]) -> Iterator[int]:
    """Run `call` repeatedly, with `inside` before a different line each time. Yield each line's number."""
    for number in itertools.count():
        if not run_at_line(number, call, inside):
            return
        yield number
