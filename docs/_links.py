"""A hook of MkDocs for the links that leave docs/. They work in a clone, but the built site has no such files."""

from __future__ import annotations

import posixpath
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

LINK = re.compile(r"\[([^]]+)\]\((\.\./[^)\s]+)\)")
# These files at the top of the project become pages of the site.
FROM_THE_TOP = ("CHANGELOG.md", "SECURITY.md")


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add the pages from the top of the project."""
    top = Path(config.docs_dir).parent
    for name in FROM_THE_TOP:
        files.append(File.generated(config, name, abs_src_path=str(top / name)))
    return files


def on_page_markdown(markdown: str, *, page: Page, **_: object) -> str:
    """Point links at those pages, and keep only the text of other links that leave docs/."""

    def replace(link: re.Match[str]) -> str:
        target = posixpath.normpath(posixpath.join(posixpath.dirname(page.file.src_uri), link[2]))
        if not target.startswith("../"):
            return link[0]
        if target.removeprefix("../") in FROM_THE_TOP:
            return f"[{link[1]}]({link[2].removeprefix('../')})"
        return link[1]

    return LINK.sub(replace, markdown)
