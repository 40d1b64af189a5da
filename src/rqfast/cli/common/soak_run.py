"""Run the plan of `rqfast soak` or `rqfast demo`, and show its progress and its violations."""

from __future__ import annotations

import shutil
import time
from collections.abc import Callable
from contextlib import closing

import typer
from rich.console import Console
from rich.progress import BarColumn, Progress, TaskID, TextColumn, TimeElapsedColumn

from ...soak.plan import Plan
from ...soak.processes import Kill
from ...soak.run import Result, run
from .console import make_console, print_text
from .exit_codes import INTERRUPTED

MAX_VIOLATIONS = 12

LINE_SECONDS = 10.0


class SoakProgress:
    """Shows the progress of a run: bars on a terminal, otherwise a line for each phase and every ten seconds."""

    def __init__(self) -> None:
        self.console: Console = make_console()
        self._bars = Progress(
            TextColumn("{task.description}", markup=False),
            BarColumn(),
            TimeElapsedColumn(),
            TextColumn("{task.fields[note]}", markup=False),
            console=self.console,
            disable=not self.console.is_terminal,
        )
        self._bar = TaskID(0)
        self._kills = 0
        self._next_line = 0.0

    def begin(self, phase: str, total: float | None = None) -> None:
        bar = self._bars.add_task(phase, total=total, note="")
        if total is not None:
            self._bar = bar
        self._next_line = time.monotonic() + LINE_SECONDS
        if self._bars.disable:
            print_text(phase, self.console)
        else:
            self._bars.start()

    def update(self, completed: float, published: int, done: int) -> None:
        note = f"{published:,} published, {done:,} acknowledged, {self._kills:,} killed"
        self._bars.update(self._bar, completed=completed, note=note)
        if self._bars.disable and time.monotonic() >= self._next_line:
            self._next_line += LINE_SECONDS
            print_text(f"  {note}", self.console)

    def killed(self, kill: Kill) -> None:
        self._kills += 1

    def close(self) -> None:
        if not self._bars.disable:  # Some versions of rich would print an empty line.
            self._bars.stop()


def run_plan(plan: Plan, progress: SoakProgress, show: Callable[[Result], int], *, keep: bool = False) -> None:
    """Run a soak or the demo, and exit with the status that `show` returns.

    The journals are deleted if the run passed or was interrupted, and `keep` is not set.
    """
    keep_journals = True
    try:
        with closing(progress):
            result = run(plan, progress)
        keep_journals = keep or not result.passed
        status = show(result)
    except KeyboardInterrupt:
        keep_journals = keep
        print_text("Interrupted. All processes were stopped.")
        raise typer.Exit(INTERRUPTED) from None
    finally:
        if keep_journals and any(plan.folder.iterdir()):
            print_text(f"The journals of the processes are in {plan.folder}")
        else:
            shutil.rmtree(plan.folder, ignore_errors=True)
    raise typer.Exit(status)


def violations(result: Result) -> str:
    """List the violated rules, and the calls that prove the first violations."""
    lines = [f"  {reason}" for reason in result.dead]
    lines += [f"  {rule}: {number:,} times" for rule, number in result.checked.counts.items()]
    for one in result.checked.violations[:MAX_VIOLATIONS]:
        lines += [f"  {one.rule}: {one.text}", *(f"      {call}" for call in one.calls)]
    return "\n".join(lines)
