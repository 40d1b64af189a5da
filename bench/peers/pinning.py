"""Pin server and client to different cores, if the system can and has two."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path


def cores() -> tuple[int, int] | None:
    """Return the cores of server and client, or None."""
    if not hasattr(os, "sched_setaffinity"):
        return None
    allowed = sorted(os.sched_getaffinity(0))
    return (allowed[0], allowed[1]) if len(allowed) > 1 else None


def pin_process(pid: int, core: int) -> None:
    """Pin all its threads and child processes. Later ones inherit that."""
    for task in Path(f"/proc/{pid}/task").iterdir():
        os.sched_setaffinity(int(task.name), {core})
        for child in (task / "children").read_text().split():
            # A child may have ended since it was listed.
            with suppress(FileNotFoundError, ProcessLookupError):
                pin_process(int(child), core)
