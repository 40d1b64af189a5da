"""Runs an example and kills it at a step, or lists its steps.

A step is a line of the example, or of the rqfast modules that send statements to the database, with the number of
the run, as in example:7:2 for the second.
"""

from __future__ import annotations

import os
import runpy
import sys
import threading
from collections import Counter
from pathlib import Path
from types import FrameType
from typing import Any

import rqfast

EXIT = 9
BACKENDS = Path(rqfast.__file__).parent / "backends"
SENDERS = {str(BACKENDS / "rqlite" / "lane.py"): "rqlite"} | {
    str(BACKENDS / "sqlite" / f"{name}.py"): f"sqlite-{name}" for name in ("database", "writer", "schema", "clock")
}


class Tracer:
    """Counts the steps of this process. At `kill_at`, the process exits at once, as in a power failure."""

    def __init__(self, example: Path, kill_at: str | None) -> None:
        self.seen: Counter[str] = Counter()
        self._watched = {str(example): "example", **SENDERS}
        self._kill_at = kill_at
        self._lock = threading.Lock()

    def __call__(self, frame: FrameType, event: str, argument: Any) -> Any:
        """Trace the functions of a few modules only. A module's own lines define them, before anything is sent."""
        name = self._watched.get(frame.f_code.co_filename)
        if name is None or frame.f_code.co_name == "<module>":
            return None

        def line(frame: FrameType, event: str, argument: Any) -> Any:
            if event == "line":
                self._reach(f"{name}:{frame.f_lineno}")
            return line

        return line

    def _reach(self, step: str) -> None:
        with self._lock:
            self.seen[step] += 1
            if f"{step}:{self.seen[step]}" == self._kill_at:
                os._exit(EXIT)


def run_example(example: Path, arguments: list[str], folder: Path, kill_at: str | None) -> None:
    """Run an example in that folder. Its output goes to the file `output`, and its steps to the file `steps`."""
    os.chdir(folder)
    output = os.open("output", os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
    os.dup2(output, 1)
    os.dup2(output, 2)
    tracer = Tracer(example, kill_at)
    threading.settrace(tracer)
    sys.settrace(tracer)
    sys.argv = [str(example), *arguments]
    runpy.run_path(str(example), run_name="__main__")
    sys.settrace(None)
    found = [f"{step}:{1 + (count > 1 and at % 2)}" for at, (step, count) in enumerate(tracer.seen.items())]
    Path("steps").write_text("\n".join(found), encoding="utf-8")
