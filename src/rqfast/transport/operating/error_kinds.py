"""Summarize stored errors, and group dead letters by them."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from functools import lru_cache
from http import HTTPStatus
from typing import Any, NamedTuple

from ...messages import DeadLetter
from ...texts.text import escape_control_characters

# A kind must fit into a link and a form. A longer one ends with a checksum of its whole text.
MAX_KIND = 300

_TRACEBACK = "Traceback (most recent call last):"
_TYPE = re.compile(r"[^\W\d][\w.<>]*:(?= |$)")
_NUMBER = re.compile(r"\b(0x)?[0-9a-f][0-9a-f-]*\b", re.IGNORECASE)
# What comes before a number tells whether it names a problem, or only the thing that has the problem.
_BEFORE_CODE = re.compile(
    r"(status|code|errno|winerror|sqlstate|\b(error|http(/[\d.]+)?|smtp|exit|signal|ora))[ :='\"(\[-]*$|Error: \($",
    re.IGNORECASE,
)
_BEFORE_ID = re.compile(
    r"(\b|_)(id|key|keyerror|row|line|order|user|customer|account|tenant|invoice|item|job|task|message)[ :='\"]*$"
    r"|\w[-.]$|[/#]$",
    re.IGNORECASE,
)
# The failures of HTTP, of common proxies, and of SMTP.
_STATUSES = {str(int(code)) for code in (*HTTPStatus, 499, *range(520, 531), 450, 452, *range(550, 555)) if code >= 300}


class Summary(NamedTuple):
    """A dead letter without its payload and its traceback."""

    seq: int
    group_id: str
    died_at: float
    error: str | None
    reason: str | None


@dataclass(slots=True)
class ErrorKind:
    """Dead letters with the same error.

    Attributes:
        text: The error without its ids.
        example: The error of the newest one.
        seq: The id of the newest one.
        varies: Whether their errors have different ids in them.
    """

    text: str
    example: str
    seq: int = 0
    varies: bool = False
    count: int = 0
    last_at: float = 0.0
    groups: set[str] = field(default_factory=set)


def headline(error: str | None) -> str:
    r"""Return the type of a stored exception and the first line of its message.

    >>> headline("OSError: the server is down\nSee the manual")
    'OSError: the server is down'
    """
    lines = [line.rstrip() for line in (error or "").splitlines() if line.strip()]
    if lines[:1] == [_TRACEBACK]:
        # The exception follows the indented frames of the last traceback in the chain.
        start = len(lines) - lines[::-1].index(_TRACEBACK)
        lines = [line for line in lines[start:] if not line[0].isspace()] or lines[-1:]
    # A message that begins with a line break leaves the type alone on its line.
    length = 2 if lines and _TYPE.fullmatch(lines[0]) else 1
    return " ".join(line.strip() for line in lines[:length])


def kind_of(letter: DeadLetter[Any] | Summary) -> str:
    """Return what dead letters with the same problem have in common. It is printable and never empty."""
    return _kind(_summary(letter))


@lru_cache(maxsize=256)
def _kind(text: str) -> str:
    kind = escape_control_characters(_NUMBER.sub(_hide_id, text))
    if len(kind) > MAX_KIND:
        return f"{kind[:MAX_KIND]}… ({hashlib.sha256(kind.encode()).hexdigest()[:16]})"
    return kind


def _summary(letter: DeadLetter[Any] | Summary) -> str:
    return headline(letter.error) or headline(letter.reason) or "no error"


def _hide_id(match: re.Match[str]) -> str:
    """Replace a number unless it may be a code. Two rows for one problem do less harm than one row for two."""
    word, before = match[0], match.string[max(0, match.start() - 20) : match.start()]
    if not any(map(str.isdigit, word)) or (not before and _TYPE.match(match.string)):
        return word
    is_code = _BEFORE_CODE.search(before) or (word in _STATUSES and not _BEFORE_ID.search(before))
    return word if is_code else "…"


def group_by_error(letters: Iterable[Summary]) -> list[ErrorKind]:
    """Return the errors of dead letters, the most frequent one first."""
    kinds: dict[str, ErrorKind] = {}
    for letter in letters:
        summary = _summary(letter)
        text = _kind(summary)
        kind = kinds.get(text) or kinds.setdefault(text, ErrorKind(text, summary))
        kind.count += 1
        kind.groups.add(letter.group_id)
        kind.varies |= summary != kind.example
        if (letter.died_at, letter.seq) > (kind.last_at, kind.seq):
            kind.last_at, kind.example, kind.seq = letter.died_at, summary, letter.seq
    return sorted(kinds.values(), key=lambda kind: -kind.count)
