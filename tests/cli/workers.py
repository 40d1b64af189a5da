"""Watch the processes of `rqfast work`."""

from __future__ import annotations

import os
import re
import time
from collections.abc import Callable
from pathlib import Path

from tests.support.command import SECONDS


def done(folder: Path) -> list[list[str]]:
    """Return event, process and version of each handled message."""
    path = folder / "done.txt"
    return [line.split() for line in path.read_text().splitlines()] if path.exists() else []


def wait(folder: Path, what: str, test: Callable[[], bool]) -> None:
    """Wait until `test` returns True."""
    end = time.monotonic() + SECONDS
    while not test():
        said = (folder / "work.log").read_text()[-2000:]
        assert time.monotonic() < end, f"waited {SECONDS:g} s for {what}; done {done(folder)}; said {said}"
        time.sleep(0.05)


def pids(folder: Path) -> list[int]:
    """Return the process ids of all workers started so far."""
    return [int(pid) for pid in re.findall(r" pid ([0-9]+)\n", (folder / "work.log").read_text())]


def runs(pid: int) -> bool:
    """Return True if the process exists and is not a zombie."""
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    stat = Path(f"/proc/{pid}/stat")
    return not stat.exists() or ") Z " not in stat.read_text()
