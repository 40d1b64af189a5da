"""Splits SQL into tokens, as far as needed to find parameters, statements and names."""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import NamedTuple, TypeVar

_TOKEN = re.compile(
    r"""
    (?P<blank>\s+|--[^\n]*|/\*(?:[^*]|\*(?!/))*(?:\*/|\Z))
    | (?P<string>[xX]?'[^']*(?:''[^']*)*(?:'|\Z))
    | (?P<quoted>"[^"]*(?:""[^"]*)*(?:"|\Z)|`[^`]*(?:``[^`]*)*(?:`|\Z)|\[[^\]]*(?:\]|\Z))
    | (?P<parameter>\?[0-9]*|[:@$][\w$]+)
    | (?P<number>(?:[0-9][\w.]*|\.[0-9]\w*)(?:(?<=[eE])[+-][0-9]+)?)
    | (?P<word>[^\W0-9][\w$]*)
    | (?P<operator>->>|->|\|\||.)
    """,
    re.VERBOSE | re.DOTALL,
)


LONG = 4096
T = TypeVar("T")


def remembered(read: Callable[[str], T]) -> Callable[[str], T]:
    """Cache the results for the last texts, except long ones."""
    short = lru_cache(maxsize=1000)(read)
    return lambda text: short(text) if len(text) <= LONG else read(text)


class Token(NamedTuple):
    """A token that is not blank. `depth` is the number of open brackets around it."""

    kind: str
    text: str
    start: int
    depth: int

    @property
    def word(self) -> str:
        """The token in upper case if it is a bare word, else ''."""
        return self.text.upper() if self.kind == "word" else ""

    @property
    def name(self) -> str:
        """The name in lower case if the token may be one, else ''."""
        if self.kind == "word":
            return self.text.lower()
        return self.text[1:-1].replace(self.text[0] * 2, self.text[0]).lower() if self.kind == "quoted" else ""


def tokens(text: str) -> list[Token]:
    """Return the tokens of a text. Each invalid character becomes an operator."""
    return list(_tokens(text))


def _tokens(text: str) -> Iterator[Token]:
    depth = 0
    for match in _TOKEN.finditer(text):
        kind, found = str(match.lastgroup), match.group()
        if kind == "blank":
            continue
        depth -= found == ")"
        yield Token(kind, found, match.start(), depth)
        depth += found == "("


def is_blank(text: str) -> bool:
    """Return True if the text has no tokens."""
    return next(_tokens(text), None) is None


@remembered
def statements(text: str) -> list[str]:
    """Split a text such as `a; b` into statements, without blank ones and pure comments."""
    if ";" not in text:
        return [] if is_blank(text) else [text]
    found, start = [], 0
    for token in tokens(text):
        # SQLite knows whether a semicolon is inside a trigger's body.
        if token.text == ";" and sqlite3.complete_statement(text[start : token.start + 1]):
            found.append(text[start : token.start])
            start = token.start + 1
    return [part for part in [*found, text[start:]] if not is_blank(part)]


def verb(found: list[Token]) -> tuple[str, int]:
    """Return the verb of a statement (SELECT, UPDATE, ...), after any WITH clause, and its index."""
    words = {"SELECT", "VALUES", "INSERT", "REPLACE", "UPDATE", "DELETE"}
    if not found or found[0].word != "WITH":
        return (found[0].word if found else "", 0)
    for place, token in enumerate(found):
        if token.depth == 0 and token.word in words:
            return token.word, place
    return "WITH", 0
