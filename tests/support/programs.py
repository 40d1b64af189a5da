"""Run a test's program in a process of its own."""

import subprocess
import sys

from tests.support.command import SECONDS, environment


def run_program(folder, text, *arguments):
    """Return the lines that it has printed, and those of its log. It must exit with 0."""
    done = subprocess.run(
        [sys.executable, "-c", text, *map(str, arguments)],
        env=environment(folder), cwd=folder, capture_output=True, text=True, timeout=SECONDS,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines(), done.stderr.splitlines()
