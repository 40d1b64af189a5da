"""The checks cover each platform of the wheels, and the package and its tests load without Unix's modules."""

import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
import yaml

ROOT = Path(__file__).parents[2]
# What cibuildwheel builds on each runner.
RUNNERS = {
    "ubuntu-latest": ["manylinux_x86_64", "musllinux_x86_64"],
    "ubuntu-24.04-arm": ["manylinux_aarch64", "musllinux_aarch64"],
    "macos-latest": ["macosx_arm64"],
    "macos-15-intel": ["macosx_x86_64"],
    "windows-latest": ["win_amd64"],
    "windows-11-arm": ["win_arm64"],
}


@pytest.mark.parametrize(("script", "entry"), [("cross", r"^ +\[(\w+)\]="), ("resolve", r'^ +"(\w+)": ')])
def test_a_script_checks_each_platform_of_the_wheels(script, entry):
    workflow = yaml.safe_load((ROOT / ".github/workflows/wheels.yml").read_text("utf-8"))
    built = [name for runner in workflow["jobs"]["wheels"]["strategy"]["matrix"]["os"] for name in RUNNERS[runner]]
    assert sorted(re.findall(entry, (ROOT / ".ci" / script).read_text("utf-8"), re.MULTILINE)) == sorted(built)


@pytest.mark.slow
def test_all_modules_and_the_tests_of_a_wheel_load_without_unix():
    command = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["tool"]["cibuildwheel"]["test-command"]
    folders = [word for word in command.split() if word.startswith("tests/")]
    arguments = [sys.executable, "-m", "tests.support.without_unix", "--collect-only", "-q", *folders]
    done = subprocess.run(arguments, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr
    contract = "".join(line for line in done.stdout.splitlines() if line.startswith("tests/contract/test_order.py"))
    assert "[embedded-sync]" in contract and "[hub on" not in contract
