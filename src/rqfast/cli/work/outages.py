"""Keeps an outage of the database from ending `rqfast work` at its start. A worker that has started waits by itself."""

from __future__ import annotations

import asyncio
import atexit
import logging
import os
import sys
from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

import typer

from ...worker.lifecycle.signals import stop_on_signals
from ...worker.outages import MAX_BACKOFF, OUTAGES, comes_from_outage
from ..common.exit_codes import UNAVAILABLE
from .supervisor import NO_DATABASE

log = logging.getLogger("rqfast.work")

T = TypeVar("T")


class StartRetries:
    """Repeats the start of a worker.

    The user's module and hooks run only once in a process. A second run would find their clients closed, or double
    their threads. So a start that fails in them, or after them, is repeated in a new process.

    Args:
        is_wanted: False in a burst, and once the worker has started.
        is_supervised: Exit after each failure. The supervisor starts the new process.
    """

    def __init__(self, is_wanted: bool, is_supervised: bool) -> None:
        self.is_wanted: bool = is_wanted
        self._is_supervised = is_supervised
        self._is_stopped = False
        # The folder and the environment, before the user's module changes them.
        # None means that this process cannot replace itself.
        self._origin: tuple[str, dict[str, str]] | None = None
        # Windows cannot replace a process. A program that has made up the arguments may do other things too.
        if os.name == "posix" and sys.argv[1:] == sys.orig_argv[1 - len(sys.argv) :]:
            with suppress(FileNotFoundError):  # The working folder is gone.
                self._origin = os.getcwd(), dict(os.environ)

    def on_signal(self, stop: Callable[[], None]) -> None:
        self._is_stopped = True
        stop()

    def run(self, start: Callable[[], T], has_run_user_code: Callable[[], bool] = lambda: True) -> T | None:
        """Call `start` until the database answers. Return None if a signal comes first.

        Raises:
            typer.Exit: A new process must repeat the start.
        """
        while not self._is_stopped:
            try:
                return start()
            except Exception as error:
                can_retry = self._is_supervised or self._origin is not None or not has_run_user_code()
                if not (self.is_wanted and can_retry and comes_from_outage(error)):
                    raise
                asyncio.run(self._pause(error))
            if self._is_supervised:
                raise typer.Exit(NO_DATABASE)
            if self._origin is not None and has_run_user_code() and not self._is_stopped:
                atexit.register(_restart, *self._origin)
                raise typer.Exit(UNAVAILABLE)
        return None

    async def _pause(self, error: Exception) -> None:
        signalled = asyncio.Event()
        with stop_on_signals(asyncio.get_running_loop(), signalled.set), suppress(TimeoutError):
            log.warning("cannot start yet, retrying: %s", _outage_of(error))
            if not (self._is_stopped or self._is_supervised):
                await asyncio.wait_for(signalled.wait(), MAX_BACKOFF)
        self._is_stopped |= signalled.is_set()


def _restart(folder: str, environment: dict[str, str]) -> None:
    """Replace this process while it exits. This is the newest exit hook, so all the others have yet to run."""
    atexit.unregister(_restart)
    atexit._run_exitfuncs()
    sys.stdout.flush()
    os.chdir(folder)
    os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], environment)


def _outage_of(error: BaseException) -> BaseException:
    return error if isinstance(error, OUTAGES) or error.__cause__ is None else _outage_of(error.__cause__)
