"""The package and the tests of a wheel load where Unix's modules and functions are missing."""

import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


@pytest.mark.slow
def test_all_modules_and_the_tests_of_a_wheel_load_without_unix():
    command = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["tool"]["cibuildwheel"]["test-command"]
    folders = [word for word in command.split() if word.startswith("tests/")]
    arguments = [sys.executable, "-m", "tests.support.without_unix", "--collect-only", "-q", *folders]
    done = subprocess.run(arguments, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr
    contract = "".join(line for line in done.stdout.splitlines() if line.startswith("tests/contract/test_order.py"))
    assert "[embedded-sync]" in contract and "[hub on" not in contract
