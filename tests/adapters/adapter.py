"""What the tests need from an adapter. Each adapter has a module `*_app.py` here with a class `App` of this form."""

from __future__ import annotations

import subprocess
import time
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any, Protocol

from tests.adapters.functions import SECONDS


class Adapter(Protocol):
    """An application with the tasks of `functions.py`. Its queue is in the given folder, and leases last 2 s."""

    def __init__(self, folder: Path) -> None: ...

    def enqueue(self, name: str, *arguments: Any, group: str | None = None, delay: float = 0) -> str:
        """Enqueue a task and return the id of its result.

        The task "removed" can be enqueued too, but the worker does not know it.

        Args:
            delay: seconds until the task may run.
        """

    def result(self, task: str) -> tuple[str, Any]:
        """Return the state and the value of a task.

        The state is "waiting" until the task has ended, and then "done" or "failed". The value of a failed task is the
        text of its error.
        """

    def worker(self) -> AbstractContextManager[subprocess.Popen[bytes]]:
        """Run a worker in a process of its own, as a user would. It is killed at the end."""


def ended(app: Adapter, task: str) -> tuple[str, Any]:
    """Wait until a task has ended. Return its state and its value."""
    end = time.monotonic() + SECONDS
    while (found := app.result(task))[0] == "waiting":
        assert time.monotonic() < end, f"waited {SECONDS:g} s for a task"
        time.sleep(0.1)
    return found
