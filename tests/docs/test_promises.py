"""The tests, files and programs that the docs name exist."""

from __future__ import annotations

import re

import pytest

from tests.docs.pages import ROOT, pages, read

NAMED = re.compile(r"`(\w+/test_\w+\.py)::(\w*)`")
# The sections of docs/internals/proofs.md: the page with the promises, the heading where they begin, the text where
# they end (None for the end of the page), and their minimum number.
SECTIONS = {
    "Guarantees": ("docs/reference/guarantees.md", "## The rules", "## Details and exceptions", 56),
    "Sizes and timeouts": ("docs/reference/limits.md", "## Sizes", None, 43),
    "Full disks": ("docs/operating/failures.md", "### The errors of a full disk", "\n#", 4),
    "Damaged and read-only disks": ("docs/operating/failures.md", "### A damaged or read-only disk", "\n#", 3),
}
TOLD = [*(page for page in ("CONTRIBUTING.md", "SECURITY.md") if (ROOT / page).is_file()), *pages()]


def entries(text: str) -> list[str]:
    """Return the items of lists and the rows of tables, without their headers."""
    return re.findall(r"^[-|] (.*)$(?!\n\|--)", text, re.MULTILINE)


@pytest.mark.parametrize("section", SECTIONS)
def test_each_promise_has_its_tests(section: str) -> None:
    page, heading, end, least = SECTIONS[section]
    text = read(page).partition(heading)[2]
    promises = entries(text.partition(end)[0] if end else text)
    table = read("docs/internals/proofs.md").partition(f"## {section}\n")[2].partition("\n## ")[0]
    proofs = dict(row.split(" | ") for row in entries(table))
    assert len(promises) >= least
    assert [promise for promise in promises if not promise.startswith(tuple(proofs))] == []
    assert [words for words in proofs if not any(promise.startswith(words) for promise in promises)] == []
    assert [words for words, tests in proofs.items() if "::test_" not in tests] == []
    assert len(NAMED.findall(table)) == table.count("::")


def test_each_protection_has_its_tests() -> None:
    promises = entries(read("SECURITY.md").partition("## What rqfast protects you from\n")[2].partition("\n## ")[0])
    table = read("docs/internals/proofs.md").partition("## Security\n")[2].partition("\n## ")[0]
    assert promises and len(entries(table)) >= 20
    assert {promise.partition(":")[0].strip("*") for promise in promises} == set(re.findall(r"\*\*(.+?)\*\*", table))
    assert [row for row in entries(table) if "::test_" not in row] == []
    assert len(NAMED.findall(table)) == table.count("::")


def test_each_further_behaviour_has_its_tests() -> None:
    table = read("docs/internals/proofs.md").partition("## Further tests\n")[2]
    assert len(entries(table)) >= 29
    assert [row for row in entries(table) if "::test_" not in row] == []
    assert len(NAMED.findall(table)) == table.count("::")


def test_each_rule_is_told() -> None:
    found = re.findall(r"^- \*\*(\d+)\. ", read("docs/reference/guarantees.md"), re.MULTILINE)
    assert found == [str(number) for number in range(1, 14)]


@pytest.mark.parametrize("page", [page for page in TOLD if "::test_" in read(page)])
def test_each_test_that_is_named_is_there(page: str) -> None:
    missing = [
        f"{file}::{test}"
        for file, test in NAMED.findall(read(page))
        if not re.search(rf"^(async )?def {test}\(", (ROOT / "tests" / file).read_text(encoding="utf-8"), re.MULTILINE)
    ]
    assert missing == []


@pytest.mark.parametrize("page", TOLD)
def test_each_file_that_is_named_is_there(page: str) -> None:
    named = re.findall(r"`((?:\w+/)+\w+\.(?:py|pxi|pyx|sql|md))`", read(page))
    below = [ROOT, ROOT / "src", ROOT / "src" / "rqfast", ROOT / "tests"]
    assert [name for name in named if not any((folder / name).is_file() for folder in below)] == []
