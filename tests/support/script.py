"""Runs Python in a new process, as a user would."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

SECONDS = 120
WARNINGS_ARE_ERRORS = ("-W", "error")


def run_python(folder: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Run Python in that folder, with warnings as errors, and wait until it ends."""
    return subprocess.run(
        [sys.executable, *WARNINGS_ARE_ERRORS, *arguments],
        cwd=folder,
        env=os.environ | {"PYTHONPATH": os.pathsep.join(path for path in sys.path if path)},
        capture_output=True,
        text=True,
        timeout=SECONDS,
        check=False,
    )
