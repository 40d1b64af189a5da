"""The pages for contributors name only files and code that exist, and their SQL example is right."""

from __future__ import annotations

import re

import pytest

from rqfast.sql.loader import SqlFiles, read_files
from tests.docs.pages import ROOT, read

PAGES = ("CONTRIBUTING.md", "docs/internals/design.md", "docs/internals/sql.md")
SUFFIXES = (".py", ".pyi", ".pyx", ".pxi", ".sql")
SOURCES = [path for top in ("src", "tests", "bench") for path in (ROOT / top).rglob("*") if path.suffix in SUFFIXES]


@pytest.mark.parametrize("page", PAGES)
def test_each_file_exists(page: str) -> None:
    paths = {*SOURCES, *(folder for path in SOURCES for folder in path.parents)}
    names = [name for name in re.findall(r"`(\w[\w/*.]*)`", read(page)) if name.endswith((*SUFFIXES, "/"))]
    assert names
    assert [name for name in names if not any(path.match(name) for path in paths)] == []


@pytest.mark.parametrize("page", PAGES)
def test_each_name_is_in_the_code(page: str) -> None:
    scripts = "Makefile", "setup.py", ".ci/run", ".ci/musl", ".github/workflows/release.yml"
    files = [*SOURCES, *(ROOT / name for name in scripts)]
    code = "\n".join(path.read_text(encoding="utf-8") for path in files)
    assert set(re.findall(r"`(\w+)`", read(page))) - set(re.findall(r"\w+", code)) == set()
    for owner, member in re.findall(r"`([A-Z][a-z]\w+)\.(\w+)`", read(page)):
        bodies = "".join(re.findall(rf"class {owner}\b.*\n(?:(?: .*)?\n)+", code))
        assert re.search(rf"def {member}\(|\b{member}:", bodies), f"{owner}.{member}"


def test_each_package_has_its_test_folders() -> None:
    rows = re.findall(r"^\| (`\w+/`.*) \| (`tests/.*) \|$", read("CONTRIBUTING.md"), re.MULTILINE)
    packages = [name for cell, _ in rows for name in re.findall(r"`(\w+)/`", cell)]
    assert sorted(packages) == sorted(["core", *(path.parent.name for path in ROOT.glob("src/rqfast/*/__init__.py"))])
    folders = {path.parent.name for path in ROOT.glob("tests/*/test_*.py")}
    assert set(re.findall(r"`tests/(\w+)`", read("CONTRIBUTING.md"))) == folders


def test_the_sql_example_is_sent_as_shown() -> None:
    written, sent = re.findall(r"```sql\n(.*?)\n```", read("docs/internals/sql.md"), re.DOTALL)
    (text,) = SqlFiles(read_files() | {"example.sql": written}).templates("example.sql").values()
    assert text.format(state="rqfast_5_state") == sent
