"""Creates an index when a claim's prefix has many groups, and lets claims use it (sql/queue/prefixes.sql)."""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache, partial
from typing import Any

import orjson

from ..._core import Claim, Transaction
from ...backends.base import Query, Rows
from ...errors import Closed, RqfastError
from ...sql import Statements
from ...sql.objects import NUMBER, numbered
from .jobs import Job

log: logging.Logger = logging.getLogger("rqfast")

# Reading fewer groups costs a claim less than an index would cost all writes.
MIN_GROUPS = 200
# How many lengths of prefixes get indexes. Each makes all writes of the queue slower.
MAX_LENGTHS = 8
# Seconds between two checks whether a prefix has grown, and whether the indexes of a length still exist.
GROWTH_INTERVAL = 1.0
INDEX_INTERVAL = 30.0
# How many prefixes a transport remembers.
MAX_PREFIXES = 10_000


@lru_cache(maxsize=MAX_PREFIXES)
def _length(bounds: str) -> int:
    return len(orjson.loads(bounds)[0])


def _bounds(claim: Claim) -> str | None:
    groups = claim.options.groups
    return None if groups is None or groups[0] == "list" else groups[1]


class PrefixIndexes:
    """What one transport knows about the indexes for prefixes. It does no I/O.

    Args:
        prepare: converts a statement to the form that the database takes.
    """

    def __init__(self, statements: Statements, prepare: Callable[[list[Any]], list[Any]]) -> None:
        self._statements = statements
        self._prepare = prepare
        self._lengths: set[int] = set()
        # When each prefix without an index, and each length with one, is checked again.
        self._next_check: dict[str | int, float] = {}
        self._has_warned = False

    def choose(self, claim: Claim) -> None:
        """Let a claim use the index of its prefix, if there is one."""
        if bounds := _bounds(claim):
            groups = "indexed" if _length(bounds) in self._lengths else "prefix", bounds
            if groups != claim.options.groups:
                claim.options = replace(claim.options, groups=groups)

    def is_new(self, claim: Claim) -> bool:
        """Return whether the claim has a prefix that was never checked."""
        bounds = _bounds(claim)
        return bounds is not None and _length(bounds) not in self._lengths and bounds not in self._next_check

    def check(self, claims: Iterable[Claim]) -> Job[None] | None:
        """Return a job that creates the missing indexes of the prefixes that must be checked now, or None."""
        now = time.monotonic()
        due = [bounds for claim in claims if (bounds := _bounds(claim)) and self._take_turn(bounds, now)]
        return self._create(due) if due else None

    def _create(self, due: list[str]) -> Job[None]:
        statement = [self._statements.queue["prefix_state"], f"[{','.join(due)}]", MIN_GROUPS]
        with suppress(RqfastError):  # The claims report that the database does not answer.
            missing = yield Query(["prefix_state"], [statement], partial(self._creations, due), is_weak=True)
            for length, creation in missing.items():
                try:
                    yield creation
                    self._lengths.add(length)
                except Closed:
                    return
                except RqfastError as error:
                    log.warning("the index for a prefix could not be created, a later claim tries again: %s", error)

    def _take_turn(self, bounds: str, now: float) -> bool:
        length = _length(bounds)
        key, interval = (length, INDEX_INTERVAL) if length in self._lengths else (bounds, GROWTH_INTERVAL)
        if now < self._next_check.get(key, -math.inf):
            return False
        if len(self._next_check) >= MAX_PREFIXES:
            self._next_check.clear()
        self._next_check |= {length: now + INDEX_INTERVAL, key: now + interval}
        return True

    def _creations(self, checked: list[str], rows: list[Rows]) -> dict[int, Transaction]:
        large, indexes = map(orjson.loads, rows[0][0])
        stem = self._statements.names["g_prefix"].removesuffix(NUMBER)
        ends = [name.removeprefix(stem) for name in indexes if name.startswith(stem)]
        self._lengths = {int(end) for end in ends if end.isdecimal()}
        missing = sorted({_length(checked[position]) for position in large} - self._lengths)
        return {length: creation for length in missing if (creation := self._creation(length, stem)) is not None}

    def _creation(self, length: int, stem: str) -> Transaction | None:
        if len(self._lengths) >= MAX_LENGTHS:
            if not self._has_warned:
                self._has_warned = True
                log.warning(
                    "claims with a prefix of %d characters read all its groups, because the queue already has indexes "
                    "for %d lengths; use a prefix with one of the lengths %s",
                    length, MAX_LENGTHS, ", ".join(map(str, sorted(self._lengths))),
                )  # fmt: skip
            return None
        texts = self._statements.queue
        statements: dict[str, list[Any]] = {name: [numbered(texts[name], length)] for name in ("g_prefix", "g_ranked")}
        statements["prefix_guard"] = [texts["prefix_guard"], f"{stem}[0-9]*", MAX_LENGTHS]
        return Transaction([], [], [(name, self._prepare(one)) for name, one in statements.items()])
