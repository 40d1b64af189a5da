"""A progress bar on stderr, if stderr is a terminal."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from rich.progress import BarColumn, Progress, SpinnerColumn, TextColumn, TimeElapsedColumn, TimeRemainingColumn

from ...errors import RqfastError
from ...texts.text import count, rate
from ...transport.operating.operator_api import OperatorApi
from ...transport.sync import Transport
from .console import make_console, print_error, printable

# How often `progress_of` polls, in seconds.
POLL_INTERVAL = 1.0


class Bar(Progress):
    """A progress bar, shown during a `with` block.

    Args:
        title: What the command is doing.
        total: The number of steps. None if it is unknown.
        unit: What `show` counts.
        has_rate: Whether to show the rate per second.
    """

    def __init__(self, title: str, total: float | None, unit: str = "messages", *, has_rate: bool = True) -> None:
        console = make_console(stderr=True)
        super().__init__(
            SpinnerColumn(finished_text=" "),
            TextColumn("{task.description}", markup=False),
            BarColumn(bar_width=20),
            TextColumn("{task.fields[note]}", markup=False),
            TimeElapsedColumn() if total is None else TimeRemainingColumn(elapsed_when_finished=True),
            console=console,
            disable=not console.is_terminal,
            transient=True,
        )
        self._unit, self._has_rate = unit, has_rate
        self._task = self.add_task(title, total=total, note="")

    def stop(self) -> None:
        """Remove the bar. If it is not shown, some versions of rich would print an empty line."""
        if not self.disable:
            super().stop()

    def show(self, done: int, step: float | None = None, note: str = "") -> None:
        """Show the number of finished items. `step` is the position in `total`, if that counts something else."""
        text = f"{done:,} {self._unit}{', ' + printable(note) if note else ''}"
        seconds = self.tasks[0].elapsed or 0
        if self._has_rate and done and seconds > 0.2:
            text += f" {rate(done, seconds)}"
        self.update(self._task, completed=done if step is None else step, note=text)


@contextmanager
def progress_of(
    transport: Transport[Any], title: str, one: str, left: Callable[[], int], where: str, counted: int | None = None
) -> Iterator[None]:
    """Show the progress of a call that does not report it. If it is interrupted, print how much is left.

    Args:
        title: What the call is doing.
        one: The noun for one item.
        left: Counts the items that are left. A thread calls it now and then.
        where: The end of the message after an interruption.
        counted: The result of `left`, if the caller has it already.
    """
    total = left() if counted is None else counted
    finished = threading.Event()

    def poll() -> None:
        interval = POLL_INTERVAL
        while not finished.wait(interval):
            start = time.monotonic()
            try:
                bar.show(max(0, total - left()))
            except RqfastError:  # The call itself will report the error.
                return
            # Counting a large queue takes long. Poll less often, so that it does not slow down the call.
            interval = max(POLL_INTERVAL, 4 * (time.monotonic() - start))

    try:
        with Bar(title, total or None, f"{one}s") as bar:
            threading.Thread(target=poll, daemon=True).start()
            yield
    except KeyboardInterrupt:
        OperatorApi(transport).wait_for_writes()
        print_error(f"interrupted; {count(left(), f'{one} is', f'{one}s are')} {where}")
        raise
    finally:
        finished.set()
