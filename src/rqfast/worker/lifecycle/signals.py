"""Stops a worker on SIGTERM and SIGINT."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

STOP_SIGNALS = (signal.SIGTERM, signal.SIGINT)

# The handlers that a running worker has replaced.
_replaced: dict[int, Any] = {}
# The signal mask of a thread while it forks.
_forking = threading.local()


@contextmanager
def stop_on_signals(loop: asyncio.AbstractEventLoop, stop: Callable[[], None]) -> Iterator[None]:
    """Call `stop` on the loop for each SIGTERM and SIGINT. Restore the former handlers at the end.

    Python allows signal handlers only in the main thread. In other threads, this does nothing.
    """
    if threading.current_thread() is not threading.main_thread():
        yield
        return

    def handle(number: int, frame: Any) -> None:
        loop.call_soon_threadsafe(stop)

    for number in STOP_SIGNALS:
        _replaced[number] = signal.getsignal(number)
        try:
            loop.add_signal_handler(number, stop)
        except NotImplementedError:  # Windows
            signal.signal(number, handle)
    try:
        yield
    finally:
        for number in STOP_SIGNALS:
            with suppress(NotImplementedError):
                loop.remove_signal_handler(number)
        _restore_handlers()


def _restore_handlers() -> None:
    while _replaced:
        number, handler = _replaced.popitem()
        if handler is not None:
            signal.signal(number, handler)


if sys.platform != "win32" and hasattr(os, "register_at_fork"):
    # A forked process would ignore SIGTERM and pass it to the worker's loop. So a handler that ends a
    # multiprocessing.Pool would stop its own worker. Signals wait until the new process has its former handlers.

    def _block() -> None:
        _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, STOP_SIGNALS) if _replaced else None

    def _unblock() -> None:
        if _forking.mask is not None:
            signal.pthread_sigmask(signal.SIG_SETMASK, _forking.mask)

    def _reset_in_child() -> None:
        if _replaced:
            signal.set_wakeup_fd(-1)
            _restore_handlers()
        _unblock()

    os.register_at_fork(before=_block, after_in_parent=_unblock, after_in_child=_reset_in_child)
