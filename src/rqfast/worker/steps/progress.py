"""The state of a delivery that only steps, effects and timeouts need."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from ...messages import PublishItem

# A call to the queue that takes longer than this many seconds does not count for the handler's timeout.
SLOW_CALL = 0.5


@dataclass(slots=True, eq=False)
class Progress:
    """How far the handler is with a message.

    Attributes:
        timeout: the option of that name.
        publish: messages to publish with the Ack, collected by `Context.publish`.
        statements: statements to run with the Ack, collected by `Context.execute`.
        steps: the steps of this attempt, by name. None until the step has a result.
        saved: the saved results of steps, by name. None until they were read.
        unsavable: the errors of steps whose function has succeeded, but whose result can never be saved.
        time_limit: when the handler's time is over on the queue's clock, and what to call then. `TestWorker` needs it.
        is_overdue: whether the handler has exceeded its timeout and cannot be stopped.
    """

    timeout: float | None
    publish: list[PublishItem] = field(default_factory=list)
    statements: list[Any] = field(default_factory=list)
    steps: dict[str, Any] = field(default_factory=dict)
    saved: dict[str, Any] | None = None
    unsavable: dict[str, Exception] = field(default_factory=dict)
    time_limit: tuple[float, Callable[[], None]] | None = None
    is_overdue: bool = False
    _queue_calls: int = 0
    _waits_since: float = 0.0
    _outage_seconds: float = 0.0

    @contextmanager
    def waiting_for_queue(self) -> Iterator[None]:
        """Measure a call for `outage_seconds`. Several may overlap."""
        if not self._queue_calls:
            self._waits_since = time.monotonic()
        self._queue_calls += 1
        try:
            yield
        finally:
            now = time.monotonic()
            waited, self._waits_since = now - self._waits_since, now
            if waited > min(SLOW_CALL, (self.timeout or SLOW_CALL) / 2):
                self._outage_seconds += waited
            self._queue_calls -= 1

    @property
    def outage_seconds(self) -> float:
        """How long the handler has waited for a database that did not answer.

        This includes a call that has no answer yet, because an outage may have just begun.
        """
        return self._outage_seconds + (time.monotonic() - self._waits_since if self._queue_calls else 0.0)
