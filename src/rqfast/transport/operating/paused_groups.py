"""Finds the groups that only paused subscriptions serve, for the reads that show a state."""

from bisect import bisect_right
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import pairwise
from operator import attrgetter
from typing import Any, NamedTuple

import orjson

from ...arguments.group_filter import GroupFilter, prefix_upper_bound
from ...backends.base import Query, QueueInfo, Rows
from ...dispatch.claims.jobs import Job
from ...messages import FoundMessage
from ...sql.paused_subscriptions import PAUSED
from .subscriptions import KnownSubscription, known_subscriptions

PRIORITIES = range(5)


class _Served(NamedTuple):
    selected: GroupFilter
    min_priority: int
    is_paused: bool


class _Part(NamedTuple):
    """A range of names. Its groups are paused if their priority is from `least` to before `below`."""

    first: str
    end: str
    least: int
    below: int


class PausedGroups:
    """The groups that a paused subscription serves, and no other.

    Attributes:
        encoded: The parameter of sql/operate/paused_groups.sql, or None if there are no such groups. Its `parts` cover
            all names, for counting. Lists of groups can make them many, so the test of a single group uses the rest:
            the `names` in such lists, the `paused_names` among them after the digit of each paused priority, and the
            paused ranges of `prefixes`.
    """

    def __init__(self, subscriptions: Iterable[KnownSubscription] = ()) -> None:
        served = [
            _Served(selected, least, one.paused)
            for one in subscriptions
            for _, selected, least in one.selections
            if selected is not None
        ]
        self._parts = list(_parts(served))
        self.encoded: str | None = self._encode(served) if any(one.least < one.below for one in self._parts) else None

    def _encode(self, served: Sequence[_Served]) -> str:
        names = sorted({name for one in served for name in one.selected.groups or ()})
        prefixes = _parts(one for one in served if one.selected.groups is None)
        fields = {
            "parts": self._parts,
            "names": names,
            "paused_names": [f"{priority}{name}" for name in names for priority in self._priorities(name)],
            "prefixes": [part for part in prefixes if part.least < part.below],
        }
        return orjson.dumps(fields, list).decode()

    def _priorities(self, group: str) -> range:
        part = self._parts[bisect_right(self._parts, group, key=attrgetter("first")) - 1]
        return range(part.least, part.below)

    def includes(self, group: str, priority: int) -> bool:
        """Return whether a group with this name and priority is one of them."""
        return priority in self._priorities(group)

    def ranges(self) -> list[tuple[str, str, int]]:
        """Return the ranges of names that are paused from some priority on, each with that priority."""
        return [(first, end, least) for first, end, least, below in self._parts if least < below == len(PRIORITIES)]

    def mark(self, message: FoundMessage[Any]) -> FoundMessage[Any]:
        """Return the message with the state "paused" if it waits in one of these groups."""
        if message.state in ("ready", "waiting", "delayed") and self.includes(message.group_id, message.priority):
            return replace(message, state="paused", limited_by=None)
        return message


def _parts(served: Iterable[_Served]) -> Iterator[_Part]:
    """Cut all names into ranges that the same subscriptions serve."""
    edges = [("", False, 0, 0), (prefix_upper_bound(""), False, 0, 0)]
    for selected, least, is_paused in served:
        for first, end in selected.ranges():
            edges += (first, is_paused, least, 1), (end, is_paused, least, -1)
    paused, active = Counter[int](), Counter[int]()
    for (first, is_paused, least, change), (end, *_) in pairwise(sorted(edges)):
        (paused if is_paused else active)[least] += change
        if first < end:
            below = min(+active, default=len(PRIORITIES))
            yield _Part(first, end, min([below, *+paused]), below)


class PauseReader:
    """A reader that checks the pauses in the same request as a query, and repeats the query if they have changed."""

    def __init__(self, queue: QueueInfo) -> None:
        self._now = queue.now
        self._texts = queue.statements.operate
        self._last = PausedGroups()

    def read[R](self, make_query: Callable[[PausedGroups], Query[R]]) -> Job[R]:
        """Return the result of the query for the groups that are paused now."""
        assumed = self._last
        result, names, reports = yield from self._with_pauses(make_query(assumed))
        self._last = paused = PausedGroups(known_subscriptions(reports, names))
        if paused.encoded != assumed.encoded:
            result = yield make_query(paused)
        return result

    def mark(self, query: Query[list[FoundMessage[Any]]]) -> Job[list[FoundMessage[Any]]]:
        """Return the messages of a query. Those that wait for a paused subscription get the state "paused"."""
        messages, names, reports = yield from self._with_pauses(query)
        return list(map(PausedGroups(known_subscriptions(reports, names)).mark, messages))

    def with_names[R](self, query: Query[R]) -> Job[tuple[R, set[str]]]:
        """Return the result of a query, and the names of all paused subscriptions of the database."""
        result, names, _ = yield from self._with_pauses(query)
        return result, names

    def _with_pauses[R](self, query: Query[R]) -> Job[tuple[R, set[str], Rows]]:
        read = [self._texts["stats_reports_if_paused"], self._now()]
        result, names, reports = yield _extend(query, paused_subscriptions=[PAUSED], stats_reports_if_paused=read)
        return result, {str(name) for (name,) in names}, reports


def _extend(query: Query[Any], **reads: list[Any]) -> Query[Any]:
    """Add statements to a query. Their rows follow its result."""
    own = len(query.statements)
    return replace(
        query,
        names=[*query.names, *reads],
        statements=[*query.statements, *reads.values()],
        answer=lambda rows: (query.answer(rows[:own]), *rows[own:]),
    )
