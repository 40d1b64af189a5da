"""The file argument and the progress of `rqfast backup` and `rqfast restore`."""

from __future__ import annotations

import os
import signal
import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated, TypeAlias

import typer

from ...maintenance.backup import Backup
from .exit_codes import InvalidUsage
from .progress import Bar

File: TypeAlias = Annotated[str, typer.Argument(help="The backup, a SQLite file.", metavar="FILE", show_default=False)]


def describe_unchecked(done: Backup) -> str:
    """Return a sentence about the objects that could not be checked, or ""."""
    if not done.unchecked:
        return ""
    return f" Python's SQLite {sqlite3.sqlite_version} could not check {', '.join(map(str, done.unchecked))}."


def backup_path(file: str) -> Path:
    """Return the path in the argument FILE. The error does not repeat a URL, which may have a password."""
    if "://" in file or file.endswith(("/", os.sep)):
        raise InvalidUsage("FILE must be the path of a file such as backup.db; pass the database with --url")
    return Path(os.path.expanduser(file))


class Stages(Bar):
    """A progress bar that starts again for each stage of a copy."""

    def __init__(self) -> None:
        super().__init__("Starting", None, "MB", has_rate=False)

    def report(self, stage: str, done: int, total: int | None) -> None:
        """Show how many bytes of a stage are done."""
        if stage != self.tasks[0].description:
            self.remove_task(self._task)
            self._task = self.add_task(stage, total=total, note="")
        self.show(done // 1_000_000, done)


@contextmanager
def clean_up_on_sigterm() -> Iterator[None]:
    """Treat SIGTERM like Ctrl-C, so that a job that is stopped leaves no large temporary file behind."""
    before = signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        yield
    finally:
        signal.signal(signal.SIGTERM, before)
