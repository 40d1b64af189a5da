"""Runs the programs that a page shows."""

from __future__ import annotations

from pathlib import Path

from tests.support.script import run_python

RUN = """
import os, runpy, sys
for program in sys.argv[1:]:
    os.chdir(os.path.dirname(program))
    runpy.run_path(program, run_name="__main__")
    print(end="\\0")
"""


def run_programs(folder: Path, programs: list[str]) -> list[str]:
    """Run programs one after the other, each in a folder of its own. Return what each of them prints.

    They share a process, because starting Python takes longer than most of them.
    """
    files = [folder / str(number) / "program.py" for number, _ in enumerate(programs, 1)]
    for file, text in zip(files, programs, strict=True):
        file.parent.mkdir()
        file.write_text(text, encoding="utf-8")
    ran = run_python(folder, "-c", RUN, *map(str, files))
    assert ran.returncode == 0, ran.stderr
    return ran.stdout.split("\0")[:-1]
