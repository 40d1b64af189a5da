"""Links inside README and docs have a valid target. The tests do not use the network."""

from __future__ import annotations

import re
from pathlib import PurePosixPath
from xml.etree import ElementTree

import pytest

from tests.docs.pages import DOCS, ROOT, anchors, pages, prose, read

LINK = re.compile(r"\]\(([^)\s]+)\)")
FROM_ELSEWHERE = ("http://", "https://", "mailto:")
SNIPPET = re.compile(r"^--8<--", re.MULTILINE)


def links(page: str) -> list[str]:
    return [link for link in LINK.findall(prose(page)) if not link.startswith(FROM_ELSEWHERE)]


@pytest.mark.parametrize("page", ["CONTRIBUTING.md", "CHANGELOG.md", "SECURITY.md", *pages()])
def test_each_link_leads_somewhere(page: str) -> None:
    broken = []
    for link in links(page):
        target, _, anchor = link.partition("#")
        path = (ROOT / page).parent / target if target else ROOT / page
        if not path.exists():
            broken.append(link)
        elif anchor and anchor not in anchors(path.resolve().relative_to(ROOT).as_posix()):
            broken.append(f"{link}: no such heading")
    assert broken == []


@pytest.mark.parametrize("page", pages())
def test_a_page_can_be_read_in_a_clone(page: str) -> None:
    """Only the built site shows included files and docstrings."""
    assert not SNIPPET.search(read(page))
    assert ("\n::: " in read(page)) == (page == "docs/reference/docstrings.md")


def test_the_pages_from_the_top_have_no_links_of_their_own() -> None:
    """The built site has them next to the pages of docs/, where their links would lead nowhere."""
    assert links("CHANGELOG.md") + links("SECURITY.md") == []


def test_each_page_that_the_code_names_exists() -> None:
    patterns = ("src/**/*.py", "src/**/*.pxi", "src/**/*.sql", "examples/**/*.py", "bench/**/*.py", "*.md")
    texts = [path.read_text(encoding="utf-8") for pattern in patterns for path in ROOT.glob(pattern)]
    named = {name for text in texts for name in re.findall(r"(?<![\w/])docs/[\w/-]+\.md", text)}
    assert len(named) >= 10 and [name for name in named if not (ROOT / name).is_file()] == []


def test_each_page_is_in_the_contents() -> None:
    contents = re.findall(r": ([\w/-]+\.md)$", (ROOT / "mkdocs.yml").read_text(encoding="utf-8"), re.MULTILINE)
    written = {PurePosixPath(page).relative_to("docs").as_posix() for page in pages() if page.startswith("docs/")}
    assert written - set(contents) == set()


def test_pictures_are_well_formed_and_have_a_title() -> None:
    for path in sorted((DOCS / "pictures").glob("*.svg")):
        root = ElementTree.parse(path).getroot()
        assert root.find("{http://www.w3.org/2000/svg}title") is not None, path
