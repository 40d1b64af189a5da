"""The functions that the tests run as tasks. Each adapter declares a task of the same name for those that it needs."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any

# How long a task waits for another one, in seconds. It is generous, since only completion matters.
SECONDS = 40.0

# For workers in the process of the test: the argument of each call of `note`, and what it returns or raises for that.
calls: list[Any] = []
answers: dict[Any, Any] = {}


def add(a: int, b: int) -> int:
    return a + b


def fail(text: str) -> None:
    raise ValueError(text)


def append(file: str, line: str) -> None:
    """Write a line, slowly enough that a task at the same time would come between."""
    lines = Path(file).read_text("utf-8") if Path(file).exists() else ""
    time.sleep(0.05)
    Path(file).write_text(f"{lines}{line}\n", "utf-8")


def export(file: str, size: int) -> str:
    append(file, "exported")
    return "x" * size


def meet(folder: str, own: str, other: str) -> str:
    """Wait until the other task has begun, too."""
    (Path(folder) / own).touch()
    wait_for(Path(folder) / other)
    return own


def hang_once(file: str) -> str:
    """Hang at the first attempt, until the process is killed."""
    if Path(file).exists():
        return "ran again"
    Path(file).touch()
    time.sleep(SECONDS)
    return "was not killed"


def note(name: Any) -> Any:
    calls.append(name)
    answer = answers.get(name)
    if isinstance(answer, BaseException):
        raise answer
    return answer


def wait_for(path: Path) -> None:
    end = time.monotonic() + SECONDS
    while not path.exists():
        assert time.monotonic() < end, f"waited {SECONDS:g} s for {path.name}"
        time.sleep(0.01)
