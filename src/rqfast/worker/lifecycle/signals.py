"""Stops a worker on SIGTERM, SIGINT and a hang-up."""

from __future__ import annotations

import asyncio
import errno
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)
# Windows has no such signal.
HANG_UPS = (signal.SIGHUP,) if hasattr(signal, "SIGHUP") else ()

# The handlers that a running worker has replaced.
_replaced: dict[int, Any] = {}
# The signal mask of a thread while it forks.
_forking = threading.local()


@contextmanager
def stop_on_signals(loop: asyncio.AbstractEventLoop, stop: Callable[[], None]) -> Iterator[None]:
    """Call `stop` on the loop for each SIGTERM and SIGINT. Restore the former handlers at the end.

    A hang-up counts only as the first signal. A terminal that closes can send several, and must not cut the grace.
    Python allows signal handlers only in the main thread. In other threads, this does nothing.
    """
    if threading.current_thread() is not threading.main_thread():
        yield
        return

    has_signal = False

    def on_signal(is_hang_up: bool = False) -> None:
        nonlocal has_signal
        is_repeated, has_signal = has_signal, True
        _leave_closed_terminal()
        if not (is_hang_up and is_repeated):
            stop()

    def handle(number: int, frame: Any) -> None:
        loop.call_soon_threadsafe(on_signal)

    for number in STOP_SIGNALS:
        _replaced[number] = signal.getsignal(number)
        try:
            loop.add_signal_handler(number, on_signal)
        except NotImplementedError:  # Windows
            signal.signal(number, handle)
    catch_hang_up(lambda: loop.call_soon_threadsafe(on_signal, True))
    try:
        yield
    finally:
        for number in STOP_SIGNALS:
            with suppress(NotImplementedError):
                loop.remove_signal_handler(number)
        _restore_handlers()


class _HangUp:
    """A handler for SIGHUP. It does nothing once the user's code has set its own."""

    def __init__(self, callback: Callable[[], object]) -> None:
        self._callback = callback

    def __call__(self, number: int, frame: Any) -> None:
        # The user's handler may call the one that it has replaced.
        if isinstance(signal.getsignal(number), _HangUp):
            _leave_closed_terminal()
            self._callback()


def catch_hang_up(callback: Callable[[], object]) -> None:
    """Call `callback` for SIGHUP, unless the program has its own handler or ignores it, as under nohup."""
    for number in HANG_UPS:
        if signal.getsignal(number) == signal.SIG_DFL:
            signal.signal(number, _HangUp(callback))


def _leave_closed_terminal() -> None:
    """Discard the output to a terminal that has closed. Otherwise each `print` would make a handler fail."""
    for descriptor in (1, 2) if HANG_UPS else ():
        try:
            os.get_terminal_size(descriptor)
        except OSError as error:
            if error.errno in (errno.EIO, errno.ENXIO):
                with suppress(OSError), open(os.devnull, "wb") as nothing:
                    os.dup2(nothing.fileno(), descriptor)


def _restore_handlers() -> None:
    for hang_up in HANG_UPS:
        if isinstance(signal.getsignal(hang_up), _HangUp):
            signal.signal(hang_up, signal.SIG_DFL)
    while _replaced:
        number, handler = _replaced.popitem()
        if handler is not None:
            signal.signal(number, handler)


if sys.platform != "win32" and hasattr(os, "register_at_fork"):
    # A forked process would ignore SIGTERM and pass it to the worker's loop. So a handler that ends a
    # multiprocessing.Pool would stop its own worker. Signals wait until the new process has its former handlers.

    def _block() -> None:
        _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS + HANG_UPS) if _replaced else None

    def _unblock() -> None:
        if _forking.mask is not None:
            signal.pthread_sigmask(signal.SIG_SETMASK, _forking.mask)

    def _reset_in_child() -> None:
        if _replaced:
            signal.set_wakeup_fd(-1)
            _restore_handlers()
        _unblock()

    os.register_at_fork(before=_block, after_in_parent=_unblock, after_in_child=_reset_in_child)
