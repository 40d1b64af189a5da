"""Build an older commit, for the tests of releases and for `--against`. Builds are kept in build/older."""

from __future__ import annotations

import os
import shutil
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from typing import NamedTuple

import pytest

ROOT = Path(__file__).parents[2]
BUILD_SECONDS = 600


class Older(NamedTuple):
    """A commit's short name, and the folder with its package."""

    name: str
    source: Path


def build(revision: str, *, optimized: bool = True) -> Older:
    """Unpack and compile a commit, unless that was done before. Tests need no optimizer, which takes a minute."""
    commit = _run(ROOT, "git", "rev-parse", "--verify", "--end-of-options", f"{revision}^{{commit}}").decode()[:12]
    folder = ROOT / "build" / "older" / (commit if optimized else f"{commit}-O0")
    built = folder / f"built-{sys.implementation.cache_tag}"
    folder.mkdir(parents=True, exist_ok=True)
    # Tests in several processes need the same commit. SQLite has a lock on every platform.
    with closing(sqlite3.connect(folder / "lock", timeout=BUILD_SECONDS)) as lock:
        lock.execute("BEGIN EXCLUSIVE")
        if not built.exists():
            print(f"Building {revision} in {folder} ...", file=sys.stderr)
            _run(folder, "tar", "-xf", "-", data=_run(ROOT, "git", "archive", commit))
            flags = {} if optimized else {"CFLAGS": "-O0"}
            if not optimized and os.environ.get("RQFAST_BUILDS") and _core_of(folder) == _core_of(ROOT):
                # The setup.py of this tree finds the build that it has kept.
                shutil.copy(ROOT / "setup.py", folder)
                flags = {}
            _run(folder, sys.executable, "setup.py", "build_ext", "--inplace", variables=flags)
            built.touch()
    return Older(commit[:7], folder / "src")


def _core_of(tree: Path) -> dict[Path, bytes]:
    return {
        path.relative_to(tree): path.read_bytes() for path in [tree / "src/_core.pyx", *tree.glob("src/core/**/*.pxi")]
    }


def _run(folder: Path, *command: str, data: bytes = b"", variables: dict[str, str] | None = None) -> bytes:
    environment = os.environ | (variables or {})
    done = subprocess.run(command, cwd=folder, env=environment, input=data, capture_output=True, check=False)
    if done.returncode:
        reason = done.stderr.decode(errors="replace")[-2000:]
        raise pytest.UsageError(f"--against must name a commit that builds. `{' '.join(command)}` failed: {reason}")
    return done.stdout


def source_of(release):
    """Build a release, and return the folder with its package."""
    find = ["git", "cat-file", "-e", f"{release}^{{commit}}"]
    if not shutil.which("git") or subprocess.run(find, cwd=ROOT, capture_output=True).returncode:
        pytest.skip(f"git does not have the commit {release}")
    return build(release, optimized=False).source
