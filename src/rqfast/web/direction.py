"""Keeps names from changing the direction of the text around them.

This works on the finished page, so no template can forget it. Attributes stay as they are, because links and forms
need the real names.
"""

from __future__ import annotations

import re

from ..texts.text import RIGHT_TO_LEFT, escape_control_characters

# The templates escape < and > in all values, so only tags have them.
_TEXT = re.compile(r"(<title>|>)([^<]+)")
# Marks, embeddings, overrides and isolates, and the characters other than line ends that end a paragraph.
_CONTROLS = re.compile(r"[\u061c\u200e\u200f\u2028-\u202e\u2066-\u206f\x1c-\x1e\x85]")
# Words with only a space, a hyphen or a joiner between them are read together.
_PHRASE = re.compile(rf"{RIGHT_TO_LEFT}(?:[ _\u200c\u200d-]?{RIGHT_TO_LEFT})*+")


def isolate_names(html: str) -> str:
    """Show the controls of direction as escapes, and isolate each phrase that runs from right to left."""
    return _TEXT.sub(_isolate, html)


def _isolate(found: re.Match[str]) -> str:
    before, text = found.groups()
    if text.isascii() and text.isprintable():
        return found[0]
    text = _CONTROLS.sub(lambda control: escape_control_characters(control[0]), text)
    # A title can have no tags. It needs none, because its name stands between two English words.
    return before + (text if before == "<title>" else _PHRASE.sub(r"<bdi>\g<0></bdi>", text))
