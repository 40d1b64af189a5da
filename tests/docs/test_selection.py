"""A normal run has the tests that the guarantees name, and obeys its marks. The quick tier covers each folder."""

import os
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tests.support.tiers import ALSO_QUICK, SHORT_WAY, WHEEL, matcher

ROOT = Path(__file__).parents[2]
PROOFS = (ROOT / "docs" / "internals" / "proofs.md").read_text(encoding="utf-8")
TEST_NAME = re.compile(r"`(\w+/\w+\.py::\w+)`")
# The folders of which `make test` runs nothing, with the reason.
NOT_QUICK = {
    "simulation": "each test starts a process that plays minutes or hours",
    "typing": "each test starts a type checker",
}
PARTS = ("-p", "tests.support.parts")
SAMPLE = """
import pytest

{mark}
@pytest.mark.parametrize("fault", ["kill", "pause"])
@pytest.mark.parametrize("mode", ["sync", "async"])
@pytest.mark.parametrize("backend", ["three nodes", "one node"])
def test_sample(backend, mode, fault): ...
"""


def collect(folder: Path, *arguments: str, rqlited: str = sys.executable) -> subprocess.CompletedProcess[str]:
    """List the tests of a normal run. None of them runs, so any program can stand for the server."""
    return run_pytest(folder, "--collect-only", *arguments, rqlited=rqlited)


def run_pytest(folder: Path, *arguments: str, rqlited: str = "") -> subprocess.CompletedProcess[str]:
    path = os.pathsep.join([str(ROOT), *filter(None, [os.environ.get("PYTHONPATH")])])
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-pno:cacheprovider", "-pno:randomly", *arguments],
        env=os.environ | {"RQFAST_ALL_TESTS": "", "RQFAST_RQLITED": rqlited, "PYTHONPATH": path},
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


@pytest.mark.slow
def test_the_quick_tier_covers_each_folder_and_each_guarantee_without_rqlited() -> None:
    done = collect(ROOT, "-m", "quick and not cluster", rqlited="no-such-program")
    assert done.returncode == 0, done.stdout + done.stderr
    folders = {path.parent.name for path in ROOT.glob("tests/*/test_*.py")}
    assert folders - set(re.findall(r"^tests/(\w+)/.*::", done.stdout, re.MULTILINE)) == set(NOT_QUICK)
    quick = set(re.findall(r"^tests/(.*?::\w+)", done.stdout, re.MULTILINE))
    rows = [row for row in PROOFS.partition("## Guarantees")[2].partition("\n## ")[0].splitlines() if "::" in row]
    assert len(rows) >= 56 and [row for row in rows if quick.isdisjoint(TEST_NAME.findall(row))] == []
    assert [pattern for pattern in ALSO_QUICK if not any(map(matcher(pattern), done.stdout.splitlines()))] == []


@pytest.mark.slow
def test_the_quick_tier_has_the_rules_of_order_on_a_real_node() -> None:
    module = "tests/contract/test_order.py"
    on_node = re.findall(r"::(\w+)\[one node", collect(ROOT, "-m", "quick", module).stdout)
    assert set(on_node) == set(re.findall(r"^def (test_\w+)", (ROOT / module).read_text("utf-8"), re.MULTILINE))


@pytest.mark.slow
def test_the_parts_add_up_to_the_whole() -> None:
    def ids(*arguments: str) -> list[str]:
        done = collect(ROOT, "tests/contract", *arguments)
        assert done.returncode == 0, done.stdout + done.stderr
        return [line for line in done.stdout.splitlines() if "::" in line]

    whole, parts = ids(), [ids(*PARTS, f"--part={n}/3") for n in (1, 2, 3)]
    assert sorted(test for part in parts for test in part) == sorted(whole)
    assert all(len(part) > len(whole) / 4 for part in parts)


@pytest.mark.slow
@pytest.mark.parametrize("part", ["0/3", "4/3", "3"])
def test_a_part_that_does_not_exist_is_an_error(tmp_path: Path, part: str) -> None:
    done = collect(tmp_path, *PARTS, f"--part={part}")
    assert done.returncode == pytest.ExitCode.USAGE_ERROR and f"like 2/3, got '{part}'" in done.stderr


@pytest.mark.slow
def test_a_run_shows_the_time_of_each_folder(tmp_path: Path) -> None:
    for folder, seconds in (("cheap", 0), ("dear", 0.05)):
        (tmp_path / folder).mkdir()
        text = f"import time\ndef test_a(): time.sleep({seconds})\ndef test_b(): ..."
        (tmp_path / folder / f"test_{folder}.py").write_text(text, encoding="utf-8")
    done = run_pytest(tmp_path, *PARTS, "-n", "1", "--rootdir=.")
    rows = re.findall(r"^ *\d+ s +(\d+)% +2 tests  (\w+)$", done.stdout, re.MULTILINE)
    assert {folder for _, folder in rows} == {"cheap", "dear"} and int(rows[0][0]) >= int(rows[1][0])
    assert abs(sum(int(share) for share, _ in rows) - 100) <= 1 and "4 passed" in done.stdout.splitlines()[-1]
    # No test is in this part.
    assert run_pytest(tmp_path, *PARTS, "--part=1/1000000", "--rootdir=.").returncode == 0


def test_each_module_that_a_wheel_runs_exists() -> None:
    modules = [*ROOT.glob("tests/unit/*.py"), *ROOT.glob("tests/contract/*.py")]
    assert [pattern for pattern in WHEEL if not any(module.match(pattern) for module in modules)] == []


@pytest.mark.slow
def test_a_wheel_runs_faults_on_the_short_way_without_rqlited() -> None:
    command = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))["tool"]["cibuildwheel"]["test-command"]
    paths = [word for word in command.split() if word.startswith("tests/fault/")]
    lines = collect(ROOT, "-m", "wheel and not cluster", *paths, rqlited="no-such-program").stdout.splitlines()
    assert paths and [pattern for pattern in SHORT_WAY if not any(map(matcher(pattern), lines))] == []


def test_nothing_imports_from_a_test_module_or_a_conftest() -> None:
    wrong = re.compile(r"^\s*(from|import) [\w., ]*\b(test_\w+|conftest)\b", re.MULTILINE)
    files = [*ROOT.glob("tests/**/*.py"), *ROOT.glob("bench/**/*.py")]
    assert files and [path for path in files if wrong.search(path.read_text("utf-8"))] == []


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
