"""A release makes the README's links absolute, so that they work on PyPI."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.docs.pages import ROOT, blocks, prose, read

WORKFLOW = {"GITHUB_SERVER_URL": "https://git.example.com", "GITHUB_REPOSITORY": "shop/queue", "GITHUB_SHA": "abc123"}
BLOB, RAW = (f"https://git.example.com/shop/queue/{view}/abc123" for view in ("blob", "raw"))


def rewrite(folder: Path, text: str, **changed: str) -> tuple[str, subprocess.CompletedProcess[str]]:
    readme = folder / "README.md"
    readme.write_text(text, encoding="utf-8")
    environment = os.environ | WORKFLOW | changed
    done = subprocess.run(
        [sys.executable, ROOT / ".ci/readme"], cwd=folder, env=environment, capture_output=True, text=True
    )
    return readme.read_text(encoding="utf-8"), done


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("[a](docs/a.md), [b](LICENSE)", f"[a]({BLOB}/docs/a.md), [b]({BLOB}/LICENSE)"),
        ("[`a`](docs/a.md#part) and `b`", f"[`a`]({BLOB}/docs/a.md#part) and `b`"),
        ('![a\nb](a.png "title")', f'![a\nb]({RAW}/a.png "title")'),
        ("[![a](a.png)](a.md)", f"[![a]({RAW}/a.png)]({BLOB}/a.md)"),
        ("```\n`f[0](x)\n```\n[a](a.md)\n```\n```", f"```\n`f[0](x)\n```\n[a]({BLOB}/a.md)\n```\n```"),
    ],
    ids=["pages", "anchor", "image", "image in a link", "between code"],
)
def test_a_relative_link_leads_to_the_commit(tmp_path: Path, text: str, expected: str) -> None:
    assert rewrite(tmp_path, text)[0] == expected


def test_code_and_other_links_stay(tmp_path: Path) -> None:
    text = (
        "[a](https://example.com/a) ![b](https://example.com/b.png) [c](mailto:c@example.com) [d](#speed)\n"
        "`f[0](x)` and ``f[`0`](x)``\n\n```python\nf[0](x)\n```\n\n~~~\nf[0](x)\n~~~\n\n````\n```\nf[0](x)\n````\n"
    )
    after, done = rewrite(tmp_path, text)
    assert (after, done.returncode) == (text, 0), done.stderr


def test_the_readme_keeps_its_code_and_no_relative_link(tmp_path: Path) -> None:
    text, _ = rewrite(tmp_path, read("README.md"))
    page = prose(str(tmp_path / "README.md"))
    targets = re.findall(r"\]\(([^)\s]+)", page)
    assert targets and [target for target in targets if not target.startswith(("https://", "#"))] == []
    assert blocks("README.md") and all(block.text in text for block in blocks("README.md"))
    # The script does not rewrite links in HTML, or the definitions of reference links.
    assert re.findall(r"\b(?:href|src)=|^ *\[[^]]+\]:", page, re.MULTILINE) == []


@pytest.mark.parametrize("name", WORKFLOW)
def test_no_address_is_guessed(tmp_path: Path, name: str) -> None:
    text, done = rewrite(tmp_path, "[a](a.md)", **{name: ""})
    assert (text, done.returncode) == ("[a](a.md)", 1) and f"{name} must be set" in done.stderr


def test_the_sdist_of_a_release_is_built_after_the_script() -> None:
    """The wheels are built from that sdist, so they get its links."""
    commands = re.findall(r"run: python (.*)", read(".github/workflows/wheels.yml"))
    assert commands.index(".ci/readme") < commands.index("-m build --no-isolation --sdist")
