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
from .supervisor import NO_DATABASE

log = logging.getLogger("rqfast.work")

T = TypeVar("T")


class StartRetries:
    """Repeats the import of the user's module, or the start of its worker.

    Args:
        is_wanted: False in a burst, and once the worker has started.
        is_supervised: Exit instead, because a new process has nothing left over from the failed start.
    """

    def __init__(self, is_wanted: bool, is_supervised: bool) -> None:
        self.is_wanted: bool = is_wanted
        self._is_supervised = is_supervised
        self._is_stopped = False

    def on_signal(self, stop: Callable[[], None]) -> None:
        self._is_stopped = True
        stop()

    def run(self, start: Callable[[], T]) -> T | None:
        """Call `start` until the database answers. Return None if a signal comes first."""
        while not self._is_stopped:
            try:
                return start()
            except Exception as error:
                if not (self.is_wanted and comes_from_outage(error)):
                    raise
                log.warning("cannot start yet, retrying: %s", _outage_of(error))
            if self._is_supervised:
                raise typer.Exit(NO_DATABASE)
            if not self._is_stopped:
                asyncio.run(self._pause())
        return None

    async def _pause(self) -> None:
        signalled = asyncio.Event()
        with stop_on_signals(asyncio.get_running_loop(), signalled.set), suppress(TimeoutError):
            await asyncio.wait_for(signalled.wait(), MAX_BACKOFF)
        self._is_stopped = signalled.is_set()


def _outage_of(error: BaseException) -> BaseException:
    return error if isinstance(error, OUTAGES) or error.__cause__ is None else _outage_of(error.__cause__)
