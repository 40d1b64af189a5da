"""Counts what waits for each subscription."""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import chain, pairwise
from typing import Any, NamedTuple

import orjson

from ..sync import Transport
from .subscriptions import KnownSubscription, Selection, read_subscriptions


@dataclass(frozen=True, slots=True)
class SubscriptionStats:
    """The numbers of a subscription. Those of its messages are None if its groups are unknown or in a user table.

    Attributes:
        serves: Which groups it selects, for people.
        workers: The number of its live workers.
        groups: How many of its groups have messages or are paused.
        backlog: The messages of these groups, in any state.
        oldest_age: The seconds since the first of them was published.
        dead: The dead letters of its groups.
    """

    name: str
    serves: list[str]
    workers: int
    paused: bool
    groups: int | None = None
    backlog: int | None = None
    oldest_age: float | None = None
    dead: int | None = None


class _Part(NamedTuple):
    first: str
    end: str
    min_priority: int


def count_backlogs(
    transport: Transport[Any], known: Sequence[KnownSubscription] | None = None
) -> list[SubscriptionStats]:
    """Return the numbers of these subscriptions, or else of all that `read_subscriptions` finds."""
    known = read_subscriptions(transport) if known is None else known
    found = [(one, list(_parts(one.selections))) for one in known]
    edges = sorted({edge for _, parts in found for part in parts for edge in (part.first, part.end)})
    found = [(one, [piece for part in parts for piece in _cut(part, edges)]) for one, parts in found]
    distinct = sorted({part for _, parts in found for part in parts})
    wanted = {
        "stats_parts": [part for part in distinct if not part.min_priority],
        "stats_parts_high": [part for part in distinct if part.min_priority],
    }
    admin = transport._admin
    reads = [[name, admin._now(), orjson.dumps(parts, list).decode()] for name, parts in wanted.items() if parts]
    results = transport._read(admin._query(list, *reads)) if reads else []
    rows = dict(zip(chain(*wanted.values()), chain(*results), strict=True))
    return [_add_up(one, [rows[part] for part in parts]) for one, parts in found]


def _parts(selections: Sequence[Selection]) -> Iterator[_Part]:
    """Yield ranges of names that cover the selections without overlap. Yield none if a selection is unknown."""
    edges: list[tuple[str, int, int]] = []
    for _, selected, least in selections:
        if selected is None:
            return
        for first, end in selected.ranges():
            edges += (first, least, 1), (end, least, -1)
    open_ranges = Counter[int]()
    for (first, least, change), (end, _, _) in pairwise(sorted(edges)):
        open_ranges[least] += change
        if first < end and open_ranges.total():
            yield _Part(first, end, min(+open_ranges))


def _cut(part: _Part, edges: Sequence[str]) -> list[_Part]:
    """Cut a range at the edges of all others, so that what subscriptions share is counted once."""
    if part.min_priority:  # Each piece could need a scan of all groups.
        return [part]
    within = edges[bisect_left(edges, part.first) : bisect_left(edges, part.end) + 1]
    return [_Part(first, end, 0) for first, end in pairwise(within)]


def _add_up(known: KnownSubscription, rows: Sequence[list[Any]]) -> SubscriptionStats:
    facts = known.name, list(dict.fromkeys(one.text for one in known.selections)), known.workers, known.paused
    if not rows:
        return SubscriptionStats(*facts)
    groups, backlogs, dead = zip(*rows, strict=True)
    messages, ages = zip(*map(orjson.loads, backlogs), strict=True)
    oldest_age = max((float(age) for age in ages if age is not None), default=None)
    return SubscriptionStats(*facts, sum(groups), sum(messages), oldest_age, sum(dead))
