"""setup.py compiles each version of the core once, and never hands out the build of another."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


@pytest.mark.slow
def test_a_build_is_used_again_only_for_the_same_source_and_flags(tmp_path):
    pytest.importorskip("Cython")
    pytest.importorskip("setuptools")

    def build(tree, value, flags="-O0"):
        """Return whether it has compiled a tiny core, and the value in that core."""
        folder = tmp_path / tree
        for name in ("src/core/json", "src/rqfast"):
            (folder / name).mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / "setup.py", folder)
        (folder / "setup.cfg").write_text("[options]\npackage_dir = =src\n")
        (folder / "src/_core.pyx").write_text('include "core/json/value.pxi"\n')
        (folder / "src/core/json/value.pxi").write_text(f"VALUE = {value}\n")
        variables = os.environ | {"RQFAST_BUILDS": str(tmp_path / "kept"), "CFLAGS": flags}
        log = subprocess.check_output([sys.executable, "setup.py", "build_ext", "-i"], cwd=folder, env=variables)
        read = [sys.executable, "-c", "import _core; print(_core.VALUE)"]
        return b"building 'rqfast._core'" in log, int(subprocess.check_output(read, cwd=folder / "src/rqfast"))

    assert [build("a", 1), build("b", 1), build("a", 2), build("a", 1)] == [
        (True, 1),
        (False, 1),
        (True, 2),
        (False, 1),
    ]
    assert build("a", 1, "-O0 -g") == (True, 1)
