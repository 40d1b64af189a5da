"""Keeps an outage of the database from ending `rqfast work` at its start. A worker that has started waits by itself."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

import typer

from ...worker.lifecycle.signals import stop_on_signals
from ...worker.outages import MAX_BACKOFF, OUTAGES, comes_from_outage
from ..common.exit_codes import UNAVAILABLE, CommandError
from .supervisor import NO_DATABASE

log = logging.getLogger("rqfast.work")

T = TypeVar("T")


class StartRetries:
    """Repeats the start of a worker.

    The user's module and hooks run only once in a process. A second run would find their clients closed, or double
    their threads. So a start that fails in them, or after them, ends the process. A supervisor starts a new one.

    Args:
        is_wanted: False in a burst, and once the worker has started.
        is_supervised: Exit after each failure. The supervisor starts the new process.
    """

    def __init__(self, is_wanted: bool, is_supervised: bool) -> None:
        self.is_wanted: bool = is_wanted
        self._is_supervised = is_supervised
        self._is_stopped = False

    def on_signal(self, stop: Callable[[], None]) -> None:
        self._is_stopped = True
        stop()

    def run(self, start: Callable[[], T], has_run_user_code: Callable[[], bool] = lambda: True) -> T | None:
        """Call `start` until the database answers. Return None if a signal comes first.

        Raises:
            typer.Exit, CommandError: A new process must repeat the start.
        """
        while not self._is_stopped:
            try:
                return start()
            except Exception as error:
                if not comes_from_outage(error):
                    raise
                if not (self.is_wanted and (self._is_supervised or not has_run_user_code())):
                    raise CommandError(str(_outage_of(error)), UNAVAILABLE) from error
                asyncio.run(self._pause(error))
            if self._is_supervised:
                raise typer.Exit(NO_DATABASE)
        return None

    async def _pause(self, error: Exception) -> None:
        signalled = asyncio.Event()
        with stop_on_signals(asyncio.get_running_loop(), signalled.set), suppress(TimeoutError):
            log.warning("cannot start yet, retrying: %s", _outage_of(error))
            if not (self._is_stopped or self._is_supervised):
                await asyncio.wait_for(signalled.wait(), MAX_BACKOFF)
        self._is_stopped |= signalled.is_set()


def _outage_of(error: BaseException) -> BaseException:
    if isinstance(error, BaseExceptionGroup):
        return _outage_of(error.exceptions[0])
    return error if isinstance(error, OUTAGES) or error.__cause__ is None else _outage_of(error.__cause__)
