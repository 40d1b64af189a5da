"""A normal run has the tests that the guarantees name, and obeys its marks. `make check` covers each folder."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
PROOFS = (ROOT / "docs" / "proofs.md").read_text(encoding="utf-8")
TEST_NAME = re.compile(r"`(\w+/\w+\.py::\w+)`")
MAKEFILE = (ROOT / "Makefile").read_text(encoding="utf-8")
# The folders of which `make check` runs nothing, with the reason.
NOT_IN_CHECK = {
    "fuzz": "its tests search through many random inputs",
    "simulation": "each test starts a process that plays minutes or hours",
    "typing": "each test starts a type checker",
}
SAMPLE = """
import pytest

{mark}
@pytest.mark.parametrize("fault", ["kill", "pause"])
@pytest.mark.parametrize("mode", ["sync", "async"])
@pytest.mark.parametrize("backend", ["three nodes", "one node"])
def test_sample(backend, mode, fault): ...
"""


def collect(folder: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    """List the tests of a normal run with rqlited. None of them runs, so any program can stand for the server."""
    path = os.pathsep.join([str(ROOT), *filter(None, [os.environ.get("PYTHONPATH")])])
    return subprocess.run(
        [sys.executable, "-m", "pytest", "--collect-only", "-q", "-p", "no:cacheprovider", *arguments],
        env=os.environ | {"RQFAST_ALL_TESTS": "", "RQFAST_RQLITED": sys.executable, "PYTHONPATH": path},
        cwd=folder,
        capture_output=True,
        encoding="utf-8",
    )


def collect_sample(folder: Path, mark: str) -> subprocess.CompletedProcess[str]:
    (folder / "test_sample.py").write_text(SAMPLE.format(mark=mark and f"@pytest.mark.{mark}"), encoding="utf-8")
    return collect(folder, "-p", "tests.conftest")


@pytest.mark.slow
def test_each_rule_runs_on_a_real_node() -> None:
    rules = re.findall(r"^\| \*\*\d+\..*", PROOFS, re.MULTILINE)
    tests = [{f"tests/{name}" for name in TEST_NAME.findall(rule) if not name.startswith("unit/")} for rule in rules]
    assert len(tests) >= 13 and all(tests)
    named = set().union(*tests)
    done = collect(ROOT, "-m", "cluster", *sorted({name.partition("::")[0] for name in named}))
    assert done.returncode == 0, done.stdout + done.stderr
    assert named - {line.partition("[")[0] for line in done.stdout.splitlines()} == set()


def test_make_check_has_tests_of_each_folder() -> None:
    (marks,) = re.findall(r"^check:.*\n\t.* -m pytest -m '(.*?)'", MAKEFILE, re.MULTILINE)
    done = collect(ROOT, "-m", marks)
    assert done.returncode == 0, done.stdout + done.stderr
    folders = {path.parent.name for path in ROOT.glob("tests/*/test_*.py")}
    assert folders - set(re.findall(r"^tests/(\w+)/.*::", done.stdout, re.MULTILINE)) == set(NOT_IN_CHECK)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("mark", "ids"),
    [
        ("", ["one node-async-kill", "one node-async-pause"]),
        ("not_on('async')", ["one node-sync-kill", "one node-sync-pause"]),
        ("normal_run('three nodes-sync-kill')", ["three nodes-sync-kill"]),
    ],
)
def test_every_case_runs_unless_a_mark_names_some(tmp_path: Path, mark: str, ids: list[str]) -> None:
    assert re.findall(r"test_sample\[(.*)\]", collect_sample(tmp_path, mark).stdout) == ids


@pytest.mark.slow
@pytest.mark.parametrize("mark", ["normal_run('one node-sync-kill', 'typo')", "not_on('typo')"])
def test_an_unknown_name_in_a_mark_is_an_error(tmp_path: Path, mark: str) -> None:
    done = collect_sample(tmp_path, mark)
    assert done.returncode == pytest.ExitCode.USAGE_ERROR and "got ['typo']" in done.stderr
