"""The schedules of a soak. They publish one run per second, whatever happens to the processes and the nodes."""

from __future__ import annotations

import time
from collections.abc import Callable
from datetime import timedelta
from typing import Any, TypeVar

import orjson

from ..arguments.schedules import Rule
from ..errors import OutcomeUnknown, Unavailable
from ..messages import ScheduleInfo
from ..transport.sync import Transport
from .errors import SoakError
from .journal import DONE, SCHEDULE, UNKNOWN, Journal, Sent
from .recorder import run_id

T = TypeVar("T")

NAMES = ("schedule 1", "schedule 2")
EVERY = timedelta(seconds=1)
RETRY_SECONDS = 0.1


class Schedules:
    """Creates schedules, and records the runs that they must have published.

    Args:
        timeout: how long the queue may not answer, in seconds.
    """

    def __init__(self, transport: Transport[Any], journal: Journal, timeout: float) -> None:
        self._transport = transport
        self._journal = journal
        self._timeout = timeout
        self._call = journal.begin(SCHEDULE)
        for name in NAMES:
            self._repeat(lambda name=name: transport.schedule(name, EVERY, name, catch_up="all"))  # type: ignore[misc]
        # Nobody claims yet, so none of them has run.
        self._first = {one.name: one.next_at for one in self._repeat(transport.schedules)}

    def end(self) -> None:
        """Stop them, and write to the journal which runs they must have published."""
        for name in NAMES:
            self._repeat(lambda name=name: self._transport.pause_schedule(name))  # type: ignore[misc]
        # The call has no result of its own. For the checks, it ends at once, and each run may be published later.
        self._call.ended, self._call.result = self._call.begun, DONE
        self._call.sent = [sent for one in self._repeat(self._transport.schedules) for sent in self._runs(one)]
        self._journal.write(self._call)

    def _runs(self, schedule: ScheduleInfo) -> list[Sent]:
        step = round(EVERY.total_seconds())
        rule = Rule.of(EVERY)
        times = range(round(self._first[schedule.name]), round(schedule.next_at), step)
        return [Sent(run_id(orjson.loads(rule.run(schedule.name, at)[0])), schedule.group_id, UNKNOWN) for at in times]

    def _repeat(self, call: Callable[[], T]) -> T:
        """Make a call until the queue answers. All calls here can be repeated."""
        deadline = time.monotonic() + self._timeout
        while True:
            try:
                return call()
            except (Unavailable, OutcomeUnknown) as error:
                if time.monotonic() > deadline:
                    raise SoakError(f"waited {self._timeout:g} s for the schedules: {error}") from error
                time.sleep(RETRY_SECONDS)
