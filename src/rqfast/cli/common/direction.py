"""Keeps right-to-left names from moving the columns and numbers next to them on a terminal.

The marks are invisible, so they stand outside of the words that a user may copy. Pipes and files get none.
"""

from __future__ import annotations

import re
from typing import Any, TextIO, cast

from ...texts.text import RIGHT_TO_LEFT

MARK = "\N{LEFT-TO-RIGHT MARK}"
_LETTER = re.compile(RIGHT_TO_LEFT)
# Such a letter, the rest of its word and a space. Neither a phrase nor a Latin word that follows needs a mark.
_WORD_END = re.compile(rf"{RIGHT_TO_LEFT}(?: {RIGHT_TO_LEFT}|\S)*+( (?![A-Za-z]))?")
# Some terminals take the direction of a line from its first letter. Colours may come before that.
_LINE_START = re.compile(rf"^(?=(?:\x1b\[[\d;?]*[A-Za-z]|(?!{RIGHT_TO_LEFT})[^A-Za-z\n])*+{RIGHT_TO_LEFT})", re.M)


def has_right_to_left(text: str) -> bool:
    """Return whether a text has characters of a right-to-left script."""
    return not text.isascii() and _LETTER.search(text) is not None


def add_marks(text: str) -> str:
    """Return a text whose words stay in their order. Its own control characters must be escaped already."""
    if not has_right_to_left(text):
        return text
    return _LINE_START.sub(MARK, _WORD_END.sub(lambda word: word[0] + MARK if word[1] else word[0], text))


def for_people(stream: TextIO) -> TextIO:
    """Return the stream to which text for people is written."""
    return cast("TextIO", _Marking(stream)) if stream.isatty() else stream


class _Marking:
    """A terminal that adds the marks last, after all escaping, cutting and wrapping."""

    def __init__(self, stream: TextIO) -> None:
        self._stream = stream

    def write(self, text: str) -> int:
        self._stream.write(add_marks(text))
        return len(text)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)
