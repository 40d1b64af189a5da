"""Run `rqfast soak` briefly."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import rqfast
from tests.soak.faulty_clients import VARIABLE

SECONDS = 280.0
SHORT = (
    "--minutes", "0.07", "--visibility", "1.5", "--kill-every", "1", "--groups", "12", "--workers",
    "3", "--publishers", "2", "--backlog", "300", "--drain", "8", "--need-messages", "100",
    "--need-taken-over", "1",
)  # fmt: skip


def soak(folder: Path, url: str, *arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
    """Run the command with its temporary files in folder/tmp."""
    (folder / "tmp").mkdir(exist_ok=True)
    source = os.pathsep.join(map(str, (Path(rqfast.__file__).parents[1], Path(__file__).parents[2])))
    program = "tests.soak.faulty_clients" if VARIABLE in variables else "rqfast.cli"
    kept = {name: value for name, value in os.environ.items() if name not in ("FORCE_COLOR", "RQFAST_URL", VARIABLE)}
    return subprocess.run(
        [sys.executable, "-m", program, "soak", "--url", url, *SHORT, *arguments],
        env=kept | {"TMPDIR": str(folder / "tmp"), "TEMP": str(folder / "tmp"), "PYTHONPATH": source} | variables,
        cwd=folder,
        capture_output=True,
        encoding="utf-8",
        timeout=SECONDS,
    )
